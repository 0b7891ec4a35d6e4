"""OffsetForLeaderEpoch, which returns the offset at which a leader epoch ends (KIP-101, KIP-320)."""

from rafka.core.api.offset_for_leader_epoch_request import (
    OffsetForLeaderEpochRequest,
    OffsetForLeaderPartition,
)
from rafka.core.api.offset_for_leader_epoch_response import (
    EpochEndOffset,
    OffsetForLeaderEpochResponse,
    OffsetForLeaderTopicResult,
)
from rafka.core.errors import ErrorCode
from rafka.core.node.partitions import Partitions
from rafka.core.node.requests.leader_hints import LeaderHints
from rafka.core.replication.partition import Partition


def offsets_for_leader_epochs(
    request: OffsetForLeaderEpochRequest, partitions: Partitions, hints: LeaderHints
) -> OffsetForLeaderEpochResponse:
    """Answer an OffsetForLeaderEpoch."""
    response = OffsetForLeaderEpochResponse()
    for topic in request.topics:
        results = []
        for requested in topic.partitions:
            index = requested.partition
            partition = partitions.find(topic.topic, index)
            if partition is None:
                results.append(EpochEndOffset(partition=index, error_code=hints.refusal(topic.topic, index)))
            else:
                results.append(_epoch_end(partition, requested))
        response.topics.append(OffsetForLeaderTopicResult(topic=topic.topic, partitions=results))
    return response


def _epoch_end(partition: Partition, requested: OffsetForLeaderPartition) -> EpochEndOffset:
    refusal = _refusal(partition, requested.current_leader_epoch)
    if refusal is not None:
        return EpochEndOffset(partition=requested.partition, error_code=refusal)
    if requested.leader_epoch == partition.leader_epoch:
        # A sole replica reports its durable end: a crash may give the offsets above it to other records.
        end = partition.high_watermark if partition.leading is None else partition.log.log_end_offset
        epoch = requested.leader_epoch
    else:
        epoch, end = partition.epoch_end(requested.leader_epoch)
    return EpochEndOffset(partition=requested.partition, leader_epoch=epoch, end_offset=end)


def _refusal(partition: Partition, current_leader_epoch: int) -> ErrorCode | None:
    if partition.following is not None:
        return ErrorCode.NOT_LEADER_OR_FOLLOWER
    if partition.log.config.is_restoring:  # the end of a half-filled log would look like a loss of records
        return ErrorCode.NOT_LEADER_OR_FOLLOWER
    if partition.log.is_offline:  # its high watermark may never have been established
        return ErrorCode.KAFKA_STORAGE_ERROR
    return partition.epoch_refusal(current_leader_epoch)
