"""The three ways to stop using a log: close it cleanly, release it for a new recovery, or delete it.

A recovery point is a saved state of the indexes, producers and leader epochs, from which the next recovery starts
(`recovery/recovery_point.py`). Its last part is a link, an entry of the segment's `.chain` file.
"""

from rafka.core.effects import Sync, SyncDir, Unlink
from rafka.core.errors import StorageError
from rafka.core.log import cut_files
from rafka.core.log.compaction import swap
from rafka.core.log.directory import discard, ensure
from rafka.core.log.recovery import recovery_point
from rafka.core.log.segment import Segment
from rafka.core.log.state import LogState
from rafka.core.script import Script
from rafka.core.types import NO_ANSWER


def close(log: LogState) -> Script[None]:
    """Refuse further appends and save a recovery point at the log end. All appended batches must be durable.

    Under flush=os they are synced now. A failure only makes the next recovery slower.
    """
    if log.is_offline or log.head.rollback_token:
        return
    log.hold_appends(is_held=True)
    yield from swap.wait_for_swap(log)
    active = log.active
    try:
        if active is not None and log.head.synced_offset < log.log_end_offset:
            ensure((yield Sync(log.segment_before(log.log_end_offset).file, NO_ANSWER)))
            ensure((yield SyncDir(log.directory)))
            log.head.mark_synced(log.log_end_offset)
    except StorageError as error:
        log.out.note("warning", "log not synced", log=log.directory, reason=str(error))
        return
    yield from recovery_point.wait_for_save(log)
    recovery_point.cancel_background(log)
    log.points.to_save += log.points.unsynced
    log.points.unsynced = ()
    if active is not None and (active.saved_position < active.size_bytes or _has_unsaved_state(log, active)):
        log.points.to_save += (recovery_point.take(log, active, log.log_end_offset, is_end=False),)
    yield from recovery_point.save_all(log, durably=False)


def release(log: LogState) -> Script[None]:
    """Take the log offline and wait for its file operations, so that the directory can be opened again."""
    _retire(log)
    while log.compaction.is_swapping or log.points.is_saving or log.start_checkpoint.updates:
        # The sync only passes time; its result does not matter.
        yield SyncDir(log.directory)
    for segment in log.segments:
        if log.end_of(segment) >= log.written_offset:
            # The Sync only waits for earlier Writes to the file; its result does not matter.
            yield Sync(segment.file, NO_ANSWER)


def destroy(log: LogState, *, keeps_copies: bool = False) -> Script[None]:
    """Delete the log of a deleted topic. The directory's name is free once it has been renamed.

    `directory.leftovers` finds the remains of a crash or an error at the next start. A Write in flight may recreate
    its file in the directory of the next log, so an Unlink is queued behind it.

    `keeps_copies` is for a replica that stays on this broker: its copies of truncated records (`cut_files.py`) are
    kept.
    """
    files_being_written = [
        segment.file for segment in log.segments if log.end_of(segment) > log.written_offset
    ]
    buffer = log.head.buffer
    if buffer is not None and buffer.token and buffer.segment.file not in files_being_written:
        files_being_written.append(buffer.segment.file)
    _retire(log)
    log.out.effects += map(Unlink, files_being_written)
    try:
        if keeps_copies:
            yield from cut_files.rescue(log)
        yield from discard(log.directory, log.identity[0])
    except StorageError as error:
        log.out.note("warning", "log not removed", log=log.directory, reason=str(error))


def _has_unsaved_state(log: LogState, active: Segment) -> bool:
    """Return whether the last link is missing, or its producer state or leader epochs are out of date."""
    return (
        active.saved is None
        or log.producers.is_changed
        or (recovery_point.needs_epoch_file(log) and tuple(log.epochs.entries) != log.points.saved_epochs)
    )


def _retire(log: LogState) -> None:
    """Stop serving and saving: the files are about to belong to another log."""
    log.go_offline()
    log.invalidate_lookups()
    log.index_cache.forget(log.segments)
    if log.journal is not None and log.head.buffer is not None:
        # A log is released only after a checkpoint, so no acknowledged batch is left in its buffer.
        log.journal.behind.discard(log.head.buffer)
    # The next log in this directory must not reuse the names of this one's temporary files.
    log.out.last_temporary = max(log.out.last_temporary, log.attempts)
    recovery_point.abandon(log, 0)
    log.out.alarms.clear(log.tick)
