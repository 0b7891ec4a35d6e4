"""The newest batches of a segment, while they are only in memory and in the journal (`write_behind.py`)."""

from typing import Protocol

from rafka.core.effects import HashBatches, PutObject, Read, ReadDirect, Rename, Sync, Truncate, Unlink, Write
from rafka.core.log.segment import Segment
from rafka.core.machine import Owner
from rafka.core.shape import field, mutable
from rafka.core.types import NO_ANSWER, Token
from rafka.speedups import hot

FileOperation = Write | Sync | Truncate | Read | ReadDirect | HashBatches | Rename | Unlink | PutObject
"""The effects that may use the bytes of a segment."""


class BufferOwner(Owner, Protocol):
    """A log, as its buffer knows it. It is told of each completed Write."""

    def forget_buffer(self) -> None:
        """Handle the end of the buffer."""

    def leave_journal(self) -> bool:
        """Ask for a checkpoint."""


@hot
@mutable(repr=False)
class WriteBuffer:
    """The batches of a segment from file position `start` to `end`. The file is known to have all earlier ones."""

    log: BufferOwner
    segment: Segment
    start: int
    end: int
    due_at: int
    """The monotonic time at which the batches are to be written, however few they are."""
    batches: list[bytes] = field(factory=list)
    """Copies, because a view would keep a whole receive buffer alive."""
    token: Token = NO_ANSWER
    """The Write in flight, which has the first `writing_count` batches, of `writing_bytes` together."""
    writing_count: int = 0
    writing_bytes: int = 0
    has_failed: bool = False
    """Whether the last Write has failed."""
    waiting: list[tuple[int, FileOperation]] = field(factory=list)
    """The operations that are held back, in their order, each with the position that the file must reach first."""

    @hot
    def read(self, start: int, end: int) -> bytes:
        """Return the bytes between two file positions, as far as they exist. `start` is not below the buffer's."""
        # Consumers ask for the newest batches, so the search begins at the end.
        batches = self.batches
        first = after_last = len(batches)
        first_position = self.end
        while first_position > start:
            if first_position >= end:
                after_last = first
            first -= 1
            first_position -= len(batches[first])
        data: bytes = batches[first] if after_last == first + 1 else b"".join(batches[first:after_last])
        return data[start - first_position : end - first_position]
