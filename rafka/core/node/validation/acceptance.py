"""The rules for a batch that depend on the moment of its append, which may be some turns after its validation.

A refusal that a retry may overcome is recorded in the producer state, so that the producer's next batch neither
overtakes the refused one nor gets a sequence error.
"""

from rafka.core.config.log import SEGMENT_BYTES_MIN, LogConfig
from rafka.core.config.restoring import RESTORE_CLIENT_ID
from rafka.core.errors import ErrorCode
from rafka.core.log.producers import Duplicate
from rafka.core.metadata.topics.names import AUDIT_TOPIC, INTERNAL_TOPICS
from rafka.core.node.validation.validator import Validated
from rafka.core.record.batch import Batch, Header, stamp
from rafka.core.record.validate import BatchRejection
from rafka.core.replication.partition import Partition
from rafka.core.types import Now

ADMIN_CLIENT_ID = "__admin_client"
"""The only client that may write to internal topics; Kafka's own exception."""
_RETRIED = (ErrorCode.NOT_ENOUGH_REPLICAS, ErrorCode.NOT_LEADER_OR_FOLLOWER)


def accept(
    partition: Partition, validated: Validated, client_id: str | None, acks: int, now: Now
) -> Batch | BatchRejection:
    """Return the batch to append now, or why it is refused.

    `validated` is the result of the validation: the partition at that time, the batch's header if it was readable,
    and the batch or its rejection.
    """
    if partition.topic in INTERNAL_TOPICS and (
        client_id != ADMIN_CLIENT_ID or partition.topic == AUDIT_TOPIC
    ):
        return BatchRejection(ErrorCode.INVALID_TOPIC_EXCEPTION, "clients may not write to an internal topic")
    validated_for, header, batch = validated
    if header is None:
        return batch
    if (
        partition.log.config.is_read_only
        and partition.following is None
        and (rejection := _read_only_rejection(partition, header, client_id))
    ):
        if rejection.error_code in _RETRIED:
            return partition.log.producers.refuse_for_now(header, rejection, now.wall)
        partition.log.producers.refused(header, now.wall)
        return rejection
    refusal = partition.append_refusal(acks=acks, now=now)
    # The partition object differs if the replica was replaced since the validation, which used the old one's
    # settings.
    if refusal is not None or validated_for is not partition:
        rejection = BatchRejection(refusal or ErrorCode.NOT_LEADER_OR_FOLLOWER, "")
        return partition.log.producers.refuse_for_now(header, rejection, now.wall)
    if isinstance(batch, BatchRejection):
        if batch.error_code in _RETRIED:
            partition.log.producers.refuse_for_now(header, batch, now.wall)
        return batch
    if partition.log.has_open_transaction(header.producer_id) and not header.is_transactional:
        return BatchRejection(ErrorCode.INVALID_TXN_STATE, "the producer has an open transaction")
    view, config = batch[0], partition.log.config
    if config.encryption_key_ids and partition.log.lacks_key:
        rejection = BatchRejection(
            ErrorCode.KAFKA_STORAGE_ERROR, "the broker lacks the topic's encryption key"
        )
        return partition.log.producers.refuse_for_now(header, rejection, now.wall)
    if len(view) > SEGMENT_BYTES_MIN and len(view) > config.segment_bytes:
        reason = f"the batch has {len(view)} bytes, but segment.bytes is {config.segment_bytes}"
        return BatchRejection(ErrorCode.RECORD_LIST_TOO_LARGE, reason)
    return timed(batch, config, now)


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


def timed(batch: Batch, config: LogConfig, now: Now) -> Batch:
    """Give a batch the broker's time, in place, if its topic has LogAppendTime."""
    return (
        (batch[0], stamp(batch[0], now.wall)) if config.message_timestamp_type == "LogAppendTime" else batch
    )
