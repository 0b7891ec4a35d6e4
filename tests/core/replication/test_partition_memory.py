"""A node may have 100,000 partitions, so the memory of an idle one is bounded."""

import gc
import tracemalloc

import pytest

from rafka.core.config import LogConfig
from rafka.core.log.segment import Segment
from rafka.core.machine import Outbox
from rafka.core.node.partitions import Partitions
from rafka.core.types import Uuid

BYTES_MAX = 4000
"""For a partition with its log and one segment. An empty list takes 56, an empty deque 760."""


@pytest.mark.pure
@pytest.mark.parametrize("count", [500, 5000])
def test_an_idle_partition_takes_bounded_memory(count):
    partitions, config, topic_id = Partitions(Outbox()), LogConfig(), Uuid(b"t" * 16)

    def add(index):
        partition = partitions.create("orders", topic_id, index, config)
        partition.log.segments.append(Segment(partition.log.directory, 0))
        partitions.open(partition)

    add(count)  # a class compiles its constructor at the first use
    tracemalloc.start()
    try:
        for index in range(count):
            add(index)
        gc.collect()
        size_bytes, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert 1000 < size_bytes / count < BYTES_MAX
