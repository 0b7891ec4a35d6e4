"""Cut files: copies of the batches that a follower truncates although they may have been committed, and of the
sound batches that a recovery cuts off behind a torn write.

A cut file is named `cut-<leader epoch>-<first offset>`, lies in the log's directory, and holds whole batches as a
segment does. A segment that is truncated entirely is renamed instead of copied. The files stay until someone
removes them, so that the records can still be recovered.
"""

from collections.abc import Sequence

from rafka.core.effects import MakeDir, Read, Rename, Sync, SyncDir, Unlink, Write
from rafka.core.errors import StorageError
from rafka.core.log import file_deletion
from rafka.core.log.directory import ROOT, data_of, ensure, entries_of, name_aside
from rafka.core.log.segment import BatchLocation, Segment, file_name
from rafka.core.log.state import LogState
from rafka.core.record.batch import Batch
from rafka.core.script import Script
from rafka.core.types import NO_ANSWER, File

CUT = "cut-"
COPY_BYTES = 1 << 20


def cut_prefix(log: LogState, leader_epoch: int) -> str:
    """Return the beginning of the paths of the copies that are made in a leader epoch."""
    return f"{log.directory}/{CUT}{leader_epoch}-"


def copy_from(log: LogState, location: BatchLocation, prefix: str) -> Script[None]:
    """Copy a batch and the rest of its segment, durably. Raises StorageError."""
    segment = log.segments[log.segment_index(location.base_offset)]
    copy = File(prefix + file_name(location.base_offset, ""))
    try:
        for position in range(location.position, segment.size_bytes, COPY_BYTES):
            loaded = yield Read(segment.file, position, min(COPY_BYTES, segment.size_bytes - position))
            ensure((yield Write(copy, position - location.position, [data_of(loaded)])))
        ensure((yield Sync(copy, NO_ANSWER)))
        ensure((yield SyncDir(log.directory)))
    except StorageError:
        yield Unlink(copy)
        raise


def keep_batches(log: LogState, batches: Sequence[Batch]) -> Script[File]:
    """Write batches to a cut file durably, and return its path. Raises StorageError."""
    first = batches[0][1]
    copy = File(cut_prefix(log, first.leader_epoch) + file_name(first.base_offset, ""))
    try:
        ensure((yield Unlink(copy)))
        ensure((yield Write(copy, 0, [b"".join(view for view, _ in batches)])))
        ensure((yield Sync(copy, NO_ANSWER)))
        ensure((yield SyncDir(log.directory)))
    except StorageError:
        yield Unlink(copy)
        raise
    return copy


def remove_segments(log: LogState, gone: list[Segment], prefix: str | None) -> Script[None]:
    """Remove segments as `file_deletion.remove_segments` does, but keep each as a cut file.

    `prefix` is the result of `cut_prefix`. If it is None, nothing is kept.
    """
    for segment in reversed(gone):
        if prefix is not None and segment.size_bytes:
            yield from file_deletion.sync_names(log)
            ensure((yield Rename(segment.file, File(prefix + file_name(segment.base_offset, "")))))
        yield from file_deletion.remove_segments(log, [segment])


def rescue(log: LogState) -> Script[None]:
    """Move the cut files to a `-stray` directory before the log's directory is deleted. Raises StorageError."""
    names = [
        entry.name for entry in (yield from entries_of(log.directory)) or [] if entry.name.startswith(CUT)
    ]
    if not names:
        return
    stray_directory = name_aside(log.directory, log.identity[0])
    ensure((yield MakeDir(stray_directory)))
    ensure((yield SyncDir(ROOT)))
    for name in names:
        ensure((yield Rename(File(f"{log.directory}/{name}"), File(f"{stray_directory}/{name}"))))
    ensure((yield SyncDir(stray_directory)))
    log.out.note("warning", "log cut: copies moved", log=log.directory, directory=stray_directory)
