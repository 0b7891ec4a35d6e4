"""Infers from a sample of keys how a topic's producer chooses partitions.

A cluster does not record that a topic has gained partitions. But all records of the last partition were written since,
so they show the producer's partitioner. A row that this partitioner would put elsewhere is *misplaced*: the later
records of its key go to another partition.
"""

from collections.abc import Callable
from typing import Final, NamedTuple, TypeAlias
from zlib import crc32

from rafka.client.network.topology import Topology
from rafka.client.offsets import EARLIEST, TopicPartition
from rafka.client.partitioner import partition_of
from rafka.client.reports.records import fetch_batches, offsets_at
from rafka.client.script import Steps
from rafka.net.compression import Compression

Partitioner: TypeAlias = Callable[[bytes, int], int]
PARTITIONERS: Final[tuple[Partitioner, ...]] = (partition_of, lambda key, count: crc32(key) % count)
"""The default partitioners of the Java client and of librdkafka."""
SAMPLE_BYTES: Final = 64 << 10
SAMPLE_RECORDS: Final = 1000
"""How many of a partition's oldest records are examined. Adding partitions moves at least half of the keys."""
COINCIDENCE_ODDS: Final = 10_000
"""A guess is certain if another partitioner would fit the same keys in fewer than one of this many topics."""


class PartitionerGuess(NamedTuple):
    """The default partitioners that fit the keys of a topic's last partition."""

    candidates: list[Partitioner]
    is_certain: bool
    """Whether the partition has enough keys to rule out a partitioner of the user's own."""


def guess_partitioner(topology: Topology, topic: str, count: int) -> Steps[PartitionerGuess]:
    """Sample the last of a topic's `count` partitions."""
    keys = yield from _oldest_keys(topology, TopicPartition(topic, count - 1))
    candidates = [
        partitioner
        for partitioner in PARTITIONERS
        if all(partitioner(key, count) == count - 1 for key in keys)
    ]
    return PartitionerGuess(candidates, bool(candidates) and count ** len(keys) >= COINCIDENCE_ODDS)


def begins_with_misplaced_row(topology: Topology, topic: str, count: int) -> Steps[bool]:
    """Whether it is certain that one of the first partition's oldest rows is misplaced."""
    guess = yield from guess_partitioner(topology, topic, count)
    if not guess.is_certain:
        return False
    keys = yield from _oldest_keys(topology, TopicPartition(topic, 0))
    return all(any(partitioner(key, count) != 0 for key in keys) for partitioner in guess.candidates)


def _oldest_keys(topology: Topology, partition: TopicPartition) -> Steps[set[bytes]]:
    start = (yield from offsets_at(topology, [partition], EARLIEST))[partition]
    codecs = Compression()
    keys: list[bytes] = []
    for batch in (yield from fetch_batches(topology, partition, start, SAMPLE_BYTES)):
        rows = batch.rows(codecs, start, batch.header.last_offset + 1)
        keys += [key for key, value, *_ in rows if key is not None and value is not None]
    return set(keys[:SAMPLE_RECORDS])
