"""Writes and syncs of appended batches, and the decision when they are durable and may be acknowledged.

`flush` turns the batches of one turn of the event loop into one Write, and one Sync unless another is in flight:
batches that arrive meanwhile join the next (group commit). Operations on different files have no order, so there
are three barriers:

- The directory is created, gets its `partition.metadata` and has its name synced before the first segment.
- A segment is first written only after all earlier segments are synced.
- No batch is durable before the name of its segment is.

A node may have a *journal*, one write-ahead file for all its logs (`journal/journal.py`). A small Write then needs
no Sync of its own: once it has succeeded, the journal syncs a copy. Any other write is called *direct*: it is
synced in its segment, and no later write is durable before that.

While the node is busy and the disk has plenty of room, a small batch is *written behind*: it counts as written at its
append, goes into the journal's next frame, and reaches its segment later (`write_behind.py`).
"""

from functools import partial

from rafka.core.effects import Sync, SyncDir, Write
from rafka.core.events import DiskEvent, Failed, Synced, Written
from rafka.core.log import disk_errors
from rafka.core.log.directory import make
from rafka.core.log.head import KeptWrite, PendingWrite
from rafka.core.log.journal.queue import BATCH_OVERHEAD_BYTES, WRITE_BYTES_MAX, FrameEntry, JournalQueue
from rafka.core.log.read.trust import review_trust
from rafka.core.log.recovery import recovery_point
from rafka.core.log.segment import Segment
from rafka.core.log.state import LogState
from rafka.core.log.upkeep import DirectoryStage
from rafka.core.script import run_inline
from rafka.core.types import NO_ANSWER, Now, Token
from rafka.speedups import hot

KEPT_BYTES_MAX = 8 << 10
"""The largest write of which a copy stays in memory for a waiting reader."""


@hot
def flush(log: LogState, now: Now) -> None:
    """Issue the Write and, under flush=fsync, the Sync for the appended batches; once a turn."""
    if not log.is_offline and not log.head.rollback_token:
        if now.mono >= log.trust_review_at:  # saves a call for each write
            review_trust(log, now)
        _write(log, now)
        _sync(log, now)


@hot
def may_write_behind(log: LogState, segment: Segment, size_bytes: int, now: Now) -> bool:
    """Return whether the batch that is about to be added to a segment is to be written behind."""
    head = log.head
    journal = log.journal
    if journal is None or not journal.is_busy(now):
        return False
    if head.written_offset < head.log_end_offset or log.failed is not None:
        return False
    # After a direct write the next is likely to be large too, which shows only at the end of the turn.
    if head.direct_offset == head.written_offset > 0:
        return False
    entry = _entry_of_turn(log, now)
    entry_bytes = size_bytes if entry is None else size_bytes + entry.size_bytes
    if _is_direct(log, segment.size_bytes, entry_bytes):
        return False
    return journal.behind.can_take(head.buffer, segment, size_bytes)


@hot
def write_behind(log: LogState, segment: Segment, position: int, batch: bytes, now: Now) -> None:
    """Count the batch that has just been appended as written, and hand it to the write buffer and the journal."""
    head = log.head
    journal, entry = log.journal, _entry_of_turn(log, now)
    assert journal is not None
    if now.mono >= log.trust_review_at:  # saves a call for each write
        review_trust(log, now)
    size_bytes = len(batch)
    segment.chain_later(batch)
    if head.buffer is None:
        head.buffer = journal.behind.begin(log, segment, position, now)
    journal.behind.add(head.buffer, position, batch, now)
    if entry is not None:
        entry.batches.append(batch)
        entry.size_bytes += size_bytes
        entry.end_offset = head.log_end_offset
        _charge(log, entry, size_bytes)
    else:
        _add_entry(
            log,
            journal,
            FrameEntry(log, segment, position, [batch], size_bytes, head.log_end_offset, now.mono),
        )
    head.mark_written(head.log_end_offset, position + size_bytes)
    if log.is_followed:
        log.out.moved.append(log)


