"""Deletion of a log's files, at once or after file.delete.delay.ms.

During the delay, segments below the log start offset keep their names, because the checkpoint marks them as deleted.
Segments that compaction replaced wait as `.deleted`.
"""

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from operator import itemgetter

from rafka.core.effects import SyncDir, Unlink
from rafka.core.log.directory import ensure
from rafka.core.log.segment import Segment
from rafka.core.log.state import LogState
from rafka.core.log.upkeep import FileDeletions
from rafka.core.script import Script
from rafka.core.types import File, MonoNs, Now


def schedule(log: LogState, files: list[File], now: Now) -> None:
    """Schedule files for deletion after file.delete.delay.ms.

    The deadlines stay in order: a new one is never before an earlier one, even if the delay was shortened.
    """
    due = now.mono + log.config.file_delete_delay_ms * 1_000_000
    scheduled = _deletions(log).scheduled
    scheduled.append((max(due, scheduled[-1][0]) if scheduled else due, files))


def delete_later(log: LogState, files: Sequence[File]) -> None:
    """Schedule files at the next tick; for scripts, which do not know the time."""
    _deletions(log).unscheduled += files
    log.out.alarms.set(log.tick, MonoNs(0))


def hurry(log: LogState) -> bool:
    """End the delay of the waiting files, because their space is needed. Return whether there are any."""
    if log.deletions is None or not log.deletions.scheduled:
        return False
    log.deletions.scheduled = [(0, files) for _, files in log.deletions.scheduled]
    log.out.alarms.set(log.tick, MonoNs(0))
    return True


def tick(log: LogState, now: Now) -> None:
    """Delete the files whose deadline has passed; called when the log's alarm is due."""
    deletions = _deletions(log)
    if deletions.unscheduled:
        schedule(log, deletions.unscheduled, now)
        deletions.unscheduled = []
    if log.compaction.is_swapping:  # the swap may be renaming one of the files
        log.out.alarms.set(log.tick, MonoNs(now.mono + 1_000_000_000))
        return
    due = bisect_right(deletions.scheduled, now.mono, key=itemgetter(0))
    log.out.effects += [Unlink(file) for _, files in deletions.scheduled[:due] for file in files]
    del deletions.scheduled[:due]
    if deletions.scheduled:
        log.out.alarms.set(log.tick, MonoNs(deletions.scheduled[0][0]))


def delete_pending(log: LogState) -> Script[None]:
    """Delete all waiting files now, durably. Raises StorageError."""
    pending, log.deletions = _deletions(log), None
    for file in [file for _, files in pending.scheduled for file in files] + pending.unscheduled:
        ensure((yield Unlink(file)))
    ensure((yield SyncDir(log.directory)))


def remove(log: LogState, names: Iterable[str]) -> Script[None]:
    """Delete files of the log's directory now. Raises StorageError."""
    for name in names:
        yield from sync_names(log)
        ensure((yield Unlink(File(f"{log.directory}/{name}"))))


def remove_segments(log: LogState, gone: list[Segment]) -> Script[None]:
    """Delete segments now, newest first and each durably, so that a crash leaves no gap. Raises StorageError."""
    for segment in reversed(gone):
        yield from remove(log, log.names_of(segment))
        ensure((yield SyncDir(log.directory)))


def sync_names(log: LogState) -> Script[None]:
    """Make the directory entries of the previous process durable, once: they may be in the page cache only."""
    if not log.has_durable_names:
        ensure((yield SyncDir(log.directory)))
        log.has_durable_names = True


def _deletions(log: LogState) -> FileDeletions:
    if log.deletions is None:
        log.deletions = FileDeletions()
    return log.deletions
