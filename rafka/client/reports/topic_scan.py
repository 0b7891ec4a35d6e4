"""Reads all records that a topic stores, without a consumer."""

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, Final

from rafka.client.batches.ranges import AtDeleted, RangeReader
from rafka.client.errors import check_exists
from rafka.client.network.discovery import fetch_metadata
from rafka.client.network.topology import Topology
from rafka.client.offsets import EARLIEST, LATEST, READ_UNCOMMITTED, TopicPartition
from rafka.client.reports.records import offsets_at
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
    return ((partition, row) for partition, rows in scan_batches(perform, topic, codecs) for row in rows)


def scan_batches(
    perform: ScriptPerformer, topic: str, codecs: Codecs
) -> Iterator[tuple[TopicPartition, list[RecordRow]]]:
    """Like `scan_topic`, but yield the records of each batch together. No list is empty."""
    for partition, offsets in perform(partial(offset_ranges, topic=topic)).items():
        reader = RangeReader(
            partition, offsets, isolation=READ_UNCOMMITTED, at_deleted=AtDeleted.SKIP, fetch_bytes=FETCH_BYTES
        )
        while not reader.is_done:
            for batch in perform(reader.fetch):
                if rows := reader.rows(batch, codecs):
                    yield partition, rows
