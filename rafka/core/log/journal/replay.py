"""Writes the journal's entries to their segments again: after a crash, and after a segment's sync has failed.

The journal is a write-ahead log that all logs of a broker share, so that one sync makes the small writes of many
partitions durable. Its files consist of frames, each with the entries of one sync. The package's docstring shows
the steps.

No byte of a segment changes while the journal has an entry for it, so a replay may be repeated, interrupted, and
done in any order. A replay writes only to files that exist: a missing segment was deleted, or never had an
acknowledged batch.
"""

from collections.abc import Container, Iterable
from errno import ENOENT

from rafka.core.effects import DiskEffect, Read, Sync, SyncDir, Unlink, Write
from rafka.core.errors import DISK_FULL, StorageError
from rafka.core.events import DiskEvent, Failed
from rafka.core.log.directory import ROOT, data_of, ensure, entries_of
from rafka.core.log.formats.journal import FRAME, JOURNAL, entries_in, frames_in, id_of, path_of
from rafka.core.machine import Outbox
from rafka.core.script import Script, run
from rafka.core.types import NO_ANSWER, Buffer, File

SegmentWrites = dict[File, list[tuple[int, memoryview]]]
"""The journal's entries by segment. Each is a position in the segment and the data at that position."""
REPLAYED = "journal replayed"
DAMAGED = "journal damaged"
READ_BYTES = 1 << 20


def replay_journal(
    out: Outbox, at_once: int = 1, postponed: SegmentWrites | None = None
) -> Script[dict[File, range]]:
    """Replay the journal that a crash has left, and remove it. No log may be open. Raises StorageError.

    `at_once` segments are restored concurrently. With more than one, the caller must also perform `out.effects`.
    If `postponed` is given, it receives the entries for which the disk has no space, and the journal then stays.

    Return the last range of bytes that was written and synced in each segment. Recovery need not write these bytes
    again.
    """
    writes: SegmentWrites = {}
    files = yield from journal_files()
    for file_id, size_bytes in files.items():
        yield from read_writes(out, file_id, size_bytes, writes)
    counts = {"segments": len(writes), "writes": sum(map(len, writes.values()))}
    restored: dict[File, range] = {}
    # This script is one of the `at_once` workers. All of them take their segments from `writes`.
    workers = [
        run(_restore_next(writes, restored, postponed), out) for _ in range(min(at_once, len(writes)) - 1)
    ]
    error = yield from _restore_next(writes, restored, postponed)
    for worker in workers:
        while not worker.finished:
            # The sync only passes time; its result does not matter.
            yield SyncDir(JOURNAL)
        error = error or worker.result
    if error is not None:
        raise error
    if postponed:
        return restored
    yield from remove_journal()
    if counts["segments"]:
        out.note("info", REPLAYED, **counts)
    return restored


def _restore_next(
    writes: SegmentWrites, restored: dict[File, range], postponed: SegmentWrites | None
) -> Script[StorageError | None]:
    """Take segments out of `writes` and restore them, until none is left or one fails."""
    while writes:
        file, entries = writes.popitem()
        try:
            if segments := (yield from existing([file])):
                yield from restore({file: entries}, segments)
                start, buffers = _runs(entries)[-1]
                restored[file] = range(start, start + sum(map(len, buffers)))
        except StorageError as error:
            if postponed is None or error.errno not in DISK_FULL:
                return error
            postponed[file] = entries
    return None


def journal_files() -> Script[dict[bytes, int]]:
    """Return the size of each file of the journal, by id. Raises StorageError."""
    entries = (yield from entries_of(JOURNAL)) or []
    return {file_id: entry.size for entry in entries if (file_id := id_of(entry.name)) is not None}


def incomplete_segments(out: Outbox) -> Script[list[File]]:
    """Return the segments that a replay would change, without changing anything. Raises StorageError."""
    writes: SegmentWrites = {}
    for file_id, size_bytes in (yield from journal_files()).items():
        try:
            yield from read_writes(out, file_id, size_bytes, writes)
        except StorageError as error:
            if error.errno != ENOENT:  # a running broker has just finished a checkpoint
                raise
    incomplete: list[File] = []
    for file, entries in writes.items():
        for position, buffers in _runs(entries):
            data = b"".join(buffers)
            loaded = yield Read(file, position, len(data))
            if not _is_missing(loaded) and data_of(loaded) != data:
                incomplete.append(file)
                break
    return incomplete


def read_writes(out: Outbox, file_id: bytes, size_bytes: int, into: SegmentWrites) -> Script[None]:
    """Add the entries of a journal file to `into`, and log any damage between its frames. Raises StorageError."""
    content, end = bytearray(), 0
    for start in range(0, size_bytes, READ_BYTES):
        content += data_of((yield Read(path_of(file_id), start, min(READ_BYTES, size_bytes - start))))
    for position, body in frames_in(content, file_id):
        # A frame is written only after the previous one is synced, so a gap before a valid frame is no torn write.
        if position > end:
            out.note("error", DAMAGED, file=path_of(file_id), position=end, bytes=position - end)
        end = position + FRAME.size + len(body)
        for segment, segment_position, data in entries_in(body):
            into.setdefault(segment, []).append((segment_position, data))


def existing(files: Iterable[File]) -> Script[set[File]]:
    """Return the files that are not known to be missing."""
    present: set[File] = set()
    for file in files:
        if not _is_missing((yield Read(file, 0, 1))):
            present.add(file)
    return present


def restore(writes: SegmentWrites, segments: Container[File]) -> Script[None]:
    """Write and sync the entries of some segments. Raises StorageError.

    They are written even if the file seems to have them: after a failed sync the page cache is not what the disk has.
    """
    for file in [file for file in writes if file in segments]:
        effects: list[DiskEffect] = [
            Write(file, position, buffers) for position, buffers in _runs(writes[file])
        ]
        for effect in (*effects, Sync(file, NO_ANSWER)):
            ensure((yield effect))


def remove_journal() -> Script[None]:
    """Remove all files of the journal, and its directory. Raises StorageError."""
    yield from remove_files(map(path_of, (yield from journal_files())))
    yield from remove_directory()


def remove_files(files: Iterable[File]) -> Script[None]:
    """Remove files of the journal durably. Raises StorageError."""
    for file in files:
        ensure((yield Unlink(file)))
    synced = yield SyncDir(JOURNAL)
    if not _is_missing(synced):
        ensure(synced)


def remove_directory() -> Script[None]:
    """Remove the journal's empty directory durably. Raises StorageError."""
    ensure((yield Unlink(JOURNAL)))
    ensure((yield SyncDir(ROOT)))


def _runs(entries: list[tuple[int, memoryview]]) -> list[tuple[int, list[Buffer]]]:
    """Sort the entries of one segment and join adjacent ones. Return the position and the buffers of each run."""
    runs: list[tuple[int, list[Buffer]]] = []
    end = -1
    for position, data in sorted(entries, key=lambda entry: entry[0]):
        if position != end:
            runs.append((position, []))
        runs[-1][1].append(data)
        end = position + len(data)
    return runs


def _is_missing(event: DiskEvent) -> bool:
    return isinstance(event, Failed) and event.errno == ENOENT
