"""A batch that is located in memory is the one that a search on disk finds."""

from unittest.mock import patch

import pytest
from hypothesis import given
from hypothesis import strategies as st

from rafka.core.config import LogConfig
from rafka.core.log import segment
from rafka.core.log.formats.index import INDEX
from rafka.core.log.read.tail import TAIL_BATCHES
from rafka.core.record.batch import place, split
from rafka.core.record.builder import Record, build_batch
from tests.core.log.keyed import WALL, Keyed


def append(world, sizes, gap=0):
    """Append batches of two records, as a follower, which may leave a gap before each."""
    for size in sizes:
        view = memoryview(bytearray(build_batch([Record(None, bytes(size // 2))] * 2, timestamp=WALL)))
        place(view, world.log.log_end_offset + gap, 0)
        world.log.append_as_follower(split(view), world.now)
    world.log.flush(world.now)
    world.settle()


def read_in_order(world, step=1):
    """Compare both ways at every offset, and return the number of offsets that need the disk."""
    log, misses = world.log, 0
    for offset in range(0, log.log_end_offset, step):
        found, expected = log.find(offset), world.script(log.lookup(offset))
        assert found is None or found == expected, offset
        misses += found is None
    return misses


def config(interval):
    return LogConfig(segment_bytes=8000, index_interval_bytes=interval)


ACTIONS = st.sampled_from(["", "", "gap", "truncate", "restart", "lose indexes", 0, 200, 700])
SIZES = st.lists(st.sampled_from([600, 400, 400, 400, 2]), min_size=4, max_size=12)


@pytest.mark.pure
@given(st.lists(st.tuples(ACTIONS, SIZES), min_size=1, max_size=6), st.sampled_from([0, 2000]))
def test_the_index_locates_a_batch_exactly_or_not_at_all(steps, bytes_min):
    world = Keyed(config(200))
    for action, sizes in steps:
        if action == "truncate":
            world.script(world.log.truncate_to(max(0, world.log.log_end_offset - 6)))
        elif action == "restart":
            world.crash()
        elif action == "lose indexes":
            for one in world.log.segments[:-1]:
                one.forget_saved()
                if file := world.disk.files.get(world.log.file(one.base_offset, INDEX)):
                    file.data[:] = bytes(len(file.data))
        elif isinstance(action, int):
            world.log.config = config(action)
        with patch.object(segment, "DENSE_BYTES_MIN", bytes_min):
            append(world, sizes, gap=action == "gap")
    world.log.tail.truncate(0)
    read_in_order(world)


def test_a_reader_of_large_batches_needs_the_disk_only_around_a_small_one():
    world = Keyed(LogConfig())
    append(world, [5000] * 500 + [10] + [5000] * 2 * TAIL_BATCHES)
    assert world.log.tail.offsets[0] > 2000
    assert read_in_order(world, 2) == 5  # the first two batches; the small one and the next two
