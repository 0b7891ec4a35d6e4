"""A sequential read of a whole log, which loads the state of a coordinator's partition or of the Raft log."""

from collections.abc import Callable

from rafka.core.effects import Read
from rafka.core.errors import CorruptRecord, ErrorCode
from rafka.core.log.compaction import swap
from rafka.core.log.read import index_loader, search
from rafka.core.log.read.segment_reader import check_in_file, data_of_read
from rafka.core.log.segment import Segment
from rafka.core.log.state import LogState
from rafka.core.record.batch import HEADER_BYTES, Header, size_at
from rafka.core.script import Script

READ_BYTES = 1 << 20
SEEK_BYTES_MIN = 16 << 10
"""A smaller segment is read from its beginning, even if the log starts inside it."""


def replay(
    log: LogState, take: Callable[[memoryview, Header], None], step_bytes: int = READ_BYTES
) -> Script[None]:
    """Give `take` each batch that the log has now, checked and as stored. Raises StorageError, CorruptRecord.

    All batches must have been written. The read begins near the log start offset, so the first batches may lie below
    it. After every `step_bytes`, the read gives way to the event loop for a turn.
    """
    yield from swap.wait_for_swap(log)
    log.replays += 1  # keeps the cleaner from removing segments that are still to be read
    generation = log.generation
    try:
        for segment, end in [(segment, segment.size_bytes) for segment in log.segments]:
            start = yield from _start_position(log, segment)
            yield from _walk(log, segment, take, range(start, end), step_bytes)
    except CorruptRecord:
        if log.generation == generation:  # otherwise the log was truncated under a new leader
            log.mark_damaged()
        raise
    finally:
        log.replays -= 1


def _start_position(log: LogState, segment: Segment) -> Script[int]:
    """Return a position before which a segment has only deleted batches; 0 if its index cannot be read."""
    offset = log.log_start_offset
    if offset <= segment.base_offset or segment.size_bytes < SEEK_BYTES_MIN:
        return 0

    def seek() -> Script[int]:
        if not segment.knows(offset):
            yield from index_loader.load(log, segment)
        return segment.near(offset)

    position = yield from search.with_retries(log, seek)
    return 0 if isinstance(position, ErrorCode) else position


def _walk(
    log: LogState, segment: Segment, take: Callable[[memoryview, Header], None], span: range, step_bytes: int
) -> Script[None]:
    position, end, length = span.start, span.stop, READ_BYTES
    while position < end:
        loaded = yield Read(segment.file, position, length)
        view = memoryview(data_of_read(log, segment.file, position, length, loaded))[: end - position]
        used, pause_at = 0, step_bytes
        while len(view) - used >= HEADER_BYTES:
            size = size_at(view, used)[1]
            if used + size > len(view):
                break
            if used >= pause_at:
                pause_at = used + step_bytes
                # The read only ends this turn; its result is not used.
                yield Read(segment.file, 0, 1)
            take(view[used : used + size], check_in_file(view, used, position))
            used += size
        if used == 0 and len(view) < length:
            raise CorruptRecord(position, f"{segment.file} ends inside a batch")
        length = READ_BYTES if used else max(READ_BYTES, size_at(view, 0)[1])
        position += used
