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

While the node is busy and the disk has plenty of room, such a small Write is a *write-behind*: it counts as written at
once, and goes into the journal in the same turn (`flush_all`). The driver collects these writes, and a failure
shows at the segment's next Sync.
"""

from collections.abc import Iterable
from functools import partial

from rafka.core.effects import Read, Sync, SyncDir, Write, WriteAll
from rafka.core.events import DiskEvent, Failed, Synced, Written
from rafka.core.log import disk_errors
from rafka.core.log.directory import make
from rafka.core.log.journal.queue import WRITE_BYTES_MAX, JournalQueue
from rafka.core.log.read.trust import review_trust
from rafka.core.log.recovery import recovery_point
from rafka.core.log.state import KeptWrite, LogState, PendingWrite
from rafka.core.machine import Outbox
from rafka.core.script import run_inline
from rafka.core.types import NO_ANSWER, Now, Token
from rafka.speedups import hot

KEPT_BYTES_MAX = 8 << 10
"""The largest write of which a copy stays in memory for a waiting reader."""


@hot
def flush(log: LogState, now: Now) -> None:
    """Issue the Write and, under flush=fsync, the Sync for the appended batches; once a turn."""
    if not log.is_offline and not log.rollback_token:
        if now.mono >= log.trust_review_at:  # saves a call for each write
            review_trust(log, now)
        _write(log, now)
        _sync(log, now)


@hot
def flush_all(
    logs: Iterable[LogState], journal: JournalQueue[LogState, PendingWrite] | None, out: Outbox, now: Now
) -> None:
    """Flush the logs that were appended to in this turn, with write-behinds where the journal allows them."""
    if journal is not None and journal.is_busy(now):
        logs = _write_behind(logs, out, now)
    for log in logs:
        flush(log, now)


@hot
def _write_behind(logs: Iterable[LogState], out: Outbox, now: Now) -> list[LogState]:
    """Issue the writes that may be write-behinds. Return the logs that still need a Write or a Sync."""
    writes: list[Write] = []
    unfinished: list[LogState] = []
    for log in logs:
        queue = log.queue
        if (
            len(queue) != 1
            or log.in_flight
            or log.is_offline
            or log.rollback_token
            or _is_direct(log, queue[0])
        ):
            unfinished.append(log)
            continue
        if now.mono >= log.trust_review_at:
            review_trust(log, now)
        write = queue.pop()
        if not log.is_copying:
            log.traffic.appended(write.buffers, write.size_bytes, write.end_offset)
        writes.append(Write(write.segment.file, write.position, write.buffers, NO_ANSWER, True))
        write.is_journalled = True
        _mark_written(log, write)
        if _awaits_own_sync(log):
            unfinished.append(log)
    if writes:
        out.effects.append(WriteAll(writes))
    return unfinished


@hot
def completed(log: LogState, event: DiskEvent, now: Now) -> None:
    """Handle the completion of an effect. `out.moved` reports a new durable offset or a failure."""
    if isinstance(event, Failed):
        disk_errors.on_failed(log, event, now)
    elif log.is_offline:
        return
    elif event.token == log.rollback_token:
        disk_errors.continue_rollback(log, event)
    elif isinstance(event, Written):
        _on_written(log, event.token)
    elif isinstance(event, Synced):
        log.synced_offset = log.syncing_offset
        log.sync_token = NO_ANSWER
    elif event.token == log.name_token:
        log.name_token = NO_ANSWER
        log.unnamed = None
    _advance_durable_offset(log)
    if log.points.unsynced:
        recovery_point.save_synced(log, log.segment_synced_offset(), now)
    flush(log, now)


@hot
def on_journalled(log: LogState, end_offset: int) -> None:
    """Handle the journal's sync of the write that ends at `end_offset`."""
    log.framed_offset = end_offset
    _advance_durable_offset(log)


@hot
def _write(log: LogState, now: Now) -> None:
    queue, journal = log.queue, log.journal
    while queue and (queue[0].position > 0 or _may_begin_segment(log, queue[0], now)):
        write = queue.pop(0)
        if not log.is_copying:
            log.traffic.appended(write.buffers, write.size_bytes, write.end_offset)
        if journal is None or not journal.is_open or _is_direct(log, write):
            log.direct_offset = write.end_offset
        else:
            write.is_journalled = True
        write.token = log.out.token(log)
        log.in_flight.append(write)
        log.out.effects.append(Write(write.segment.file, write.position, write.buffers, write.token))


@hot
def _is_direct(log: LogState, write: PendingWrite) -> bool:
    """Return whether a write must bypass the journal, even if that is open."""
    # A replay of the journal creates no files, so it cannot have the first write of a segment.
    return not write.position or write.size_bytes > WRITE_BYTES_MAX or not log.config.flush_fsync


