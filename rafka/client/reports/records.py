"""Random access to records, without a consumer. The topology must know the topics."""

from collections.abc import Iterable, Mapping

from rafka.client.errors import Unanswered, check
from rafka.client.network.topology import Topology
from rafka.client.offsets import TopicPartition, ask_leaders
from rafka.client.script import Steps, call
from rafka.core.api.fetch_request import FetchPartition, FetchRequest, FetchTopic
from rafka.core.api.fetch_response import FetchResponse, PartitionData
from rafka.core.errors import CorruptRecord, ErrorCode
from rafka.core.record import batch
from rafka.core.record.compression import Codecs
from rafka.core.record.isolation import BatchFilter
from rafka.core.record.reader import RecordRow, rows_of
from rafka.core.shape import value

UNPACKED_BYTES_MAX = 32 << 20
"""The largest decompressed batch that is read."""


@value
class FetchedBatch:
    """A checked batch. is_hidden: a transaction marker or, with read_committed, aborted."""

    header: batch.Header
    data: memoryview
    is_hidden: bool

    def rows(self, codecs: Codecs, start: int, stop: int) -> list[RecordRow]:
        """Return the visible records from offset `start` up to `stop`. Raises CorruptRecord."""
        rows = [] if self.is_hidden else rows_of(self.data, codecs, UNPACKED_BYTES_MAX)
        return [row for row in rows if start <= row[4] < stop]


def fetch_batches(
    topology: Topology, place: TopicPartition, offset: int, bytes_max: int, isolation: int = 0
) -> Steps[list[FetchedBatch]]:
    """Return the batches from an offset on: at least one, unless the offset is outside the log or at its end."""
    leader = topology.leader(*place)
    if leader not in topology.addresses:
        raise Unanswered(f"{place} has no leader now")
    wanted = FetchPartition(partition=place.partition, fetch_offset=offset, partition_max_bytes=bytes_max)
    topic = FetchTopic(topic=place.topic, topic_id=topology.topic_id(place.topic), partitions=[wanted])
    request = FetchRequest(max_bytes=bytes_max, isolation_level=isolation, topics=[topic])
    response = yield from call(request, FetchResponse, node=leader)
    check(response.error_code, str(place))
    for found in (one for reported in response.responses for one in reported.partitions):
        if found.error_code == ErrorCode.OFFSET_OUT_OF_RANGE:
            return []
        check(found.error_code, str(place))
        return _batches(found)
    raise Unanswered(f"{place}: a quota throttles this client")


def _batches(found: PartitionData) -> list[FetchedBatch]:
    """Return the whole batches before any damage. Raises CorruptRecord if the first is damaged."""
    content = found.records or b""
    assert isinstance(content, bytes | bytearray | memoryview), "what is received is one buffer"
    data, hidden = memoryview(content), BatchFilter(found.aborted_transactions)
    batches: list[FetchedBatch] = []
    try:
        while len(data) >= batch.LENGTH_OVERHEAD and (size := batch.size_at(data, 0)[1]) <= len(data):
            header = batch.check(data)
            batches.append(FetchedBatch(header, data[:size], hidden.skips(header)))
            data = data[size:]
    except CorruptRecord:
        if not batches:
            raise
    return batches


def next_record(
    topology: Topology, place: TopicPartition, offset: int, codecs: Codecs
) -> Steps[RecordRow | None]:
    """Return the first record at or after an offset of the log; None if there is none."""
    while batches := (yield from fetch_batches(topology, place, offset, 4096)):
        for one in batches:
            if rows := one.rows(codecs, offset, one.header.last_offset + 1):
                return rows[0]
        offset = max(offset, batches[-1].header.last_offset) + 1
    return None


def offsets_at(
    topology: Topology, places: Iterable[TopicPartition], timestamp: int
) -> Steps[Mapping[TopicPartition, int]]:
    """Return each partition's offset at a time (ms, EARLIEST or LATEST); -1 if all its records are older."""
    found, errors = yield from ask_leaders(topology, dict.fromkeys(places, timestamp))
    if errors:
        raise errors[0]
    return {place: one.offset for place, one in found.items()}
