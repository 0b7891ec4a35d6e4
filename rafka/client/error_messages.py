"""Error codes as sentences for a person."""

from rafka.client.errors import DENIED
from rafka.core.errors import ErrorCode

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


def meaning(error_code: int) -> str:
    """Return a sentence for a common error code, else Kafka's name for it, else the number."""
    if error_code not in ErrorCode.__members__.values():
        return f"error {error_code}"
    code = ErrorCode(error_code)
    return PLAIN.get(code, code.name)
