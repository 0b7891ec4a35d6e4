"""The client's exceptions, the error codes that are retriable, and what the codes mean to a person."""

from collections.abc import Mapping
from typing import Final, NoReturn, Self

from rafka.core.errors import ErrorCode, RafkaError

__all__ = [
    "AuthenticationFailed",
    "BadLookup",
    "BrokerError",
    "BufferFull",
    "CertificateRejected",
    "ClientError",
    "Closed",
    "CommitFailed",
    "CommitUnknown",
    "Fenced",
    "HandshakeRefused",
    "LogTruncated",
    "NoOffset",
    "NotAuthorized",
    "NotThere",
    "RecordsDeleted",
    "TimedOut",
    "TransactionAborted",
    "Unanswered",
    "Unsupported",
    "ViewNotReadable",
]

RETRIABLE: Final = frozenset(
    (
        ErrorCode.CORRUPT_MESSAGE,
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode.LEADER_NOT_AVAILABLE,
        ErrorCode.NOT_LEADER_OR_FOLLOWER,
        ErrorCode.REQUEST_TIMED_OUT,
        ErrorCode.REPLICA_NOT_AVAILABLE,
        ErrorCode.NETWORK_EXCEPTION,
        ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
        ErrorCode.COORDINATOR_NOT_AVAILABLE,
        ErrorCode.NOT_COORDINATOR,
        ErrorCode.NOT_ENOUGH_REPLICAS,
        ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND,
        ErrorCode.NOT_CONTROLLER,
        ErrorCode.CONCURRENT_TRANSACTIONS,
        ErrorCode.KAFKA_STORAGE_ERROR,
        ErrorCode.FETCH_SESSION_ID_NOT_FOUND,
        ErrorCode.INVALID_FETCH_SESSION_EPOCH,
        ErrorCode.LISTENER_NOT_FOUND,
        ErrorCode.FENCED_LEADER_EPOCH,
        ErrorCode.UNKNOWN_LEADER_EPOCH,
        ErrorCode.OFFSET_NOT_AVAILABLE,
        ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE,
        ErrorCode.ELIGIBLE_LEADERS_NOT_AVAILABLE,
        ErrorCode.UNSTABLE_OFFSET_COMMIT,
        ErrorCode.THROTTLING_QUOTA_EXCEEDED,
        ErrorCode.UNKNOWN_TOPIC_ID,
        ErrorCode.INCONSISTENT_TOPIC_ID,
        ErrorCode.SHARE_SESSION_NOT_FOUND,
        ErrorCode.INVALID_SHARE_SESSION_EPOCH,
        ErrorCode.SHARE_SESSION_LIMIT_REACHED,
    )
)
"""The codes whose exceptions Kafka's own client derives from RetriableException."""
GAP: Final = frozenset((ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER, ErrorCode.UNKNOWN_PRODUCER_ID))
"""A batch's sequence does not continue the broker's producer state."""
FENCED: Final = frozenset(
    (ErrorCode.INVALID_PRODUCER_EPOCH, ErrorCode.PRODUCER_FENCED, ErrorCode.INVALID_PRODUCER_ID_MAPPING)
)
"""The producer is fenced."""
MAYBE_WRITTEN: Final = frozenset(
    (
        ErrorCode.REQUEST_TIMED_OUT,
        ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND,
        ErrorCode.UNKNOWN_SERVER_ERROR,
        ErrorCode.NOT_LEADER_OR_FOLLOWER,
        ErrorCode.KAFKA_STORAGE_ERROR,
    )
)
"""The batch may have been written: followers may have it from a leader that was replaced or lost its disk."""
COORDINATOR_MOVED: Final = frozenset(
    (ErrorCode.COORDINATOR_NOT_AVAILABLE, ErrorCode.NOT_COORDINATOR, ErrorCode.REQUEST_TIMED_OUT)
)
"""Find the coordinator again; COORDINATOR_LOAD_IN_PROGRESS means the right one, which needs time."""
_ACL_HINT: Final = "an administrator finds the missing ACL with `rafka acl explain`"
DENIED: Final[dict[int, str]] = {
    ErrorCode.TOPIC_AUTHORIZATION_FAILED: f"not authorized for the topic; {_ACL_HINT}",
    ErrorCode.GROUP_AUTHORIZATION_FAILED: f"not authorized for the group; {_ACL_HINT}",
    ErrorCode.CLUSTER_AUTHORIZATION_FAILED: f"not authorized for the cluster; {_ACL_HINT}",
    ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED: f"not authorized for the transactional id; {_ACL_HINT}",
    ErrorCode.DELEGATION_TOKEN_AUTHORIZATION_FAILED: f"not authorized for the delegation token; {_ACL_HINT}",
}
"""The message of each authorization failure."""


