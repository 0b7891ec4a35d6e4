"""The rules for a batch that depend on the moment of its append, which may be some turns after its validation.

A refusal that a retry may overcome is recorded in the producer state, so that the producer's next batch neither
overtakes the refused one nor gets a sequence error.
"""

from rafka.core.config.log import SEGMENT_BYTES_MIN
from rafka.core.config.restoring import RESTORE_CLIENT_ID
from rafka.core.errors import ErrorCode
from rafka.core.log.producers import Duplicate
from rafka.core.metadata.topics.names import AUDIT_TOPIC, INTERNAL_TOPICS
from rafka.core.node.datapath.delayed_produce import PartitionAppend
from rafka.core.record.batch import Header
from rafka.core.record.validate import BatchRejection
from rafka.core.replication.partition import Partition
from rafka.core.types import Now
from rafka.speedups import hot

ADMIN_CLIENT_ID = "__admin_client"
"""The only client that may write to internal topics; Kafka's own exception."""
_INTERNAL = BatchRejection(ErrorCode.INVALID_TOPIC_EXCEPTION, "clients may not write to an internal topic")
_OUTSIDE_TRANSACTION = BatchRejection(ErrorCode.INVALID_TXN_STATE, "the producer has an open transaction")
_NO_KEY = BatchRejection(ErrorCode.KAFKA_STORAGE_ERROR, "the broker lacks the topic's encryption key")
_RETRIED = (ErrorCode.NOT_ENOUGH_REPLICAS, ErrorCode.NOT_LEADER_OR_FOLLOWER)


@hot
def rejection_of(part: PartitionAppend, partition: Partition, now: Now) -> BatchRejection | None:
    """Return why a validated part is refused now, which may be the result of its validation; None if it is not."""
    head, header, log = part.request.head, part.header, partition.log
    if partition.topic in INTERNAL_TOPICS and (
        head.client_id != ADMIN_CLIENT_ID or partition.topic == AUDIT_TOPIC
    ):
        return _INTERNAL
    if header is None:
        return part.rejection
    config = log.config
    if config.is_read_only and partition.following is None:
        rejection = _read_only_rejection(partition, header, head.client_id)
        if rejection is not None:
            log.producers.refused(header, now.wall)
            return _noted(rejection, partition, header, now)
    refusal = partition.append_refusal(head.acks, now)
    if refusal is not None:
        return log.producers.refuse_for_now(header, BatchRejection(refusal, ""), now.wall)
    if part.rejection is not None:
        return _noted(part.rejection, partition, header, now)
    if (
        log.transactions is not None
        and not header.is_transactional
        and log.has_open_transaction(header.producer_id)
    ):
        return _OUTSIDE_TRANSACTION
    if config.encryption_key_ids and log.lacks_key:
        return log.producers.refuse_for_now(header, _NO_KEY, now.wall)
    assert part.batch is not None
    size_bytes = len(part.batch[0])
    if size_bytes > SEGMENT_BYTES_MIN and size_bytes > config.segment_bytes:
        reason = f"the batch has {size_bytes} bytes, but segment.bytes is {config.segment_bytes}"
        return BatchRejection(ErrorCode.RECORD_LIST_TOO_LARGE, reason)
    return None


def _noted(rejection: BatchRejection, partition: Partition, header: Header, now: Now) -> BatchRejection:
    """Record a rejection in the producer state if the producer is going to retry, and return it."""
    if rejection.error_code in _RETRIED:
        partition.log.producers.refuse_for_now(header, rejection, now.wall)
    return rejection


def _read_only_rejection(
    partition: Partition, header: Header, client_id: str | None
) -> BatchRejection | None:
    """Return why the leader of a read-only log refuses a batch. It admits only repeats, and the topic's restore."""
    log = partition.log
    if not log.config.is_restoring:
        if _is_repeat(partition, header):
            return None
        reason = "follows another cluster" if log.config.is_mirrored else "has read.only=true"
        return BatchRejection(ErrorCode.POLICY_VIOLATION, f"the topic is read-only: it {reason}")
    if client_id != RESTORE_CLIENT_ID:
        return BatchRejection(ErrorCode.NOT_LEADER_OR_FOLLOWER, "the topic is being restored from a backup")
    if not log.config.is_mirrored:
        return None
    if header.producer_id >= 0 or header.is_transactional:
        return BatchRejection(ErrorCode.INVALID_RECORD, "a batch that keeps its offsets has no producer id")
    if header.base_offset != log.log_end_offset:
        return BatchRejection(ErrorCode.OFFSET_OUT_OF_RANGE, f"the log ends at {log.log_end_offset}")
    if not max(log.epochs.latest, 0) <= header.leader_epoch < partition.leader_epoch:
        return BatchRejection(ErrorCode.INVALID_RECORD, f"leader epoch {header.leader_epoch} is out of order")
    return None


def _is_repeat(partition: Partition, header: Header) -> bool:
    """Whether a batch was stored before its topic became read-only. Its producer must learn that it was."""
    log = partition.log
    return not log.config.is_mirrored and isinstance(log.producers.check(header), Duplicate)