@hot
def _add_entry(log: LogState, journal: JournalQueue[LogState], entry: FrameEntry[LogState]) -> None:
    """Queue an entry for the journal's next frame."""
    log.head.journal_entry = entry
    journal.entries.append(entry)
    _charge(log, entry, entry.size_bytes)
    if log.head.journal_file_number != journal.file_number:  # otherwise the open file holds the log already
        journal.held.setdefault(log.directory, entry.segment.base_offset)


@hot
def _charge(log: LogState, entry: FrameEntry[LogState], size_bytes: int) -> None:
    """Count the memory of a batch that a journal entry has got."""
    entry.memory_bytes += size_bytes + BATCH_OVERHEAD_BYTES
    log.out.scheduler.batch_bytes += size_bytes + BATCH_OVERHEAD_BYTES


@hot
def _entry_of_turn(log: LogState, now: Now) -> FrameEntry[LogState] | None:
    """Return the journal's entry with the log's last written batches, if they were written behind in this turn."""
    entry = log.head.journal_entry
    if entry is None or entry.appended_at != now.mono or entry.end_offset != log.head.written_offset:
        return None
    return entry


@hot
def completed(log: LogState, event: DiskEvent, now: Now) -> None:
    """Handle the completion of an effect. `out.moved` reports a new durable offset or a failure."""
    head = log.head
    if isinstance(event, Failed):
        disk_errors.on_failed(log, event, now)
    elif log.is_offline:
        return
    elif event.token == head.rollback_token:
        disk_errors.continue_rollback(log, event)
    elif isinstance(event, Written):
        _on_written(log, event.token)
    elif isinstance(event, Synced):
        head.complete_sync()
    elif event.token == head.name_token:
        head.name_token = NO_ANSWER
        head.unnamed = None
    _advance_durable_offset(log)
    if log.points.unsynced:
        recovery_point.save_synced(log, head.segment_synced_offset(), now)
    flush(log, now)


@hot
def on_journalled(log: LogState, end_offset: int) -> None:
    """Handle the journal's sync of the write that ends at `end_offset`."""
    log.head.mark_framed(end_offset)
    _advance_durable_offset(log)


@hot
def _write(log: LogState, now: Now) -> None:
    head = log.head
    queue, journal = head.queue, log.journal
    while queue and (queue[0].position > 0 or _may_begin_segment(log, queue[0], now)):
        write = queue.pop(0)
        if not log.is_copying:
            log.traffic.appended(write.buffers, write.size_bytes, write.end_offset)
        if journal is None or not journal.is_open or _is_direct(log, write.position, write.size_bytes):
            head.mark_direct(write.end_offset)
        else:
            write.is_journalled = True
        write.token = log.out.token(log)
        head.in_flight.append(write)
        log.out.effects.append(Write(write.segment.file, write.position, write.buffers, write.token))
    if queue:
        _copy_waiting_batches(queue)


def _copy_waiting_batches(queue: list[PendingWrite]) -> None:
    """Replace the views that wait at a barrier with copies: a small view would keep a whole receive buffer alive."""
    for write in reversed(queue):
        for index in reversed(range(len(write.buffers))):
            if isinstance(write.buffers[index], bytes):
                return  # an earlier turn has copied the rest
            write.buffers[index] = bytes(write.buffers[index])


@hot
def _is_direct(log: LogState, position: int, size_bytes: int) -> bool:
    """Return whether a write must bypass the journal, even if that is open."""
    # A replay of the journal creates no files, so it cannot have the first write of a segment.
    return not position or size_bytes > WRITE_BYTES_MAX or not log.config.flush_fsync


def _may_begin_segment(log: LogState, write: PendingWrite, now: Now) -> bool:
    """Return whether the barriers allow a segment's first write. If the directory is missing, start to create it."""
    head = log.head
    if not log.has_directory:
        # The journal may still have entries of a deleted log with this name, which a replay would put into this one.
        if log.journal is not None and not log.leave_journal():
            log.journal.blocked[log] = None
        elif log.directory_stage is DirectoryStage.ABSENT:
            log.directory_stage = DirectoryStage.BEING_CREATED
            run_inline(make(log.directory, log.identity[0]), log.out, partial(_on_directory, log), now)
        return False
    if head.unnamed is not None or head.segment_synced_offset() < write.segment.base_offset:
        return False
    if log.config.cleanup_compact:
        log.leave_journal()  # so that the cleaner may have the rolled segment
    head.unnamed = write.segment
    return True


