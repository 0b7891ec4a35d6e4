"""Random access to records, without a consumer. The topology must know the topics."""

from collections.abc import Iterable, Mapping

from rafka.client.batches.fetch import FetchedBatch, FetchPosition, batches_in, fetch_partition
from rafka.client.network.topology import Topology
from rafka.client.offsets import TopicPartition, ask_leaders
from rafka.client.script import Steps
from rafka.core.record.compression import Codecs
from rafka.core.record.reader import RecordRow

__all__ = ["FetchedBatch", "fetch_batches", "next_record", "offsets_at"]


def fetch_batches(
    topology: Topology,
    place: TopicPartition,
    offset: int,
    bytes_max: int,
    isolation: int = 0,
    *,
    expects_records: bool = False,
) -> Steps[list[FetchedBatch]]:
    """Return the batches from an offset on: at least one, unless the offset is outside the log or at its end."""
    position = FetchPosition(place, topology.topic_id(place.topic), offset)
    data = yield from fetch_partition(
        topology, position, bytes_max, isolation, expects_records=expects_records
    )
    return (
        []
        if data is None
        else batches_in(data.records, offset, data.aborted_transactions, data.high_watermark)
    )


def next_record(
    topology: Topology, place: TopicPartition, offset: int, codecs: Codecs
) -> Steps[RecordRow | None]:
    """Return the first record at or after an offset of the log; None if there is none."""
    while batches := (yield from fetch_batches(topology, place, offset, 4096)):
        for batch in batches:
            if rows := batch.rows(codecs, offset, batch.header.last_offset + 1):
                return rows[0]
        offset = max(offset, batches[-1].header.last_offset) + 1
    return None


def offsets_at(
    topology: Topology, places: Iterable[TopicPartition], timestamp: int
) -> Steps[Mapping[TopicPartition, int]]:
    """Return each partition's offset at a time (ms, EARLIEST or LATEST); -1 if all its records are older."""
    offsets, errors = yield from ask_leaders(topology, dict.fromkeys(places, timestamp))
    if errors:
        raise errors[0]
    return {partition: result.offset for partition, result in offsets.items()}