def _may_begin_segment(log: LogState, write: PendingWrite, now: Now) -> bool:
    """Return whether the barriers allow a segment's first write. If the directory is missing, start to create it."""
    if not log.has_directory:
        # The journal may still have entries of a deleted log with this name, which a replay would put into this one.
        if log.journal is not None and not log.leave_journal():
            log.journal.blocked[log] = None
        elif not log.is_making_directory:
            log.is_making_directory = True
            run_inline(make(log.directory, log.identity[0]), log.out, partial(_on_directory, log), now)
        return False
    if log.unnamed is not None or log.segment_synced_offset() < write.segment.base_offset:
        return False
    if log.config.cleanup_compact:
        log.leave_journal()  # so that the cleaner may have the rolled segment
    log.unnamed = write.segment
    return True


@hot
def _sync(log: LogState, now: Now) -> None:
    """Sync the segment if a direct write or a roll waits for that; under flush=os only for a roll."""
    # Writes that are still queued here wait at a barrier, usually for the Sync of the previous segment.
    if log.sync_token or not (log.config.flush_fsync or log.queue):
        return
    if log.journal is None or log.queue or _awaits_own_sync(log):
        sync_segment(log, now)


def end_write_behind(log: LogState) -> None:
    """Make the driver write what it has kept in memory, before a change to flush=os acknowledges those records."""
    # Even if `journal.writes_behind` is false by now, the driver may still have earlier writes.
    if log.journal is not None and log.durable_offset < log.written_offset:
        log.out.effects.append(Read(log.segment_before(log.written_offset).file, 0, 1))


@hot
def _awaits_own_sync(log: LogState) -> bool:
    """Whether a direct write waits for a Sync of the segment, or the segment has grown enough for a recovery point."""
    if log.direct_offset > log.syncing_offset:
        return True
    active = log.active
    if active is None or active.size_bytes - active.saved_position < recovery_point.SAVE_BYTES:
        return False
    return not (log.points.is_saving or log.points.unsynced)


def sync_segment(log: LogState, now: Now) -> None:
    """Issue a Sync that covers all issued Writes, unless one is in flight."""
    if log.sync_token or log.rollback_token:
        return
    newest = log.in_flight[-1] if log.in_flight else None
    end_offset = newest.end_offset if newest is not None else log.written_offset
    if end_offset > log.syncing_offset:
        log.syncing_offset = end_offset
        log.sync_token = log.out.token(log)
        segment = log.segment_before(end_offset)
        log.out.effects.append(Sync(segment.file, log.sync_token))
        if not log.queue and segment is log.segments[-1] and recovery_point.is_due(log, segment, now):
            assert end_offset == log.log_end_offset, "the Sync covers all appended batches"
            log.points.unsynced += (recovery_point.take(log, segment, end_offset, is_end=False),)


@hot
def _on_written(log: LogState, token: Token) -> None:
    """Handle a completed Write. Writes may complete in any order, but `written_offset` advances only in theirs."""
    for write in log.in_flight:
        if write.token == token:
            write.token = NO_ANSWER
    while log.in_flight and not log.in_flight[0].token:
        _mark_written(log, log.in_flight.pop(0))


@hot
def _mark_written(log: LogState, write: PendingWrite) -> None:
    """Advance the written offset over a write, and hand the write to the journal if that is to sync it."""
    log.written_offset = write.end_offset
    log.written_position = write.position + write.size_bytes
    log.written_chain = write.chain
    log.failed = log.kept_write = None
    log.producers.mark_written(write.end_offset)
    if write.is_journalled and log.journal is not None:
        log.journal.writes.append((log, write))
        log.journal.held.setdefault(log.directory, write.segment.base_offset)
    if log.is_awaited:
        log.is_awaited = False
        if write.size_bytes <= KEPT_BYTES_MAX:
            data = b"".join(write.buffers)
            log.kept_write = KeptWrite(log.generation, write.segment.file, write.position, data)
    if write.segment is log.unnamed and not log.name_token:
        log.name_token = log.out.token(log)
        log.out.effects.append(SyncDir(log.directory, log.name_token))
    if log.is_followed:
        log.out.moved.append(log)


def _on_directory(log: LogState, failed: Failed | None, now: Now) -> None:
    log.is_making_directory = False
    if failed is None:
        log.mark_directory_created()
    else:
        disk_errors.fail(log, failed, now, may_retry=True)
    flush(log, now)


@hot
def _advance_durable_offset(log: LogState) -> None:
    # A write that the journal has synced counts only when the direct writes are synced too.
    synced_offset = log.segment_synced_offset()
    if log.framed_offset > log.journalled_offset and synced_offset >= log.direct_offset:
        log.journalled_offset = log.framed_offset
    offset = log.written_offset
    if log.config.flush_fsync:
        offset = max(synced_offset, log.journalled_offset)
    if offset > log.durable_offset and not log.is_offline:
        log.durable_offset = offset
        log.out.moved.append(log)
