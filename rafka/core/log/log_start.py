"""The log start offset, which DeleteRecords and retention raise.

The new offset is durable before the log shows it and before any file is deleted. So is the producer state: a
retried batch must be recognised even if the original is deleted. Whichever unlinks survive a crash, the log starts
at the last checkpointed offset, and recovery removes the files below it. If the disk is too full for the
checkpoint, the indexes of the segments below the offset are removed first. Source: KIP-107.

In a tiered log it is the start of the local files, and earlier records may remain in the object store.

A *link* is an entry of a segment's `.chain` file. Recovery starts from the last link, and needs the producer
snapshot that the link names (`recovery/recovery_point.py`).
"""

from rafka.core.effects import Rename, Sync, SyncDir, Unlink
from rafka.core.errors import DISK_FULL, ErrorCode, StorageError
from rafka.core.log import file_deletion
from rafka.core.log.directory import ensure, make
from rafka.core.log.formats.checkpoint import LOG_START, log_start_text, prepare, replace
from rafka.core.log.formats.index import INDEX, TIME_INDEX
from rafka.core.log.formats.producer_snapshot import SNAPSHOT, snapshot_of
from rafka.core.log.recovery import recovery_point
from rafka.core.log.state import LogState
from rafka.core.script import Script, until
from rafka.core.types import NO_ANSWER, File, MonoNs, Now


def delete_before(log: LogState, offset: int, now: Now) -> Script[ErrorCode | None]:
    """Raise log_start_offset to `offset` durably, and delete the whole segments below it.

    The caller checks `offset` against the high watermark. The result is None or one of these errors:

    - OFFSET_OUT_OF_RANGE: `offset` is above durable_offset.
    - REQUEST_TIMED_OUT: a feature still needs the records, and has placed a hold on them.
    - KAFKA_STORAGE_ERROR: the new start is not durable, so the records may reappear after a crash.
    """
    if log.is_offline or log.is_truncating:
        return ErrorCode.KAFKA_STORAGE_ERROR
    if offset > log.durable_offset:
        return ErrorCode.OFFSET_OUT_OF_RANGE
    if offset <= log.log_start_offset:
        return None
    if offset > log.removable_offset:
        return ErrorCode.REQUEST_TIMED_OUT
    # The file names of a log that is offline may belong to another one.
    refused = yield from until(lambda: log.is_offline, _update(log, offset), ErrorCode.KAFKA_STORAGE_ERROR)
    if refused is None:
        drop_segments(log, now)
    return refused


def skip_to(log: LogState, offset: int) -> Script[bool]:
    """Let a log that has never had a record begin at `offset`, durably. It refuses appends meanwhile.

    It is for a leader whose records are all in the object store. Unlike a truncation it delays no change of role.
    """
    if log.log_end_offset or log.is_offline or log.is_truncating or log.start_checkpoint.updates:
        return False
    log.start_checkpoint.updates += 1
    try:
        if not log.has_directory:
            if (failed := (yield from make(log.directory, log.identity[0]))) is not None:
                ensure(failed)
            log.mark_directory_created()
        yield from recovery_point.wait_for_save(log)
        recovery_point.abandon(log, 0)
        yield from _save_start(log, offset)
    except StorageError as error:
        log.out.note_failure("error", "log start not raised", error, log=log.directory, reason=str(error))
        return False
    finally:
        log.start_checkpoint.updates -= 1
    file_deletion.delete_later(
        log, [File(f"{log.directory}/{name}") for segment in log.segments for name in log.names_of(segment)]
    )
    log.clear(offset, {})
    log.invalidate_lookups()
    log.mark_durable()
    return True


def _update(log: LogState, offset: int) -> Script[ErrorCode | None]:
    """Make a restart independent of the files below `offset`."""
    log.start_checkpoint.updates += 1  # truncation waits meanwhile
    try:
        try:
            yield from save_producers(log, offset)
            yield from _raise_start(log, offset)
        except StorageError as error:
            if error.errno not in DISK_FULL or not (yield from _make_room(log, offset)):
                raise
            yield from save_producers(log, offset)
            yield from _raise_start(log, offset)
    except StorageError as error:
        log.out.note_failure("error", "log start not raised", error, log=log.directory, reason=str(error))
        return ErrorCode.KAFKA_STORAGE_ERROR
    finally:
        log.start_checkpoint.updates -= 1
    return None


