"""The node's bounded cache of complete segment indexes, which keeps those of the most recently searched segments."""

from rafka.core.log.segment import Segment

BYTES_MAX = 16 << 20
LINK_BYTES = 16
"""The memory for one link: an entry of a segment's checksum file (`formats/chain.py`)."""
OVERHEAD_BYTES = 1 << 10


class IndexCache:
    """Tracks the segments whose indexes have been loaded from disk, and unloads the least recently used."""

    __slots__ = ("_bytes_max", "_segments", "size_bytes")

    def __init__(self, bytes_max: int = BYTES_MAX) -> None:
        self._bytes_max = bytes_max
        self._segments: dict[Segment, int] = {}
        """The memory in bytes that each segment's indexes take, least recently used first."""
        self.size_bytes = 0

    def use(self, segment: Segment) -> None:
        """Record a search in a segment, and evict others if the cache is full."""
        self.size_bytes -= self._segments.pop(segment, 0)
        size = segment.offset_bytes + segment.time_bytes + OVERHEAD_BYTES
        size += LINK_BYTES * len(segment.link_positions)
        self._segments[segment] = size
        self.size_bytes += size
        while self.size_bytes > self._bytes_max and len(self._segments) > 1:
            oldest = next(iter(self._segments))
            self.size_bytes -= self._segments.pop(oldest)
            oldest.forget_saved()
