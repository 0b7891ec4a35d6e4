"""The limited space of a simulated disk, on which files take whole blocks.

A rename or a new directory needs a free block while it is performed, as on XFS. On a volume that copies on write, as
Btrfs does, an overwrite needs as many free blocks as it replaces. As with the real driver, part of the space is held
in a reserve, from which some operations may take when the rest is full.
"""

from rafka.core.effects import MakeDir, Rename, Write
from rafka.core.reserve import BLOCK_BYTES, Reserve, reserve_bytes


def blocks_bytes(size_bytes: int) -> int:
    """Return the space that a file of this size takes."""
    return -(-size_bytes // BLOCK_BYTES) * BLOCK_BYTES


class Volume:
    """A volume that has `free_bytes` left beside the reserve when its files take `used_bytes`."""

    def __init__(self, used_bytes: int, free_bytes: int, *, copies_on_write: bool = False) -> None:
        self._copies_on_write = copies_on_write
        self._wanted_bytes = reserve_bytes(used_bytes + free_bytes)
        self._reserve = Reserve(self._wanted_bytes)
        self.total_bytes = used_bytes + blocks_bytes(free_bytes) + self._wanted_bytes
        self.foreign_bytes = 0
        """The space that another program takes."""

    def free_bytes(self, used_bytes: int) -> int:
        """Return the space beside the reserve, which is refilled first."""
        unused_bytes = max(0, self.total_bytes - used_bytes - self.foreign_bytes)
        self._reserve.resize(min(self._wanted_bytes, unused_bytes))
        return unused_bytes - self._reserve.size_bytes

    def admits(self, effect: Write | Rename | MakeDir, file_bytes: int, used_bytes: int) -> bool:
        """Return whether an operation fits, if need be with the reserve. `file_bytes` is the size of a written file."""
        needed_bytes = self._needed_bytes(effect, file_bytes)
        return needed_bytes <= self.free_bytes(used_bytes) or self._reserve.take(effect, file_bytes)

    def _needed_bytes(self, effect: Write | Rename | MakeDir, file_bytes: int) -> int:
        if not isinstance(effect, Write):
            return BLOCK_BYTES
        end = effect.position + sum(map(len, effect.buffers))
        if self._copies_on_write and end <= file_bytes:
            return blocks_bytes(end - effect.position)
        return max(0, blocks_bytes(end) - blocks_bytes(file_bytes))
