"""A log keeps its promises when it continues from what a full disk, a failed sync or a crash has left."""

import errno

from rafka.core.effects import Sync, Write
from tests.core.log.keyed import DIRECTORY, Keyed, small


def log_with_one_record(**config):
    world = Keyed(small(cleanup_compact=False, **config))
    world.append((b"k", b"first"))
    world.settle()
    return world


def test_a_sync_that_overtakes_a_failed_write_does_not_cover_the_next_record_at_that_offset():
    world = log_with_one_record()
    world.append((b"k", b"refused"))
    world.collect()
    assert [type(effect) for effect in world.effects] == [Write, Sync]
    world.effects.reverse()
    world.disk.fail("write", errno.ENOSPC)
    world.settle()
    world.elapse(2_000)

    assert world.append((b"k", b"second")) == 1
    world.settle()
    assert world.log.durable_offset == 2
    assert b"second" in world.disk.durable(world.log.segments[-1].file)


def test_a_batch_that_a_failed_sync_left_in_the_page_cache_is_on_disk_after_recovery():
    world = log_with_one_record()
    world.disk.fail("sync", errno.EIO)
    world.append((b"k", b"cached"))
    world.settle()
    segment_file = world.log.segments[-1].file
    assert b"cached" not in world.disk.durable(segment_file)

    world.crash()  # only the process dies, so the page cache survives
    assert world.log.durable_offset == 2
    assert b"cached" in world.disk.durable(segment_file)


def test_retention_keeps_the_empty_segment_that_a_crash_has_left():
    world = Keyed(small(cleanup_compact=False, retention_bytes=0))
    world.disk.hold({DIRECTORY: None, f"{DIRECTORY}/00000000000000000000.log": b""})
    world.crash()
    (empty_segment,) = world.log.segments

    assert world.script(world.log.retain(0, world.now)) == 0
    world.append((b"k", b"first"))
    world.settle()
    assert world.log.segments == [empty_segment]
    world.crash(1)
    assert world.read() == [(0, b"k", b"first")]


def test_a_log_whose_segments_are_all_deleted_opens_at_its_start_offset():
    world = log_with_one_record(retention_bytes=0, file_delete_delay_ms=0)
    world.script(world.log.retain(1, world.now))
    world.elapse(1)
    assert not [name for name in world.files() if name.endswith(".log")]

    world.crash()
    assert (world.log.log_start_offset, world.log.log_end_offset) == (1, 1)
    world.append((b"k", b"second"))
    world.settle()
    assert world.read() == [(1, b"k", b"second")]
