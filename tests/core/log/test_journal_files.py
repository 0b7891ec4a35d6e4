"""When the journal's files are opened, reused, purged and removed."""

from errno import EIO, ENOSPC

import pytest

from rafka.core.effects import Rename
from rafka.core.log.journal.journal import AGE_NS, PAUSE_NS, RETRY_NS
from tests.core.log.journalled_log import FRAME_SYNC, LARGE, SEGMENT_SYNC, JournalledLog, of_kind

FILE_BYTES = 1000
SECRET = b"an erased value"
FILLING = bytes(FILE_BYTES) + SECRET
"""A value that fills a file of the journal."""
REUSE = (Rename, "journal/")


@pytest.fixture
def world():
    return JournalledLog(file_bytes=FILE_BYTES)


@pytest.mark.parametrize("value", [SECRET, FILLING], ids=["open file", "reused spare"])
def test_a_purge_removes_the_records_from_the_journal(world, value):
    world.write(value)
    assert world.journal_has(SECRET)
    world.journal.purge()
    assert world.journal.is_purging
    world.run()
    assert not world.journal.is_purging
    assert not world.journal_has(SECRET)
    assert world.journal.queue.is_open


def test_a_purge_covers_the_entries_that_wait_for_their_frame():
    world = JournalledLog(file_bytes=FILE_BYTES, writes_behind=True)
    world.wait(AGE_NS)  # leaves only empty files
    world.append(FILLING)
    world.journal.purge()
    assert world.journal.is_purging
    world.run()
    assert world.log.durable_offset == 3
    assert not world.journal.is_purging
    assert not world.journal_has(SECRET)


@pytest.mark.parametrize(("delayed", "reuses"), [(SEGMENT_SYNC, 0), (REUSE, 1)])
def test_a_purge_covers_a_file_whose_checkpoint_is_in_progress(world, delayed, reuses):
    world.write(FILLING, delaying=delayed)
    world.journal.purge()
    world.run()
    assert len(of_kind(world.issued, REUSE)) == reuses
    assert not world.journal_has(SECRET)


def test_records_do_not_stay_in_a_reused_file_of_an_idle_node(world):
    world.write(FILLING)
    assert of_kind(world.issued, REUSE)
    for _ in range(2):
        world.wait(AGE_NS)
    assert not world.journal_has(SECRET)
    world.wait(AGE_NS)
    assert world.out.alarms.next() is None, "an empty journal needs no checkpoints"


def test_a_full_file_is_not_reused_after_a_failure(world):
    world.write(FILLING, delaying=REUSE)
    world.complete(*world.pending, EIO)
    world.run()
    world.wait(max(RETRY_NS, PAUSE_NS))
    assert len(of_kind(world.issued, REUSE)) == 1
    assert not world.journal_has(SECRET)


def test_a_full_file_is_not_reused_during_a_shutdown(world):
    world.write(FILLING, delaying=SEGMENT_SYNC)
    world.journal.close()
    world.run()
    assert not of_kind(world.issued, REUSE)
    assert "journal" not in world.disk.files


def test_a_file_stays_while_its_last_frame_is_being_synced(world):
    world.write(delaying=FRAME_SYNC)
    (sync,) = world.pending
    world.log.leave_journal()
    world.run(delaying=FRAME_SYNC)
    assert sync.file in world.disk.files
    world.run()
    assert sync.file not in world.disk.files


def test_no_frame_follows_a_failed_one(world):
    world.write(delaying=FRAME_SYNC)
    world.write(b"queued", delaying=FRAME_SYNC)
    world.complete(*world.pending, EIO)
    world.run()
    assert len(of_kind(world.issued, FRAME_SYNC)) == 1
    assert b"queued" in world.disk.durable(world.log.active.file)
    assert world.log.durable_offset == 4


def test_the_journal_gives_up_its_files_for_a_while_when_a_log_finds_the_disk_full(world):
    world.fail_write(ENOSPC)
    world.run()
    world.wait(PAUSE_NS - 1)
    assert world.journal.files == []
    world.wait(1)
    assert world.journal.queue.is_open


def test_a_journal_of_size_0_does_not_begin():
    assert "journal" not in JournalledLog(file_bytes=0).disk.files


def test_a_closed_journal_does_not_begin_again(world):
    world.journal.close()
    world.run()
    world.journal.begin()
    assert not world.journal.is_active


def test_the_writes_of_a_compacted_log_cause_no_checkpoint_without_a_roll():
    world = JournalledLog(records=1, cleanup_compact=True)
    files = world.journal.files
    world.append()
    world.turn()
    world.write(LARGE)
    assert world.journal.files == files
