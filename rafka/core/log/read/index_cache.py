"""The node's bounded cache of segment indexes, which keeps those of the most recently searched segments.

The offset index of a full segment of small batches takes 2 MiB, so only a few fit. A consumer that replays more
partitions than that would have each index loaded again for each fetch. An evicted segment therefore keeps its links
and a sample of its index (`Segment.coarsen`), about 80 KiB, which serve a search by offset with a few more reads.
"""

from collections.abc import Iterable

from rafka.core.log.formats.index import OFFSET_ENTRY_BYTES, TIME_ENTRY_BYTES
from rafka.core.log.segment import Segment

BYTES_MAX = 8 << 20
COARSE_BYTES_MAX = 24 << 20
LINK_BYTES = 16
"""The memory for one link: an entry of a segment's checksum file (`formats/chain.py`)."""
OVERHEAD_BYTES = 1 << 10


class IndexCache:
    """Tracks the segments whose indexes have been loaded from disk, and unloads the least recently used."""

    __slots__ = ("_bytes_max", "_coarse", "_coarse_bytes", "_segments", "size_bytes")

    def __init__(self, bytes_max: int = BYTES_MAX) -> None:
        self._bytes_max = bytes_max
        self._segments: dict[Segment, int] = {}
        """The memory in bytes of each segment with a whole index, least recently used first."""
        self.size_bytes = 0
        self._coarse: dict[Segment, int] = {}
        """The same for the segments that have only a sample."""
        self._coarse_bytes = 0

    def use(self, segment: Segment) -> None:
        """Record a search in a segment, and evict others if the cache is full."""
        self.forget((segment,))
        if segment.coarse is not None:
            self._add_coarse(segment)
            return
        self._segments[segment] = _memory_of(segment)
        self.size_bytes += self._segments[segment]
        while self.size_bytes > self._bytes_max and len(self._segments) > 1:
            oldest = next(iter(self._segments))
            self.size_bytes -= self._segments.pop(oldest)
            oldest.coarsen()
            if oldest.coarse is not None:
                self._add_coarse(oldest)

    def forget(self, segments: Iterable[Segment]) -> None:
        """Stop tracking segments. The cache would otherwise keep removed ones in memory until it is full."""
        for segment in segments:
            self.size_bytes -= self._segments.pop(segment, 0)
            self._coarse_bytes -= self._coarse.pop(segment, 0)

    def _add_coarse(self, segment: Segment) -> None:
        self._coarse[segment] = _memory_of(segment)
        self._coarse_bytes += self._coarse[segment]
        while self._coarse_bytes > COARSE_BYTES_MAX and len(self._coarse) > 1:
            oldest = next(iter(self._coarse))
            self._coarse_bytes -= self._coarse.pop(oldest)
            oldest.forget_saved()


def _memory_of(segment: Segment) -> int:
    entry_count = len(segment.offsets)
    if segment.coarse is not None:
        entry_count += len(segment.coarse[0])
    index_bytes = OFFSET_ENTRY_BYTES * entry_count + TIME_ENTRY_BYTES * len(segment.times)
    return index_bytes + LINK_BYTES * len(segment.link_positions) + OVERHEAD_BYTES
