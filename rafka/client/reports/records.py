"""Random access to records, without a consumer. The topology must know the topics."""

from collections.abc import Iterable, Mapping

from rafka.client.batches.fetch import FetchedBatch, FetchPosition, batches_in, fetch_partition
from rafka.client.batches.ranges import LOG_END, AtDeleted, RangeReader
from rafka.client.network.topology import Topology
from rafka.client.offsets import READ_UNCOMMITTED, TopicPartition, ask_leaders
from rafka.client.script import Steps
from rafka.core.record.compression import Codecs
from rafka.core.record.reader import RecordRow

__all__ = ["FetchedBatch", "fetch_batches", "next_record", "offsets_at"]


def fetch_batches(
    topology: Topology, place: TopicPartition, offset: int, bytes_max: int, isolation: int = 0
) -> Steps[list[FetchedBatch]]:
    """Return the batches from an offset on: at least one, unless the offset is outside the log or at its end.

    This is for a look at one place. `RangeReader` reads on, and tells apart the reasons for an empty result.
    """
    position = FetchPosition(place, topology.topic_id(place.topic), offset)
    data = yield from fetch_partition(topology, position, bytes_max, isolation)
    return (
        []
        if data is None
        else batches_in(data.records, offset, data.aborted_transactions, data.high_watermark)
    )


def next_record(
    topology: Topology, place: TopicPartition, offset: int, codecs: Codecs
) -> Steps[RecordRow | None]:
    """Return the first record at or after an offset of the log; None if there is none."""
    reader = RangeReader(
        place, range(offset, LOG_END), isolation=READ_UNCOMMITTED, at_deleted=AtDeleted.SKIP, fetch_bytes=4096
    )
    while not reader.is_done:
        for batch in (yield from reader.fetch(topology)):
            if rows := reader.rows(batch, codecs):
                return rows[0]
    return None


def offsets_at(
    topology: Topology, places: Iterable[TopicPartition], timestamp: int
) -> Steps[Mapping[TopicPartition, int]]:
    """Return each partition's offset at a time (ms, EARLIEST or LATEST); -1 if all its records are older."""
    offsets, errors = yield from ask_leaders(topology, dict.fromkeys(places, timestamp))
    if errors:
        raise errors[0]
    return {partition: result.offset for partition, result in offsets.items()}
