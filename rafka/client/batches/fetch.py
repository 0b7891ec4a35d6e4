"""The Fetch request, and the batches in its response.

A broker sends the file's bytes unchanged. The first batch contains the fetch offset but may begin before it, and the
last may be cut off at the byte limit. Markers and aborted records are sent like any others.
Sources: KIP-74, KIP-98; Kafka's `CompletedFetch`.
"""

from collections.abc import Iterable
from typing import Final, NamedTuple

from rafka.client.errors import BrokerError, Unanswered, check
from rafka.client.network.topology import Topology
from rafka.client.offsets import EARLIEST_LOCAL, TopicPartition, ask_leaders
from rafka.client.script import Steps, call
from rafka.core.api.fetch_request import FetchRequest, FetchTopic
from rafka.core.api.fetch_response import AbortedTransaction, FetchResponse, PartitionData
from rafka.core.errors import CorruptRecord, ErrorCode
from rafka.core.fetch_parts import blank_fetch_partition
from rafka.core.record import batch
from rafka.core.record.compression import Codecs
from rafka.core.record.isolation import BatchFilter
from rafka.core.record.reader import RecordRow, rows_of
from rafka.core.shape import value
from rafka.core.types import Uuid
from rafka.speedups import hot

UNPACKED_BYTES_MAX: Final = 32 << 20
"""The largest decompressed batch that a look-up reads."""
LOAD_WAIT_MS: Final = 500
LOAD_FETCHES: Final = 60
"""How often a look-up waits for LOAD_WAIT_MS while the broker loads its records from the object store."""
_BUFFERS: Final = (bytes, bytearray, memoryview)


class FetchLimits(NamedTuple):
    """The bytes to fetch of one partition and of all, and how long a broker may wait for `min_bytes`."""

    partition_bytes: int
    response_bytes: int
    isolation: int = 0
    wait_ms: int = 0
    min_bytes: int = 1


@hot
@value
class FetchPosition:
    """Where to fetch a partition."""

    place: TopicPartition
    topic_id: Uuid
    offset: int
    leader_epoch: int = -1
    """The epoch that the leader must have, or -1 for any."""
    last_epoch: int = -1
    """The leader epoch that the record before `offset` must have, or -1 for any."""


@hot
@value
class FetchedBatch:
    """A complete batch from a fetch response, whose CRC has been checked."""

    header: batch.Header
    data: memoryview
    is_hidden: bool
    """Whether the application must not see it: it is a transaction marker or, with read_committed, aborted."""

    def rows(self, codecs: Codecs, start: int, stop: int) -> list[RecordRow]:
        """Return the visible records from offset `start` up to `stop`. Raises CorruptRecord."""
        rows = [] if self.is_hidden else rows_of(self.data, codecs, UNPACKED_BYTES_MAX)
        return [row for row in rows if start <= row[4] < stop]


@hot
def fetch_request(positions: Iterable[FetchPosition], limits: FetchLimits) -> FetchRequest:
    """Return the request for one leader. Only the first partition with records may exceed its limit."""
    topics: dict[str, FetchTopic] = {}
    partition_bytes = limits.partition_bytes
    for position in positions:
        name, index = position.place
        wanted = blank_fetch_partition()
        wanted.partition, wanted.fetch_offset = index, position.offset
        wanted.current_leader_epoch, wanted.last_fetched_epoch = position.leader_epoch, position.last_epoch
        wanted.partition_max_bytes, wanted.log_start_offset = partition_bytes, -1
        if name not in topics:
            topics[name] = FetchTopic(topic=name, topic_id=position.topic_id)
        topics[name].partitions.append(wanted)
    return FetchRequest(
        max_wait_ms=limits.wait_ms,
        min_bytes=limits.min_bytes,
        max_bytes=limits.response_bytes,
        isolation_level=limits.isolation,
        topics=list(topics.values()),
    )


@hot
def fetch_results(
    positions: Iterable[FetchPosition], response: FetchResponse
) -> list[tuple[FetchPosition, PartitionData]]:
    """Pair the partitions of a response with what was asked of them. A throttled response has none."""
    has_names = bool(response.responses and response.responses[0].topic)  # later versions have ids instead
    requested: dict[object, dict[object, FetchPosition]] = {}
    for position in positions:
        name, index = position.place
        name_or_id: object = name if has_names else position.topic_id
        if name_or_id not in requested:
            requested[name_or_id] = {}
        requested[name_or_id][index] = position
    results = []
    for topic in response.responses:
        by_index = requested.get(topic.topic or bytes(topic.topic_id), {})
        for data in topic.partitions:
            asked = by_index.get(data.partition_index)
            if asked is not None:
                results.append((asked, data))
    return results


@hot
def batches_in(
    content: object,
    offset: int,
    aborted: Iterable[AbortedTransaction] | None = None,
    high_watermark: int = -1,
) -> list[FetchedBatch]:
    """Return the complete batches in the `records` field of a response to a fetch at `offset`.

    Raises CorruptRecord if the batch with that offset is damaged. A later damaged batch ends the list, so that the
    next fetch begins at the damage. No CRC covers a batch's offset, so a batch whose offset jumps past the
    response's high watermark counts as damaged too.
    """
    assert content is None or isinstance(content, _BUFFERS), "what is received is one buffer"
    data = memoryview(bytes(content or b""))  # a view would keep the whole response alive
    hidden = BatchFilter(aborted)
    batches: list[FetchedBatch] = []
    try:
        while len(data) >= batch.LENGTH_OVERHEAD and (size := batch.size_at(data, 0)[1]) <= len(data):
            header = batch.check(data)
            if 0 < high_watermark <= header.base_offset:
                _check_continues(header, _end_of(batches, offset))
            batches.append(FetchedBatch(header, data[:size], hidden.skips(header)))
            data = data[size:]
    except CorruptRecord:
        if _end_of(batches, offset) <= offset:
            raise
    return batches


