"""Copies of truncated batches that may have been committed. They stay in the log's directory until they are removed.

`cut-<leader epoch>-<first offset>` holds whole batches, as a segment does. A segment that goes entirely is renamed.
"""

from rafka.core.effects import MakeDir, Read, Rename, Sync, SyncDir, Unlink, Write
from rafka.core.errors import StorageError
from rafka.core.log import file_deletion
from rafka.core.log.directory import ROOT, data_of, ensure, entries_of, name_aside
from rafka.core.log.segment import BatchLocation, Segment, file_name
from rafka.core.log.state import LogState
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
        for at in range(location.position, segment.size_bytes, COPY_BYTES):
            loaded = yield Read(segment.file, at, min(COPY_BYTES, segment.size_bytes - at))
            ensure((yield Write(copy, at - location.position, [data_of(loaded)])))
        ensure((yield Sync(copy, NO_ANSWER)))
        ensure((yield SyncDir(log.directory)))
    except StorageError:
        yield Unlink(copy)
        raise


def remove_segments(log: LogState, gone: list[Segment], prefix: str | None) -> Script[None]:
    """Take segments out of the log like `file_deletion.remove_segments`. prefix: of their copies; None keeps none."""
    for segment in reversed(gone):
        if prefix is not None and segment.size_bytes:
            yield from file_deletion.sync_names(log)
            ensure((yield Rename(segment.file, File(prefix + file_name(segment.base_offset, "")))))
        yield from file_deletion.remove_segments(log, [segment])


def rescue(log: LogState) -> Script[None]:
    """Move the copies to a stray directory, because the log's is about to be deleted. Raises StorageError."""
    names = [one.name for one in (yield from entries_of(log.directory)) or [] if one.name.startswith(CUT)]
    if not names:
        return
    aside = name_aside(log.directory, log.identity[0])
    ensure((yield MakeDir(aside)))
    ensure((yield SyncDir(ROOT)))
    for name in names:
        ensure((yield Rename(File(f"{log.directory}/{name}"), File(f"{aside}/{name}"))))
    ensure((yield SyncDir(aside)))
    log.out.note("warning", "log cut: copies moved", log=log.directory, directory=aside)