@hot
def _sync(log: LogState, now: Now) -> None:
    """Sync the segment if a direct write or a roll waits for that; under flush=os only for a roll."""
    head = log.head
    # Writes that are still queued here wait at a barrier, usually for the Sync of the previous segment.
    if head.sync_token or not (log.config.flush_fsync or head.queue):
        return
    if log.journal is None or head.queue or _awaits_own_sync(log):
        sync_segment(log, now)


@hot
def _awaits_own_sync(log: LogState) -> bool:
    """Whether a direct write waits for a Sync of the segment, or the segment has grown enough for a recovery point."""
    if log.head.direct_offset > log.head.syncing_offset:
        return True
    active = log.active
    if active is None or active.size_bytes - active.saved_position < recovery_point.SAVE_BYTES:
        return False
    return not (log.points.is_saving or log.points.unsynced) and recovery_point.has_grown_enough(log, active)


def sync_segment(log: LogState, now: Now) -> None:
    """Issue a Sync that covers all issued Writes, unless one is in flight."""
    head = log.head
    if head.sync_token or head.rollback_token:
        return
    newest = head.in_flight[-1] if head.in_flight else None
    end_offset = newest.end_offset if newest is not None else head.written_offset
    if end_offset > head.syncing_offset:
        head.begin_sync(end_offset, log.out.token(log))
        segment = log.segment_before(end_offset)
        log.out.effects.append(Sync(segment.file, head.sync_token))
        if not head.queue and segment is log.segments[-1] and recovery_point.is_due(log, segment, now):
            assert end_offset == head.log_end_offset, "the Sync covers all appended batches"
            log.points.unsynced += (recovery_point.take(log, segment, end_offset, is_end=False),)


@hot
def _on_written(log: LogState, token: Token) -> None:
    """Handle a completed Write. Writes may complete in any order, but `written_offset` advances only in theirs."""
    head = log.head
    for write in head.in_flight:
        if write.token == token:
            write.token = NO_ANSWER
    while head.in_flight and not head.in_flight[0].token:
        _mark_written(log, head.in_flight.pop(0))


@hot
def _mark_written(log: LogState, write: PendingWrite) -> None:
    """Advance the written offset over a write, and hand the write to the journal if that is to sync it."""
    head = log.head
    head.mark_written(write.end_offset, write.position + write.size_bytes)
    head.written_chain = write.chain
    log.failed = head.kept_write = None
    log.producers.mark_written(write.end_offset)
    log.out.scheduler.batch_bytes -= write.memory_bytes
    if write.is_journalled and log.journal is not None:
        write.buffers = [b"".join(write.buffers)]
        _add_entry(
            log,
            log.journal,
            FrameEntry(log, write.segment, write.position, write.buffers, write.size_bytes, write.end_offset),
        )
    if head.is_awaited:
        head.is_awaited = False
        if write.size_bytes <= KEPT_BYTES_MAX:
            data = b"".join(write.buffers)
            head.kept_write = KeptWrite(log.generation, write.segment.file, write.position, data)
    if write.segment is head.unnamed and not head.name_token:
        head.name_token = log.out.token(log)
        log.out.effects.append(SyncDir(log.directory, head.name_token))
    if log.is_followed:
        log.out.moved.append(log)


def _on_directory(log: LogState, failed: Failed | None, now: Now) -> None:
    if failed is None:
        log.mark_directory_created()
    else:
        log.directory_stage = DirectoryStage.ABSENT
        disk_errors.fail(log, failed, now, may_retry=True)
    flush(log, now)


@hot
def _advance_durable_offset(log: LogState) -> None:
    if log.head.advance_durable_offset(needs_sync=log.config.flush_fsync, is_offline=log.is_offline):
        log.out.moved.append(log)
