"""When a batch counts as written and as durable, if the disk answers late, out of order, or with an error."""

from errno import EIO, ENOSPC

import pytest

from rafka.core.effects import Read, SyncDir, Truncate
from rafka.core.log import roll, writer
from rafka.core.log.journal.journal import PAUSE_NS
from rafka.core.log.read.trust import TRUST_NS
from rafka.core.record.batch import split
from rafka.core.record.builder import build_batch
from rafka.core.script import run
from rafka.core.types import Now
from tests.core.log.journalled_log import (
    FRAME_SYNC,
    LARGE,
    SEGMENT_SYNC,
    SEGMENT_WRITE,
    JournalledLog,
    of_kind,
)


def test_a_write_counts_only_after_the_writes_before_it():
    world = JournalledLog()
    for _ in range(2):
        world.write(delaying=SEGMENT_WRITE)
    first, second = world.pending
    world.complete(second)
    assert world.log.written_offset == 2
    world.complete(first)
    assert world.log.written_offset == 4


def test_a_journalled_batch_is_not_durable_before_an_earlier_direct_write():
    world = JournalledLog()
    world.write(LARGE, delaying=SEGMENT_SYNC)
    world.write(b"journalled", delaying=SEGMENT_SYNC)
    assert world.journal_has(b"journalled")
    assert not world.journal_has(LARGE)
    assert (world.log.durable_offset, world.moves) == (2, 0)
    world.run()
    assert world.log.durable_offset == 4


def test_a_checkpoint_does_not_make_a_running_sync_count_for_later_writes():
    world = JournalledLog()
    for _ in range(2):
        world.write(LARGE, delaying=SEGMENT_SYNC)
    world.log.leave_journal()
    world.run(delaying=SEGMENT_SYNC)
    world.complete(world.pending[0])
    assert world.log.durable_offset == 3


def test_a_checkpoint_waits_for_the_rollback_of_a_failed_write():
    world = JournalledLog()
    world.fail_write(ENOSPC)
    world.log.leave_journal()
    world.run(delaying=(Truncate, ".log"))
    assert not of_kind(world.issued, SEGMENT_SYNC)
    world.run()
    assert world.log.leave_journal()


@pytest.mark.parametrize("is_rolled", [False, True], ids=["queued batch", "new segment"])
def test_a_sync_that_does_not_reach_the_end_of_the_log_takes_no_recovery_point(is_rolled):
    world = JournalledLog()
    log = world.log
    if is_rolled:
        roll.roll_now(log)
    else:
        world.append()
    points = log.points.unsynced
    log.points.due_at = 0
    writer.sync_segment(log, world.now)
    assert (log.head.syncing_offset, log.points.unsynced) == (2, points)


@pytest.mark.parametrize("writes_behind", [False, True])
def test_only_the_leader_counts_a_batch_as_traffic(writes_behind):
    world = JournalledLog(writes_behind=writes_behind)
    copied = build_batch([b"v"], timestamp=world.now.wall, base_offset=2, leader_epoch=0)
    world.log.append_as_follower(split(memoryview(copied)), world.now)
    world.run()
    assert (world.log.durable_offset, world.log.traffic.batch_records.total) == (3, 2)


def test_the_name_of_a_new_segment_is_synced_once_for_all_its_writes():
    world = JournalledLog(segment_bytes=1000)
    world.write(bytes(800), delaying=(SyncDir, "t-0"))
    name_syncs = list(world.pending)
    world.write(delaying=(SyncDir, "t-0"))
    assert (world.pending, world.log.durable_offset) == (name_syncs, 2)
    world.run()
    assert (world.log.segment_count, world.log.durable_offset) == (2, 4)


def test_an_offline_log_does_not_write_its_queued_batches():
    world = JournalledLog()
    world.append()
    world.log.go_offline()
    world.run()
    assert world.issued == []


