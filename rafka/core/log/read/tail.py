"""A dense index of a log's newest batches, which serves consumers at the log end without a search on disk."""

from array import array
from bisect import bisect_left, bisect_right

from rafka.speedups import hot

TAIL_BATCHES = 1024
"""A filled tail has between this many batches and twice as many."""
NEAR_BATCHES = 7
"""Most reads begin within this many batches of the last one."""


@hot
class Tail:
    """Base offsets and positions of the last batches, in order."""

    __slots__ = ("offsets", "positions")

    def __init__(self) -> None:
        self.offsets = array("q")
        self.positions = array("q")

    @hot
    def add(self, base_offset: int, position: int) -> None:
        """Add a batch, and drop the older half if the tail is full."""
        self.offsets.append(base_offset)
        self.positions.append(position)
        if len(self.offsets) >= 2 * TAIL_BATCHES:
            del self.offsets[:TAIL_BATCHES], self.positions[:TAIL_BATCHES]

    @hot
    def find(self, offset: int) -> int:
        """Return the index of the batch that holds `offset`, or -1 when it is older than all."""
        last = len(self.offsets) - 1
        if last < 0 or offset < self.offsets[0]:
            return -1
        # A bisection would visit memory that is in no cache.
        if last >= NEAR_BATCHES and offset >= self.offsets[last - NEAR_BATCHES]:
            while self.offsets[last] > offset:
                last -= 1
            return last
        return bisect_right(self.offsets, offset) - 1

    @hot
    def position_of(self, base_offset: int) -> int:
        """Return the position of the batch that begins exactly at `base_offset`; -1 if the tail has none."""
        if self.offsets and self.offsets[-1] == base_offset:
            return self.positions[-1]
        index = self.find(base_offset)
        return self.positions[index] if index >= 0 and self.offsets[index] == base_offset else -1

    def advance(self, offset: int) -> None:
        """Forget every batch that begins before `offset`."""
        index = bisect_left(self.offsets, offset)
        del self.offsets[:index], self.positions[:index]

    def truncate(self, offset: int) -> None:
        """Forget every batch that begins at `offset` or after."""
        index = bisect_left(self.offsets, offset)
        del self.offsets[index:], self.positions[index:]
