"""The replacement of several segments by one compacted segment, so that a crash leaves either the old or the new.

    1  the new segment is written as <base>.log.cleaned and synced; recovery discards such a file
    2  it is renamed to <base>.log.swap, and the directory is synced: this is the commit point
    3  it replaces the old segments in memory, under that name
    4  the old files are renamed to <name>.deleted, or removed, and the directory is synced
    5  it is renamed to <base>.log, and the directory is synced

During a rename a file's name is uncertain. So the old files have no readers in step 4, and before step 5 the segment
is marked as moving: searches wait, and earlier locations become stale. Sends and reads that were issued earlier are
unaffected, because they hold the file and not its name.

The names and their order are Kafka's (`LocalLog.replaceSegments`), and `finish` decides as Kafka's `LogLoader` does.
Between two syncs of the directory, names may become durable in any order.
"""

from collections.abc import Callable, Sequence

from rafka.core.effects import Read, Rename, Sync, SyncDir, Unlink
from rafka.core.errors import CorruptRecord
from rafka.core.events import Entry
from rafka.core.log import file_deletion
from rafka.core.log.directory import data_of, ensure
from rafka.core.log.segment import SUFFIX, Segment, base_offset_of
from rafka.core.log.state import LogState
from rafka.core.record.batch import HEADER_BYTES, Header
from rafka.core.script import Script
from rafka.core.types import NO_ANSWER, File

CLEANED, SWAP, DELETED = ".cleaned", ".swap", ".deleted"
_SUFFIXES = (SUFFIX, ".index", ".timeindex", ".txnindex", ".chain", ".snapshot")
WALK_BYTES = 64 << 10

SourceCheck = Callable[[Sequence[Segment]], None]
"""Raises CleaningAborted if the segments may no longer be replaced."""


class CleaningAborted(Exception):
    """The source segments were changed or removed during the compaction."""


def closed_segments(log: LogState) -> list[Segment]:
    """Return the segments that may be replaced.

    Such a segment is rolled and synced, and has its indexes and checksums saved (`Segment.is_kept`). It also has no
    entries in the journal, the broker's shared write-ahead log, whose replay would write old bytes into the new
    file.
    """
    limit = max(0, log.segment_index(log.written_offset))
    if log.journal is not None and log.directory in log.journal.held:
        limit = min(limit, max(0, log.segment_index(log.journal.held[log.directory])))
    unsaved_indexes = (index for index, segment in enumerate(log.segments) if not segment.is_kept)
    return log.segments[: min(limit, next(unsaved_indexes, limit))]


def has_segments(log: LogState, segments: Sequence[Segment]) -> bool:
    """Return whether these segment objects are in the log, consecutively."""
    if not segments:
        return True
    first = log.segment_index(segments[0].base_offset)
    current_segments = log.segments[max(first, 0) : first + len(segments)]
    return len(current_segments) == len(segments) and all(
        current is expected for current, expected in zip(current_segments, segments, strict=True)
    )


def wait_for_swap(log: LogState) -> Script[None]:
    """Wait until no swap is in progress."""
    while log.compaction.is_swapping:
        # The sync only passes time; its result does not matter.
        yield SyncDir(log.directory)


def swap(log: LogState, old: Sequence[Segment], new: Segment, check_sources: SourceCheck) -> Script[None]:
    """Do steps 2 to 5 with `new`, whose `.cleaned` file is written.

    Raises StorageError, and CleaningAborted after undoing the steps so far.
    """
    ensure((yield Sync(new.file, NO_ANSWER)))
    check_sources(old)
    final = File(new.file.removesuffix(CLEANED))
    log.compaction.is_swapping = True
    try:
        yield from _commit(log, old, new, check_sources)
        yield from _clear(log, old)
        new.is_moving = True
        log.invalidate_lookups()
        ensure((yield SyncDir(log.directory)))
        ensure((yield Rename(new.file, final)))
        new.file = final
        new.is_moving = False
        ensure((yield SyncDir(log.directory)))
    finally:
        new.is_moving = False
        log.compaction.is_swapping = False


def _commit(log: LogState, old: Sequence[Segment], new: Segment, check_sources: SourceCheck) -> Script[None]:
    """Do steps 2 and 3. If the old segments have changed during the rename, remove the new file instead."""
    swapped = File(new.file.removesuffix(CLEANED) + SWAP)
    ensure((yield Rename(new.file, swapped)))
    new.file = swapped
    ensure((yield SyncDir(log.directory)))
    try:
        check_sources(old)
    except CleaningAborted:
        ensure((yield Unlink(swapped)))
        ensure((yield SyncDir(log.directory)))
        raise
    _replace(log, old, new)


