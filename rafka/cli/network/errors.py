"""Error codes as sentences for the user, and the codes that commands retry."""

from rafka.client.errors import DENIED, denial
from rafka.core.errors import ErrorCode, RafkaError

CONTROLLER_HINT = "is a majority of the controllers running?"
"""The hint for a request that needs the active controller and gets no response."""
PLAIN: dict[int, str] = {
    ErrorCode.OFFSET_OUT_OF_RANGE: "there is no such offset (any more, or yet)",
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION: "there is no such topic or partition",
    ErrorCode.INVALID_TOPIC_EXCEPTION: "the topic name is invalid: use up to 249 letters, digits, '.', '_' and '-'",
    ErrorCode.UNKNOWN_TOPIC_ID: "there is no such topic any more",
    ErrorCode.LEADER_NOT_AVAILABLE: "the partition has no leader now",
    ErrorCode.NOT_LEADER_OR_FOLLOWER: "the partition has another leader now",
    ErrorCode.NOT_ENOUGH_REPLICAS: "fewer replicas are in sync than min.insync.replicas",
    ErrorCode.REQUEST_TIMED_OUT: "the request timed out: check controllers and replicas with `rafka health`",
    ErrorCode.MESSAGE_TOO_LARGE: "the batch is larger than the topic allows (max.message.bytes)",
    ErrorCode.KAFKA_STORAGE_ERROR: "the broker cannot use the disk of this partition",
    ErrorCode.NON_EMPTY_GROUP: "the group has active members; stop them first",
    ErrorCode.GROUP_ID_NOT_FOUND: "there is no such group",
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
GENERIC_MESSAGE = "This server does not host this topic-partition."
"""Kafka's default message for UNKNOWN_TOPIC_OR_PARTITION."""

TRANSIENT = frozenset(
    {
        ErrorCode.LEADER_NOT_AVAILABLE,
        ErrorCode.NOT_LEADER_OR_FOLLOWER,
        ErrorCode.FENCED_LEADER_EPOCH,
        ErrorCode.UNKNOWN_LEADER_EPOCH,
        ErrorCode.OFFSET_NOT_AVAILABLE,
        ErrorCode.KAFKA_STORAGE_ERROR,
        ErrorCode.NOT_ENOUGH_REPLICAS,
        ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND,
        ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
        ErrorCode.COORDINATOR_NOT_AVAILABLE,
        ErrorCode.NOT_COORDINATOR,
        ErrorCode.CONCURRENT_TRANSACTIONS,
        ErrorCode.NOT_CONTROLLER,
        ErrorCode.REQUEST_TIMED_OUT,
        ErrorCode.BROKER_NOT_AVAILABLE,
    }
)
"""The error codes of a failover, which end once another node has taken over."""


class Unavailable(RafkaError):
    """The responsible broker is unavailable. A retry may succeed."""


def check(error_code: int, name: str, message: str | None) -> None:
    """Raise RafkaError with the broker's message or the code's meaning: Unavailable if the code is transient."""
    if error_code != ErrorCode.NONE:
        raise error_of(error_code, name, message)


def error_of(error_code: int, name: str, message: str | None) -> RafkaError:
    """Return the error that `check` raises."""
    kind = Unavailable if error_code in TRANSIENT else RafkaError
    text = None if message == GENERIC_MESSAGE else message
    return kind(f"{name}: {denial(error_code, text) or text or meaning(error_code)}")


def check_transient(error_code: int, name: str) -> None:
    """Raise Unavailable for a transient error code. The caller handles all others."""
    if error_code in TRANSIENT:
        check(error_code, name, None)


def meaning(error_code: int) -> str:
    """Return a sentence for a common error code, else Kafka's name for it, else the number."""
    if error_code not in ErrorCode.__members__.values():
        return f"error {error_code}"
    code = ErrorCode(error_code)
    return PLAIN.get(code, code.name)
