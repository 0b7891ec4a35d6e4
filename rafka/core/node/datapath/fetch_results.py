"""Builds the parts of Fetch messages.

The frequent messages are created with `__new__` and filled in field by field, which takes half as long as
their generated constructors.
"""

from rafka.core.api.fetch_request import FetchPartition
from rafka.core.api.fetch_response import (
    AbortedTransaction,
    EpochEndOffset,
    FetchableTopicResponse,
    FetchResponse,
    NodeEndpoint,
    PartitionData,
)
from rafka.core.errors import ErrorCode
from rafka.core.fetch_parts import NO_CURRENT_LEADER, NO_DIVERGING_EPOCH, NO_SNAPSHOT_ID
from rafka.core.log.log import Log
from rafka.core.pieces import total_size
from rafka.core.replication.fetch_context import SessionEntry, SessionKey
from rafka.core.replication.partition import Partition
from rafka.core.types import ZERO_UUID, FileSlice, Uuid
from rafka.speedups import hot


@hot
class PartitionRead:
    """The result of reading one partition in one attempt at a fetch. `partition` is None if it is missing or
    denied.
    """

    __slots__ = (
        "data",
        "entry",
        "generation",
        "is_loaded",
        "is_refused",
        "partition",
        "size_bytes",
        "version",
    )

    @hot
    def __init__(self, entry: SessionEntry, partition: Partition | None, data: PartitionData) -> None:
        self.entry = entry
        self.partition = partition
        self.data = data
        self.size_bytes = records_size(data)
        self.is_refused = data.error_code != 0 or data.diverging_epoch.epoch != -1
        """Whether the result is an error or a diverging epoch."""
        self.is_loaded = False
        """Whether the slices are read into memory before the response is sent."""
        self.version = 0 if partition is None else partition.version
        """The partition's change counter at the time of the read."""
        self.generation = 0 if partition is None else partition.log.generation
        """The log's generation at that time. It changes when segments are truncated or replaced."""

    @property
    @hot
    def has_changed(self) -> bool:
        """Whether the partition has changed since the read."""
        return self.partition is not None and self.partition.version != self.version


@hot
def empty_partition(partition: Partition, requested: FetchPartition) -> PartitionData:
    """Build a partition's part of a response, with its current offsets and no records."""
    return served_partition(
        requested.partition,
        partition.high_watermark,
        partition.last_stable_offset,
        partition.log.log_start_offset,
    )


@hot
def served_partition(
    index: int, high_watermark: int, last_stable_offset: int, log_start_offset: int
) -> PartitionData:
    """Build a partition's part of a response, without an error and so far without records."""
    data = PartitionData.__new__(PartitionData)
    data.partition_index = index
    data.error_code = 0
    data.high_watermark = high_watermark
    data.last_stable_offset = last_stable_offset
    data.log_start_offset = log_start_offset
    data.diverging_epoch = NO_DIVERGING_EPOCH
    data.current_leader = NO_CURRENT_LEADER
    data.snapshot_id = NO_SNAPSHOT_ID
    data.aborted_transactions = None
    data.preferred_read_replica = -1
    data.records = b""
    return data


def aborted_transactions(log: Log, offset: int, piece: FileSlice, end: int) -> list[AbortedTransaction]:
    """Return the aborted transactions that reach into the fetched records."""
    aborted_ranges = log.aborted_in(offset, piece, end)
    return [
        AbortedTransaction(producer_id=producer_id, first_offset=first)
        for producer_id, first, _ in aborted_ranges
    ]


def with_diverging_epoch(data: PartitionData, diverging_epoch: tuple[int, int] | ErrorCode) -> PartitionData:
    """Report the diverging epoch, or the error for an epoch that this log never had."""
    if isinstance(diverging_epoch, ErrorCode):
        return refused_partition(data.partition_index, diverging_epoch)
    data.diverging_epoch = EpochEndOffset(epoch=diverging_epoch[0], end_offset=diverging_epoch[1])
    return data


@hot
def offset_refusal(partition: Partition, requested: FetchPartition) -> ErrorCode | None:
    """Return the error for a fetch with the wrong epoch, or of an offset that cannot be read here."""
    log = partition.log
    refusal = partition.epoch_refusal(requested.current_leader_epoch)
    if refusal is not None:
        return refusal
    if log.is_offline and requested.fetch_offset >= partition.high_watermark:
        return ErrorCode.KAFKA_STORAGE_ERROR
    if log.log_start_offset <= requested.fetch_offset <= log.log_end_offset:
        return None
    # Only the leader knows the valid range. OFFSET_OUT_OF_RANGE would make a consumer reset its position.
    return ErrorCode.OFFSET_OUT_OF_RANGE if partition.following is None else ErrorCode.NOT_LEADER_OR_FOLLOWER


def refused_partition(index: int, code: ErrorCode) -> PartitionData:
    """Return a partition's error."""
    data = PartitionData(partition_index=index, error_code=code, high_watermark=-1, records=b"")
    if code not in (
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode.UNKNOWN_TOPIC_ID,
        ErrorCode.TOPIC_AUTHORIZATION_FAILED,
    ):
        data.aborted_transactions = None  # Kafka sends an empty list only for unknown and denied topics
    return data


@hot
def records_size(data: PartitionData) -> int:
    """Return the bytes of a partition's records."""
    records = data.records
    if not isinstance(records, list):
        return 0 if records is None else len(records)
    return total_size(records)


@hot
def topic_entry(topics: list[FetchableTopicResponse], key: SessionKey) -> FetchableTopicResponse:
    """Return the entry of a partition's topic; partitions of one topic that follow each other share it."""
    topic = key[0]
    if topics:
        last = topics[-1]
        if (last.topic if isinstance(topic, str) else last.topic_id) == topic:
            return last
    entry = object.__new__(FetchableTopicResponse)
    entry.topic, entry.topic_id = (topic, ZERO_UUID) if isinstance(topic, str) else ("", Uuid(topic))
    entry.partitions = []
    topics.append(entry)
    return entry


@hot
def fetch_response(
    session_id: int, topics: list[FetchableTopicResponse], endpoints: list[NodeEndpoint]
) -> FetchResponse:
    """Build a response without a top-level error."""
    response = object.__new__(FetchResponse)
    response.throttle_time_ms = response.error_code = 0
    response.session_id = session_id
    response.responses = topics
    response.node_endpoints = endpoints
    return response
