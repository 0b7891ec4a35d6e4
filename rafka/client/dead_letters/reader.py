"""Reads the committed letters of a dead-letter queue. The topology must know the queue.

The letters of an aborted transaction are left out, because their program processes those records again.
"""

from collections.abc import Callable, Mapping
from typing import Final

from rafka.client.dead_letters.letters import DeadLetter, dead_letter, record_bytes
from rafka.client.dead_letters.progress import RedriveProgress
from rafka.client.network.topology import Topology
from rafka.client.offsets import READ_COMMITTED, TopicPartition
from rafka.client.reports.records import fetch_batches
from rafka.client.script import Steps
from rafka.core.record.compression import Codecs

FETCH_BYTES: Final = 256 << 10
COUNTED_BYTES_MAX: Final = 1 << 20
"""How much of a queue is read to count its letters. Beyond that, every offset counts as a letter."""


def read_letters(
    topology: Topology, partition: TopicPartition, offsets: range, codecs: Codecs
) -> Steps[tuple[list[DeadLetter], int]]:
    """Return the first letters in a range of offsets, and the offset at which to go on.

    The list is empty only at the end of the range, or at an open transaction.
    """
    letters: list[DeadLetter] = []
    position = offsets.start
    size_bytes = 0
    while position < offsets.stop and not letters:
        batches = yield from fetch_batches(topology, partition, position, FETCH_BYTES, READ_COMMITTED)
        if not batches:
            break
        for batch in batches:
            for row in batch.rows(codecs, offsets.start, offsets.stop):
                letters.append(dead_letter(partition, row))
                size_bytes += record_bytes(letters[-1])
            position = min(max(position, batch.header.last_offset) + 1, offsets.stop)
            # Compressed batches can hold far more than was fetched.
            if size_bytes >= FETCH_BYTES or position == offsets.stop:
                break
    return letters, position


def visit_letters(
    topology: Topology,
    partition: TopicPartition,
    offsets: range,
    codecs: Codecs,
    visit: Callable[[DeadLetter], None],
) -> Steps[None]:
    """Call `visit` with each letter in a range of offsets."""
    while True:
        letters, position = yield from read_letters(topology, partition, offsets, codecs)
        if not letters:
            return
        for letter in letters:
            visit(letter)
        offsets = range(position, offsets.stop)


def count_waiting(
    topology: Topology,
    logs: Mapping[TopicPartition, range],
    progress: Mapping[TopicPartition, RedriveProgress],
    codecs: Codecs,
) -> Steps[tuple[int, bool]]:
    """Return the number of letters that were not redriven, and whether it is exact instead of an upper bound."""
    count = uncounted = size_bytes = 0
    for partition, log in logs.items():
        redriven = progress.get(partition, RedriveProgress())
        position = redriven.rest(log).start
        while position < log.stop and size_bytes < COUNTED_BYTES_MAX:
            batches = yield from fetch_batches(topology, partition, position, FETCH_BYTES, READ_COMMITTED)
            for batch in batches:
                header = batch.header
                size_bytes += header.size_bytes
                offsets = range(max(position, header.base_offset), min(header.last_offset + 1, log.stop))
                has_gaps = header.count <= header.last_offset_delta
                if has_gaps:
                    rows = batch.rows(codecs, offsets.start, offsets.stop)
                    count += sum(not redriven.has_passed(offset) for *_, offset in rows)
                elif not batch.is_hidden:
                    count += redriven.waiting(offsets)
            position = max(position, batches[-1].header.last_offset) + 1 if batches else log.stop
        uncounted += redriven.waiting(range(position, log.stop))
    return count + uncounted, not uncounted