@pytest.mark.parametrize(("delayed", "written_offset"), [(SEGMENT_WRITE, 2), (FRAME_SYNC, 3)])
def test_a_late_success_moves_no_offset_of_an_offline_log(delayed, written_offset):
    world = JournalledLog()
    world.write(delaying=delayed)
    world.log.go_offline()
    world.run()
    assert (world.log.written_offset, world.log.durable_offset) == (written_offset, 2)


def test_the_first_batch_after_a_full_disk_is_not_written_behind():
    world = JournalledLog()
    world.fail_write(ENOSPC)
    world.run()
    world.wait(PAUSE_NS)
    world.journal.queue.writes_behind = True
    world.write()
    assert (world.log.head.buffer, world.log.failed) == (None, None)
    world.write()
    assert world.log.head.buffer is not None


def test_a_log_with_flush_os_does_not_use_the_journal():
    world = JournalledLog(flush_fsync=False, writes_behind=True)
    world.write()
    assert world.issued == of_kind(world.issued, SEGMENT_WRITE)
    assert world.log.durable_offset == 3


def test_without_an_open_journal_the_sync_is_issued_with_the_write():
    world = JournalledLog(file_bytes=0)
    world.append()
    world.turn()
    assert of_kind(world.pending, SEGMENT_SYNC)


@pytest.mark.parametrize("writes_behind", [False, True])
@pytest.mark.parametrize("is_followed", [False, True])
def test_a_batch_is_reported_before_its_sync_only_for_followers(is_followed, writes_behind):
    world = JournalledLog(writes_behind=writes_behind)
    world.log.is_followed = is_followed
    world.write(delaying=FRAME_SYNC)
    assert (world.moves, world.log.durable_offset) == (int(is_followed), 2)


@pytest.mark.parametrize(("pause_ns", "is_buffered"), [(0, False), (1, True)])
def test_only_the_batches_of_one_turn_add_up_to_a_large_write(pause_ns, is_buffered):
    world = JournalledLog(writes_behind=True)
    for _ in range(3):
        world.append(bytes(len(LARGE) // 3))
        world.now = Now(world.now.mono + pause_ns, world.now.wall)
    world.run()
    assert (world.log.head.buffer is not None, world.log.durable_offset) == (is_buffered, 5)


@pytest.mark.parametrize("writes_behind", [False, True])
def test_after_a_long_pause_only_the_new_batch_is_served_without_a_check(writes_behind):
    world = JournalledLog(writes_behind=writes_behind)
    world.now = Now(world.now.mono + 2 * TRUST_NS, world.now.wall)
    world.write()
    world.log.review_trust(world.now)
    assert world.log.find(1) is None
    assert world.log.find(2) is not None


@pytest.mark.parametrize(("size_bytes", "is_kept"), [(10, True), (writer.KEPT_BYTES_MAX, False)])
def test_a_small_write_stays_in_memory_for_a_reader_that_has_reached_the_end(size_bytes, is_kept):
    world = JournalledLog()
    log = world.log
    assert log.recall(log.generation, [log.newest_slice(1, 2, world.now)]) is None
    world.write(bytes(size_bytes))
    piece = log.newest_slice(2, 3, world.now)
    stored = world.disk.inode(piece.file).data[piece.position :]
    assert log.recall(log.generation, [piece]) == (stored if is_kept else None)


def test_a_failed_read_of_a_partly_buffered_range_reaches_its_reader():
    world = JournalledLog(writes_behind=True)
    world.write()

    def read():
        return (yield Read(world.log.active.file, 0, 1000))

    reading = run(read(), world.out, None)
    world.turn()
    world.complete(*world.pending, EIO)
    assert reading.result.errno == EIO


def test_a_buffer_takes_no_batch_of_another_segment():
    world = JournalledLog(writes_behind=True)
    world.write()
    log, behind = world.log, world.journal.queue.behind
    assert behind.can_take(log.head.buffer, log.active, 1)
    roll.roll_now(log)
    assert not behind.can_take(log.head.buffer, log.segments[-1], 1)