def has_hole(batches: Iterable[FetchedBatch], offsets: range) -> bool:
    """Whether some of the offsets are missing, between the batches or inside one."""
    next_offset = offsets.start
    for fetched in batches:
        header = fetched.header
        if header.base_offset <= next_offset and (
            header.is_control or header.count > header.last_offset_delta
        ):
            next_offset = max(next_offset, header.last_offset + 1)
    return next_offset < offsets.stop


def _end_of(batches: list[FetchedBatch], offset: int) -> int:
    return batches[-1].header.last_offset + 1 if batches else offset


def _check_continues(header: batch.Header, end: int) -> None:
    """Refuse a gap before a batch past the high watermark. Without one, the watermark may just be stale."""
    if header.base_offset > end:
        raise CorruptRecord(
            0, f"offset {header.base_offset} follows {end - 1}, and is past the high watermark"
        )


def fetch_partition(
    topology: Topology, at: FetchPosition, bytes_max: int, isolation: int = 0
) -> Steps[PartitionData | None]:
    """Fetch one partition without waiting for new records; None if the position is not in its log.

    A broker sends no records while it is loading them from the object store, or is limiting its checks of old
    records. That is waited for, so a result without records means that there is none to read. Raises Unanswered if
    the wait is too long.
    """
    limits = FetchLimits(bytes_max, bytes_max, isolation, min_bytes=0)
    is_in_store = False
    for _ in range(LOAD_FETCHES):
        data = yield from _fetch_once(topology, at, limits)
        if data is None or data.records or at.offset >= visible_end(data, isolation):
            return data
        is_in_store = yield from _is_only_in_store(topology, at)
        if not is_in_store and (yield from _is_in_gap(topology, at, data, isolation)):
            return data
        limits = limits._replace(wait_ms=LOAD_WAIT_MS, min_bytes=1)
    holder = "the object store" if is_in_store else "the broker"
    raise Unanswered(f"{at.place}: {holder} has not delivered offset {at.offset}")


def visible_end(data: PartitionData, isolation: int) -> int:
    """Return the offset up to which the broker would have sent records."""
    return data.last_stable_offset if isolation else data.high_watermark


def listed_offset(
    topology: Topology, place: TopicPartition, timestamp: int, isolation: int = 0
) -> Steps[int]:
    """Ask the leader for the offset at a time: ms, EARLIEST or LATEST."""
    if place.topic not in topology.topics:
        raise Unanswered(f"{place} has no leader now")
    offsets, errors = yield from ask_leaders(topology, {place: timestamp}, isolation)
    if errors:
        raise errors[0]
    return offsets[place].offset


def _is_in_gap(topology: Topology, at: FetchPosition, empty: PartitionData, isolation: int) -> Steps[bool]:
    """Whether a fetch was `empty` because compaction has left no records before the visible end."""
    end = visible_end(empty, isolation)
    if end >= empty.high_watermark:
        return (yield from _may_end_with_gap(topology, at))
    # A transaction is open, and read_uncommitted shows whether its first batch is the next one.
    data = yield from _fetch_once(topology, at, FetchLimits(1, 1, min_bytes=0))
    batches = [] if data is None else batches_in(data.records, at.offset)
    return bool(batches) and batches[0].header.base_offset >= end


def _may_end_with_gap(topology: Topology, at: FetchPosition) -> Steps[bool]:
    """Whether the leader is Apache Kafka, whose compaction may remove a log's last batches. Rafka keeps the last."""
    from rafka.core.api.api_versions_response import ApiVersionsResponse
    from rafka.core.metadata.features import release_of, supported_in, versions_request

    versions = yield from call(versions_request(), ApiVersionsResponse, node=topology.leader(*at.place))
    return not release_of(supported_in(versions))


def _is_only_in_store(topology: Topology, at: FetchPosition) -> Steps[bool]:
    """Return whether an offset is below the leader's disk.

    A broker without tiered storage refuses the question, or takes it for a search by time and finds its first record.
    """
    try:
        return at.offset < (yield from listed_offset(topology, at.place, EARLIEST_LOCAL))
    except BrokerError as error:
        if error.raw_code == ErrorCode.UNSUPPORTED_VERSION:
            return False
        raise


def _fetch_once(topology: Topology, at: FetchPosition, limits: FetchLimits) -> Steps[PartitionData | None]:
    leader = topology.leader(*at.place)
    if leader not in topology.addresses:
        raise Unanswered(f"{at.place} has no leader now")
    request = fetch_request([at], limits)
    response = yield from call(request, FetchResponse, node=leader)
    check(response.error_code, str(at.place))
    for _, data in fetch_results([at], response):
        if data.error_code == ErrorCode.OFFSET_OUT_OF_RANGE or data.diverging_epoch.end_offset >= 0:
            return None
        check(data.error_code, str(at.place))
        return data
    raise Unanswered(f"{at.place}: a quota throttles this client")