class ClientError(RafkaError):
    """The base class of the errors of client operations."""


class Unanswered(ClientError):
    """A request got no response. The broker may or may not have carried it out."""


class TimedOut(ClientError):
    """An operation was retried until its timeout. The message ends with the last error."""


class Unsupported(ClientError):
    """The broker supports no suitable version of a request."""


class AuthenticationFailed(ClientError):
    """The TLS handshake or the login failed for a reason that a retry would not change. The client stays usable."""


class HandshakeRefused(AuthenticationFailed):
    """One end has refused the other's TLS, so no login was tried."""


class CertificateRejected(HandshakeRefused):
    """The client does not accept the broker's certificate."""


class Closed(ClientError):
    """The client is closed."""


class BufferFull(ClientError):
    """The producer has used up `buffer_memory`."""

    def __init__(self, held_bytes: int, size_bytes: int) -> None:
        super().__init__(
            f"buffer_memory is full: it holds {held_bytes} bytes, and the record needs {size_bytes}"
        )
        self.size_bytes = size_bytes
        """The size of the record that does not fit."""


class NoOffset(ClientError):
    """A partition has no offset or one that is out of range, and `auto_offset_reset` is "none"."""


class LogTruncated(NoOffset):
    """A new leader lacks records that were already consumed."""

    def __init__(self, topic: str, partition: int, offset: int) -> None:
        super().__init__(
            f"{topic}-{partition}: the log was truncated to offset {offset}, and auto_offset_reset is none; "
            "seek to that offset to continue"
        )
        self.topic = topic
        self.partition = partition
        self.offset = offset
        """The first offset at which the leader's log differs."""


class RecordsDeleted(ClientError):
    """Records were deleted before the consumer read them. The next poll goes on at the first stored record."""

    def __init__(self, offsets: Mapping[tuple[str, int], range]) -> None:
        ranges = ", ".join(
            f"{topic}-{index} offsets {lost.start} to {lost.stop - 1}"
            for (topic, index), lost in sorted(offsets.items())
        )
        super().__init__(
            f"records were deleted before they were read: {ranges}. Reading goes on after them. "
            "To avoid this, raise the topic's retention or read sooner"
        )
        self.offsets = dict(offsets)
        """The deleted offsets of each partition."""


class ViewNotReadable(ClientError):
    """A view has failed, has never run, or is known to be wrong."""


class BadLookup(ClientError):
    """A look-up in a view names a column or a source that the view lacks, or a value of the wrong type."""


class CommitFailed(ClientError):
    """The consumer has lost its place in the group, or a record's lock. Uncommitted records will be read again."""


class TransactionAborted(ClientError):
    """The transaction has no effect, and the producer can begin another."""

    def __init__(self, cause: ClientError) -> None:
        super().__init__(f"the transaction was aborted: {cause}")
        self.cause = cause
        """The first error in the transaction."""


class CommitUnknown(ClientError):
    """The transaction may or may not be committed, as a whole."""

    def __init__(self, cause: ClientError) -> None:
        super().__init__(f"the transaction may or may not be committed: {cause}")
        self.cause = cause
        """The reason why the outcome is unknown."""


class BrokerError(ClientError):
    """The broker returned an error code."""

    def __new__(cls, code: int, *_args: object, **_named: object) -> Self:
        """Choose the subclass by the code, as OSError does."""
        is_denial = cls is BrokerError and code in DENIED
        return super().__new__(NotAuthorized if is_denial else cls)  # type: ignore[return-value]

    def __init__(
        self, code: int, about: str, message: str | None = None, resource: str | None = None
    ) -> None:
        self.code = known(code)
        """Kafka's error code, or UNKNOWN_SERVER_ERROR for a number that this client does not know."""
        self.raw_code = code
        """The number that was received."""
        self.about = about
        """A description of the topic, partition or group concerned."""
        self.message = message
        """The broker's own message, if it sent one."""
        self.resource = about if resource is None else resource
        """The bare name of the resource that `about` describes."""
        text = f"{self.code.name}: {denial(code, message)}" if code in DENIED else message
        super().__init__(f"{about}: {text or self.code.name}")


class NotAuthorized(BrokerError):
    """No ACL allows this principal the operation."""


class NotThere(BrokerError):
    """The topic does not exist, and the operation does not wait for its creation."""