def save_producers(log: LogState, offset: int) -> Script[None]:
    """Write a durable producer snapshot where recovery looks for it once the records below `offset` are deleted.

    The snapshot may cover remaining batches too, since recovery applies those again. It covers no batch that a crash
    could lose: a retry of that batch would be acknowledged as a duplicate.
    """
    # If all records are deleted, the next segment may start at `offset`, and recovery then drops the earlier ones.
    deletes_all = offset == log.durable_offset
    base_offset = offset
    if not deletes_all:
        if (first := log.segment_index(offset)) == 0:
            return
        base_offset = log.segments[first].base_offset
        if log.points.snapshot[0] == base_offset:  # a link names it, so it stays as it is
            ensure((yield Sync(log.file(base_offset, SNAPSHOT), NO_ANSWER)))
            return
    states = log.producers.durable(max(offset, log.recoverable_offset()))
    if states:
        yield from replace(log.file(base_offset, SNAPSHOT), snapshot_of(states), log.attempt())
        if deletes_all:
            log.start_checkpoint.snapshots += (offset,)


def _make_room(log: LogState, offset: int) -> Script[bool]:
    """Free space for the checkpoint by removing the indexes of segments below `offset`; False if there are none.

    If the segments stay after all, their indexes are rebuilt.
    """
    ended = log.segments[: max(log.segment_index(offset), 0)]
    expired = [segment for segment in ended if segment.is_kept]
    for segment in expired:
        yield Unlink(log.file(segment.base_offset, INDEX))
        yield Unlink(log.file(segment.base_offset, TIME_INDEX))
    return bool(expired)


def _raise_start(log: LogState, offset: int) -> Script[None]:
    """Checkpoint the offset, then show it."""
    yield from _save_start(log, offset)
    if offset > log.log_start_offset:
        log.log_start_offset = offset
        log.out.cuts += 1
        log.epochs.advance(offset)
        if log.transactions is not None:
            forget_deleted_transactions(log)
            log.out.moved.append(log)  # the last stable offset may have risen with the start


def forget_deleted_transactions(log: LogState) -> None:
    """In a mirrored log, forget the open transactions that have no record left.

    The source may have lost them before it deleted their offsets, and then no marker follows.
    """
    transactions, start = log.transactions, log.log_start_offset
    if transactions is not None and log.config.is_mirrored:
        transactions.open = {
            producer: first
            for producer, first in transactions.open.items()
            if first >= start or log.producers.end_offset(producer) > start
        }


def _save_start(log: LogState, offset: int) -> Script[None]:
    """Checkpoint the offset. The file never goes back, even with concurrent updates.

    Updates rename one at a time: two renames have no order, and an incomplete one guarantees nothing, even if it is
    for the same offset.
    """
    file = File(f"{log.directory}/{LOG_START}")
    temporary = yield from prepare(file, log_start_text(log.directory, offset), log.attempt())
    while log.start_checkpoint.is_renaming:
        # The sync only passes time; its result does not matter.
        yield SyncDir(log.directory)
    if offset <= log.start_checkpoint.offset:
        ensure((yield Unlink(temporary)))
    else:
        log.start_checkpoint.is_renaming = True
        try:
            ensure((yield Rename(temporary, file)))
        finally:
            log.start_checkpoint.is_renaming = False
        log.start_checkpoint.offset = offset
    ensure((yield SyncDir(log.directory)))


def drop_segments(log: LogState, now: Now) -> None:
    """Remove the segments below the log start offset from the log, and schedule the deletion of their files."""
    count = log.segment_index(log.log_start_offset)
    if log.active is None and log.log_start_offset == log.log_end_offset:
        count = len(log.segments)
    if count > 0:
        _delete_files(log, count, now)
        if log.transactions is not None:
            log.transactions.aborted.advance(log.end_of(log.segments[count - 1]))
        if count == len(log.segments):
            log.head.written_chain = log.segments[-1].chain
        log.remove_segments(0, count)
        # Deleted records count as synced. With the journal (the shared write-ahead log) that holds only for whole
        # segments: after a crash, recovery stops at a hole in a segment, even among its deleted batches.
        only_whole_segments = log.journal is not None and bool(log.segments)
        log.head.mark_synced(log.segments[0].base_offset if only_whole_segments else log.log_start_offset)
    _drop_snapshots(log)


def _delete_files(log: LogState, count: int, now: Now) -> None:
    """Schedule the deletion of the files of the first `count` segments."""
    files = [
        File(f"{log.directory}/{name}") for segment in log.segments[:count] for name in log.names_of(segment)
    ]
    newest = log.file(log.points.snapshot[0], SNAPSHOT)  # the last link names it; the next save deletes it
    file_deletion.schedule(log, [file for file in files if file != newest], now)
    log.out.alarms.set(log.tick, MonoNs(0))


def _drop_snapshots(log: LogState) -> None:
    """Delete the producer snapshots that only an earlier log start offset needed."""
    former = {offset for offset in log.start_checkpoint.snapshots if offset < log.log_start_offset}
    log.start_checkpoint.snapshots = tuple(
        offset for offset in log.start_checkpoint.snapshots if offset not in former
    )
    useless = [
        offset
        for offset in sorted(former)
        if offset != log.points.snapshot[0] and not log.has_segment_at(offset)
    ]
    if useless:
        file_deletion.delete_later(log, [log.file(offset, SNAPSHOT) for offset in useless])