def _replace(log: LogState, old: Sequence[Segment], new: Segment) -> None:
    """Replace the consecutive segments `old` in memory."""
    assert has_segments(log, old)
    assert old[-1] is not log.segments[-1], "the active segment is never replaced"
    first = log.segment_index(old[0].base_offset)
    log.tail.advance(log.end_of(old[-1]))
    log.remove_segments(first, first + len(old))
    log.segments.insert(first, new)
    if log.end_of(new) == log.written_offset:  # it was rolled without an append, and none has followed
        log.head.mark_written(log.written_offset, new.size_bytes)
    log.invalidate_lookups()


def _clear(log: LogState, old: Sequence[Segment]) -> Script[None]:
    """Free the names of the old files (step 4), except for two producer snapshots.

    The snapshot of the first segment stays, because the data before it is unchanged. The newest snapshot stays,
    because the last link of the chain file names it, even if its segment was rolled long ago.
    """
    renamed = []
    for segment in reversed(old):
        deleted = File(segment.file + DELETED)
        ensure((yield Rename(segment.file, deleted)))
        renamed.append(deleted)
        for suffix in _SUFFIXES[1:]:
            keeps_snapshot = segment.base_offset in (old[0].base_offset, log.points.snapshot[0])
            if suffix != ".snapshot" or not keeps_snapshot:
                ensure((yield Unlink(log.file(segment.base_offset, suffix))))
    file_deletion.delete_later(log, renamed)


# ---- after a crash -----------------------------------------------------------------------------------


def finish(directory: File, entries: Sequence[Entry]) -> Script[bool]:
    """Undo the swaps that a crash interrupted before step 2 was durable, and complete the others.

    Returns whether the directory changed and must be listed again. Raises StorageError, CorruptRecord.
    """
    names = [entry.name for entry in entries if not entry.is_dir]
    cleaned = [name for name in names if name.endswith(CLEANED)]
    swaps = [name for name in names if name.endswith(SWAP)]
    deleted = [name for name in names if name.endswith(DELETED)]
    committed = committed_swaps(names)
    undone = [name for name in swaps if name not in committed]
    if not (cleaned or swaps or deleted):
        return False
    ensure((yield SyncDir(directory)))  # the directory entries may be in the page cache only
    yield from _remove(directory, deleted)
    yield from _remove(directory, undone)  # before .cleaned, which says that they are to be undone
    yield from _remove(directory, cleaned)
    for name in committed:
        yield from _complete(directory, name, names)
    return True


def committed_swaps(names: Sequence[str]) -> list[str]:
    """Return, in order, the `.swap` files of a log's directory that recovery puts in the place of their sources."""
    first_cleaned = min((_base_of(name) for name in names if name.endswith(CLEANED)), default=None)
    swaps = (name for name in names if name.endswith(SWAP))
    return sorted(name for name in swaps if first_cleaned is None or _base_of(name) < first_cleaned)


def _complete(directory: File, name: str, names: Sequence[str]) -> Script[None]:
    """Replace the segments that a `.swap` file covers. Indexes that Kafka left as `.swap` are removed and rebuilt."""
    plain = name.removesuffix(SWAP)
    file = File(f"{directory}/{name}")
    base = base_offset_of(plain)
    if base is None:
        yield from _remove(directory, [name])
        return
    end = yield from _end_offset(file, base)
    replaced = [
        other
        for other in names
        if (other_base := _plain_base(other)) is not None and base <= other_base < end
    ]
    # Recovery removes unused snapshots later, once it has read the links.
    yield from _remove(directory, [other for other in replaced if not other.endswith(".snapshot")])
    ensure((yield Rename(file, File(f"{directory}/{plain}"))))
    ensure((yield SyncDir(directory)))


def _remove(directory: File, names: Sequence[str]) -> Script[None]:
    for name in names:
        ensure((yield Unlink(File(f"{directory}/{name}"))))
    if names:
        ensure((yield SyncDir(directory)))


def _end_offset(file: File, base: int) -> Script[int]:
    """Return the offset after the last batch of a synced file, from the headers."""
    position, end = 0, base
    while True:
        data = data_of((yield Read(file, position, WALK_BYTES)))
        start = 0
        while start + HEADER_BYTES <= len(data):
            header = Header(data, start)
            if header.length <= 0 or header.base_offset < end:
                raise CorruptRecord(position + start, f"{file}: no batch header")
            end = header.last_offset + 1
            start += header.size_bytes
        if start == 0 and data:
            raise CorruptRecord(position, f"{file} ends inside a batch header")
        if not data:
            return end
        position += start


def _base_of(name: str) -> int:
    """Return the offset in the name of a temporary file; -1 for one that has none."""
    digits = name.partition(".")[0]
    return int(digits) if digits.isascii() and digits.isdigit() else -1


def _plain_base(name: str) -> int | None:
    """Return the offset in the name of a file of a segment that is in use."""
    for suffix in _SUFFIXES:
        base = base_offset_of(name, suffix)
        if base is not None:
            return base
    return None