class Fenced(BrokerError):
    """Another client has taken over this producer id, `transactional_id` or `group_instance_id`. Close this one."""


def denial(code: int, message: str | None) -> str:
    """Return the message of an authorization failure, with the broker's if that says more; "" for another code."""
    if code not in DENIED:
        return ""
    is_generic = not message or message.lower().endswith("authorization failed.")
    return DENIED[code] if is_generic else DENIED[code].replace(";", f" ({message});")


def known(code: int) -> ErrorCode:
    """Return the ErrorCode for a number; UNKNOWN_SERVER_ERROR if there is none."""
    try:
        return ErrorCode(code)
    except ValueError:
        return ErrorCode.UNKNOWN_SERVER_ERROR


def check(code: int, about: str, message: str | None = None, resource: str | None = None) -> None:
    """Raise BrokerError unless the code is NONE."""
    if code:
        raise BrokerError(code, about, message, resource)


def check_exists(code: int, about: str, message: str | None = None) -> None:
    """Raise like `check`, but NotThere for an unknown topic, so that the operation is not retried."""
    if code in (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.UNKNOWN_TOPIC_ID):
        raise NotThere(code, about, message)
    check(code, about, message)


def is_retriable(error: ClientError) -> bool:
    """Return whether the same request may succeed later."""
    if isinstance(error, BrokerError):
        return error.code in RETRIABLE and not isinstance(error, NotThere)
    return isinstance(error, Unanswered)


_MEANINGS: dict[int, str] = {
    ErrorCode.OFFSET_OUT_OF_RANGE: "there is no such offset (any more, or yet)",
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION: "there is no such topic or partition",
    ErrorCode.INVALID_TOPIC_EXCEPTION: (
        "the topic name is invalid: use up to 249 letters, digits, '.', '_' and '-'; "
        "a name that differs from another only in case, or in '.' and '_', may be refused too"
    ),
    ErrorCode.UNKNOWN_TOPIC_ID: "there is no such topic any more",
    ErrorCode.LEADER_NOT_AVAILABLE: "the partition has no leader now",
    ErrorCode.NOT_LEADER_OR_FOLLOWER: "the partition has another leader now",
    ErrorCode.NOT_ENOUGH_REPLICAS: "fewer replicas are in sync than min.insync.replicas",
    ErrorCode.REQUEST_TIMED_OUT: "the request timed out: check controllers and replicas with `rafka health`",
    ErrorCode.MESSAGE_TOO_LARGE: "the batch is larger than the topic allows (max.message.bytes)",
    ErrorCode.KAFKA_STORAGE_ERROR: "the broker cannot use the disk of this partition",
    ErrorCode.NON_EMPTY_GROUP: "the group has active members; stop them first",
    ErrorCode.GROUP_ID_NOT_FOUND: "there is no such group",
    ErrorCode.INCONSISTENT_GROUP_PROTOCOL: "the group has another type or assignor: see `rafka group describe`",
    ErrorCode.GROUP_MAX_SIZE_REACHED: "the group has as many members as the broker allows",
    ErrorCode.INVALID_COMMIT_OFFSET_SIZE: "the commit is too large: commit fewer partitions at a time",
    ErrorCode.INVALID_GROUP_ID: "the group id is invalid",
    ErrorCode.COORDINATOR_NOT_AVAILABLE: "the group coordinator is not available",
    ErrorCode.COORDINATOR_LOAD_IN_PROGRESS: "the group coordinator is still loading",
    ErrorCode.CONCURRENT_TRANSACTIONS: "the previous transaction is still ending",
    ErrorCode.TRANSACTIONAL_ID_NOT_FOUND: "there is no such transactional id: see `rafka txn list`",
    ErrorCode.INVALID_PRODUCER_EPOCH: "another producer has taken over the id, or the transaction has timed out",
    ErrorCode.THROTTLING_QUOTA_EXCEEDED: "this client is over its quota (controller_mutation_rate)",
    **DENIED,
}
"""The messages for common error codes, used when the broker sends none."""


def meaning(error_code: int) -> str:
    """Return a sentence for a common error code, else Kafka's name for it, else the number."""
    if error_code not in ErrorCode.__members__.values():
        return f"error {error_code}"
    code = ErrorCode(error_code)
    return _MEANINGS.get(code, code.name)


def refuse_reopening() -> NoReturn:
    """Raise the error for a closed client that begins another `with` block."""
    raise Closed("a closed client cannot be opened again: create a new client for each `with` block")
