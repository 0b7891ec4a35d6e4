"""Reads all records that a topic stores, without a consumer."""

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, Final

from rafka.client.errors import check_exists
from rafka.client.network.discovery import fetch_metadata
from rafka.client.network.topology import Topology
from rafka.client.offsets import EARLIEST, LATEST, TopicPartition
from rafka.client.reports.records import fetch_batches, offsets_at
from rafka.client.script import Steps
from rafka.core.record.compression import Codecs
from rafka.core.record.reader import RecordRow

FETCH_BYTES: Final = 4 << 20
ScriptPerformer = Callable[[Callable[[Topology], Steps[Any]]], Any]
"""Runs a script, with retries, and returns its result."""


def offset_ranges(topology: Topology, topic: str) -> Steps[dict[TopicPartition, range]]:
    """Return the offsets that each partition of a topic has now."""
    (metadata,) = (yield from fetch_metadata([topic], topology)).topics
    check_exists(metadata.error_code, topic)
    partitions = [TopicPartition(topic, index) for index in range(len(metadata.partitions))]
    starts = yield from offsets_at(topology, partitions, EARLIEST)
    ends = yield from offsets_at(topology, partitions, LATEST)
    return {partition: range(starts[partition], ends[partition]) for partition in partitions}


def scan_topic(
    perform: ScriptPerformer, topic: str, codecs: Codecs
) -> Iterator[tuple[TopicPartition, RecordRow]]:
    """Yield the records up to a topic's present end, including those of open and aborted transactions."""
    for partition, offsets in perform(partial(offset_ranges, topic=topic)).items():
        offset = offsets.start
        while offset < offsets.stop:
            rows, offset = perform(partial(_next_rows, partition, range(offset, offsets.stop), codecs))
            for row in rows:
                yield partition, row


def _next_rows(
    partition: TopicPartition, offsets: range, codecs: Codecs, topology: Topology
) -> Steps[tuple[list[RecordRow], int]]:
    """Return the first records in a range of offsets, and the offset at which to go on."""
    yield from fetch_metadata([partition.topic], topology)
    batches = yield from fetch_batches(topology, partition, offsets.start, FETCH_BYTES, expects_records=True)
    if not batches:
        # Retention may have deleted the offset meanwhile. Otherwise the rest of the partition is a gap.
        start = (yield from offsets_at(topology, [partition], EARLIEST))[partition]
        return [], start if start > offsets.start else offsets.stop
    rows = [row for batch in batches for row in batch.rows(codecs, offsets.start, offsets.stop)]
    return rows, max(offsets.start, batches[-1].header.last_offset) + 1
