"""A sequential read of a whole recovered segment, to load a shard's state or the Raft log."""

from collections.abc import Callable

from rafka.core.effects import Read
from rafka.core.errors import CorruptRecord
from rafka.core.events import Loaded
from rafka.core.log.directory import ensure
from rafka.core.log.segment import Segment
from rafka.core.record.batch import HEADER_BYTES, Header, check, size_at
from rafka.core.script import Script

READ_BYTES = 1 << 20


def walk(
    segment: Segment,
    take: Callable[[memoryview, Header], None],
    end: int | None = None,
    step_bytes: int = READ_BYTES,
) -> Script[None]:
    """Check every batch of a segment and give it to `take`, in order. Raises StorageError, CorruptRecord.

    end: the written position when the replay started; None if the segment is not being written.
    step_bytes: after this many, the next batch waits for a later turn.
    """
    position, length = 0, READ_BYTES
    while position < (segment.size_bytes if end is None else end):
        loaded = yield Read(segment.file, position, length)
        ensure(loaded)
        assert isinstance(loaded, Loaded)
        view = memoryview(loaded.data)
        if end is not None:
            view = view[: end - position]
        used, pause_at = 0, step_bytes
        while len(view) - used >= HEADER_BYTES:
            size = size_at(view, used)[1]
            if used + size > len(view):
                break
            if used >= pause_at:
                pause_at = used + step_bytes
                yield Read(segment.file, 0, 1)
            batch = view[used : used + size]
            take(batch, check(batch))
            used += size
        if used == 0 and len(view) < length:
            raise CorruptRecord(position, f"{segment.file} ends inside a batch")
        length = READ_BYTES if used else max(READ_BYTES, size_at(view, 0)[1])
        position += used
