"""Translates Kafka's error codes into the native protocol's negative answer, `NO [code] text`."""

from typing import Final, TypeVar

from rafka.core.errors import ErrorCode

T = TypeVar("T")

MOVED: Final = (
    ErrorCode.NOT_LEADER_OR_FOLLOWER,
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    ErrorCode.FENCED_LEADER_EPOCH,
)
"""The errors after which another broker may lead the partition."""

_RETRY: Final = "try again shortly"
_ANSWERS: Final[dict[str, tuple[str, str]]] = {
    name: answer
    for names, answer in {
        "UNKNOWN_TOPIC_OR_PARTITION UNKNOWN_TOPIC_ID": (
            "NONEXISTENT",
            "no such topic or partition: LIST shows them",
        ),
        "TOPIC_ALREADY_EXISTS": ("ALREADYEXISTS", "the topic exists"),
        "TOPIC_AUTHORIZATION_FAILED": ("NOPERM", "this user may not do that with the topic"),
        "GROUP_AUTHORIZATION_FAILED": ("NOPERM", "this user may not do that with the group"),
        "CLUSTER_AUTHORIZATION_FAILED": ("NOPERM", "this user may not do that"),
        "LEADER_NOT_AVAILABLE NOT_LEADER_OR_FOLLOWER FENCED_LEADER_EPOCH UNKNOWN_LEADER_EPOCH OFFSET_NOT_AVAILABLE": (
            "UNAVAILABLE",
            f"the partition is changing its leader: {_RETRY}",
        ),
        "LISTENER_NOT_FOUND": (
            "UNAVAILABLE",
            "the leader has no listener of this name: give every broker one",
        ),
        "NOT_ENOUGH_REPLICAS NOT_ENOUGH_REPLICAS_AFTER_APPEND": (
            "UNAVAILABLE",
            f"fewer replicas are in sync than min.insync.replicas: {_RETRY}",
        ),
        "KAFKA_STORAGE_ERROR": ("UNAVAILABLE", f"the broker's disk has failed or is full: {_RETRY}"),
        "REQUEST_TIMED_OUT NETWORK_EXCEPTION NOT_CONTROLLER BROKER_NOT_AVAILABLE REPLICA_NOT_AVAILABLE": (
            "UNAVAILABLE",
            f"other nodes have not answered in time: {_RETRY}",
        ),
        "COORDINATOR_LOAD_IN_PROGRESS COORDINATOR_NOT_AVAILABLE NOT_COORDINATOR FENCED_STATE_EPOCH": (
            "UNAVAILABLE",
            f"the coordinator is not ready: {_RETRY}",
        ),
        "UNSTABLE_OFFSET_COMMIT": ("UNAVAILABLE", f"an open transaction is setting the position: {_RETRY}"),
        "SHARE_SESSION_NOT_FOUND INVALID_SHARE_SESSION_EPOCH": (
            "UNAVAILABLE",
            f"the locks are lost: {_RETRY}",
        ),
        "OUT_OF_ORDER_SEQUENCE_NUMBER UNKNOWN_PRODUCER_ID INVALID_PRODUCER_EPOCH": (
            "SEQUENCE",
            "this is not the producer's next number: take a new PRODUCER, and count from 0",
        ),
        "UNKNOWN_MEMBER_ID FENCED_MEMBER_EPOCH STALE_MEMBER_EPOCH ILLEGAL_GENERATION REBALANCE_IN_PROGRESS": (
            "FENCED",
            "the group has members, and this connection is not one of them: JOIN it",
        ),
        "INVALID_RECORD_STATE": ("NOTHELD", "a record is acknowledged already, or its lock has expired"),
        "MESSAGE_TOO_LARGE RECORD_LIST_TOO_LARGE": (
            "TOOBIG",
            "the records exceed the topic's max.message.bytes",
        ),
        "THROTTLING_QUOTA_EXCEEDED POLICY_VIOLATION": (
            "LIMIT",
            "a quota or a limit of the tenant is reached",
        ),
        "GROUP_MAX_SIZE_REACHED": ("LIMIT", "the group is full"),
        "SHARE_SESSION_LIMIT_REACHED": ("LIMIT", "group.share.max.share.sessions is reached"),
        "INVALID_RECORD CORRUPT_MESSAGE INVALID_TIMESTAMP": ("INVALID", "the topic refuses a record"),
        "INVALID_TOPIC_EXCEPTION": (
            "INVALID",
            "a topic's name has 1 to 249 of a-z, A-Z, 0-9, '.', '_' and '-'",
        ),
        "INVALID_PARTITIONS INVALID_REPLICATION_FACTOR INVALID_REQUEST INVALID_GROUP_ID": (
            "INVALID",
            "the broker refuses a value",
        ),
        "GROUP_ID_NOT_FOUND INCONSISTENT_GROUP_PROTOCOL": ("INVALID", "the group is of another type"),
    }.items()
    for name in names.split()
}


class Refused(Exception):
    """Raised to end a command with NO. `code` is the text between the answer's brackets."""

    def __init__(self, code: str, text: str) -> None:
        super().__init__(text)
        self.code = code


def check(error_code: int, message: str | None = None) -> None:
    """Raise Refused if a response has an error. The broker's own `message`, if any, replaces the standard text."""
    if error_code:
        raise refusal_for(error_code, message)


def refusal_for(error_code: int, message: str | None = None) -> Refused:
    """Translate an error."""
    name = ErrorCode(error_code).name
    code, text = _ANSWERS.get(name, ("CANNOT", f"the broker answers {name}"))
    return Refused(code, message or text)


def only(parts: list[T]) -> T:
    """Return the only entry of a response to a request for one thing.

    Raises Refused if there is none, because a stage such as authorization has removed it.
    """
    if not parts:
        raise Refused("NOPERM", "this user may not do that")
    return parts[0]
