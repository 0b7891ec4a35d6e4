"""Reads from a segment's file while appends, compaction and deletion continue."""

from collections.abc import Callable
from contextlib import suppress
from errno import EIO

from rafka.core.effects import Read, ReadDirect
from rafka.core.errors import CorruptRecord
from rafka.core.events import DiskEvent, Failed
from rafka.core.log.directory import data_of
from rafka.core.log.segment import CHECK_BYTES, Segment
from rafka.core.log.state import LogState
from rafka.core.record.batch import HEADER_BYTES, Batch, Header, check, size_at
from rafka.core.script import Script
from rafka.core.types import File

UNREADABLE = 3
"""The number of consecutive disk errors, of one read or of all searches, after which a log counts as damaged."""
FAILED_READS_MAX = 16
"""The number of different failed reads that a log remembers."""


class Moved(Exception):
    """The segment changed or was removed during a read; the search must start again."""


class _LimitReached(Exception):
    """Ends `some_batches`."""


def read(
    log: LogState, segment: Segment, position: int, length: int, *, is_direct: bool = False
) -> Script[bytes]:
    """Read a range of a segment's file; with `is_direct`, past the page cache. Raises Moved, StorageError."""
    while segment.is_moving:
        yield Read(segment.file, 0, 1)  # only waits for the rename; the result does not matter
    generation, file = log.generation, segment.file
    if is_direct:
        loaded = yield ReadDirect(file, position, length)
        if isinstance(loaded, Failed) and loaded.errno != EIO:
            # The file system has no direct reads, or no descriptor was free. Neither says anything about the data.
            loaded = yield Read(file, position, length)
    else:
        loaded = yield Read(file, position, length)
    is_here = bool(log.segments) and log.segment_of(segment.base_offset) is segment
    if not is_here or generation != log.generation or segment.file != file:
        raise Moved
    return data_of_read(log, file, position, length, loaded)


def data_of_read(log: LogState, file: File, position: int, length: int, loaded: DiskEvent) -> bytes:
    """Return the bytes that a read of a segment gave, or raise StorageError. Repeated failures set `is_damaged`.

    Each read has its own count, so that reads which succeed elsewhere in the log cannot hide an unreadable sector.
    """
    failed_reads, key = log.checks.failed_reads, (file, position, length)
    failures = failed_reads.pop(key, 0)
    if isinstance(loaded, Failed):
        failed_reads[key] = failures + 1
        if failed_reads[key] >= UNREADABLE:
            log.mark_damaged()
        if len(failed_reads) > FAILED_READS_MAX:
            del failed_reads[next(iter(failed_reads))]
    return data_of(loaded)


def written_end(log: LogState, segment: Segment) -> int:
    """Return the position up to which a segment's file is written."""
    if not log.segments:
        raise Moved  # retention or DeleteRecords removed all segments
    if segment.base_offset >= log.written_offset:
        return 0
    is_newest = segment is log.segment_before(log.written_offset)
    return log.head.written_position if is_newest else segment.size_bytes


def read_batch(log: LogState, segment: Segment, position: int, header: Header) -> Script[Batch]:
    """Read and check the batch at `position`."""
    view = memoryview((yield from read(log, segment, position, header.size_bytes)))
    return view, check_in_file(view, 0, position)


def each_batch(
    log: LogState,
    segment: Segment,
    position: int,
    end: int,
    take: Callable[[Header, memoryview], None],
    *,
    is_direct: bool = False,
) -> Script[None]:
    """Check every batch from `position` to `end`, a batch boundary, and pass it to `take`."""
    length = CHECK_BYTES
    while position < end:
        loaded = yield from read(log, segment, position, min(length, end - position), is_direct=is_direct)
        data = memoryview(loaded)
        used = 0
        while used + HEADER_BYTES <= len(data):
            size = size_at(data, used)[1]
            # The batch continues beyond this read, so the next read begins with it.
            if len(data) < used + size <= end - position:
                break
            take(check_in_file(data, used, position), data[used : used + size])
            used += size
        if used == 0 and len(data) < min(length, end - position):
            raise CorruptRecord(position, "the file is shorter than it was")
        if used == 0 and len(data) == end - position:
            raise CorruptRecord(position, "no whole batch is left")
        # If not even one batch has fitted, read exactly that batch next.
        length = CHECK_BYTES if used else size_at(data, 0)[1]
        position += used


def check_in_file(data: memoryview, start: int, data_position: int) -> Header:
    """Like `check`, but an error names the batch's position in the file, where `data` begins at `data_position`."""
    try:
        return check(data, start)
    except CorruptRecord as error:
        raise CorruptRecord(data_position + start, error.reason) from None


def some_batches(
    log: LogState, segment: Segment, position: int, end: int, size_bytes: int, take: Callable[[Batch], None]
) -> Script[None]:
    """Check batches from `position` on and pass them to `take`, up to `end` or until `size_bytes` are reached."""

    def count(header: Header, batch: memoryview) -> None:
        nonlocal size_bytes
        take((batch, header))
        size_bytes -= len(batch)
        if size_bytes <= 0:
            raise _LimitReached

    with suppress(_LimitReached):
        yield from each_batch(log, segment, position, end, count)
