"""The limited space of a simulated disk, on which files take whole blocks.

As with the real driver, part of the space is held in a reserve, from which some writes may take when the rest is
full.
"""

from rafka.core.effects import Write
from rafka.core.reserve import BLOCK_BYTES, Reserve, reserve_bytes


def blocks_bytes(size_bytes: int) -> int:
    """Return the space that a file of this size takes."""
    return -(-size_bytes // BLOCK_BYTES) * BLOCK_BYTES


class Volume:
    """A volume that has `free_bytes` left for clients when its files take `used_bytes`."""

    def __init__(self, used_bytes: int, free_bytes: int) -> None:
        self._wanted_bytes = reserve_bytes(used_bytes + free_bytes)
        self._reserve = Reserve(self._wanted_bytes)
        self._used_bytes = used_bytes
        self.total_bytes = used_bytes + blocks_bytes(free_bytes) + self._wanted_bytes

    def free_bytes(self, used_bytes: int) -> int:
        """Return the space beside the reserve, which first gets what was freed since the last call."""
        reserve = self._reserve
        if used_bytes < self._used_bytes:
            reserve.resize(max(reserve.size_bytes, min(self._wanted_bytes, self.total_bytes - used_bytes)))
        self._used_bytes = used_bytes
        return max(0, self.total_bytes - used_bytes - reserve.size_bytes)

    def admits(self, write: Write, file_bytes: int, used_bytes: int) -> bool:
        """Return whether a write to a file of this size fits, if need be with the reserve."""
        end = write.position + sum(map(len, write.buffers))
        needed = max(0, blocks_bytes(end) - blocks_bytes(file_bytes))
        while needed > self.free_bytes(used_bytes):
            if not self._reserve.take(write):
                return False
        self._used_bytes += needed
        return True
