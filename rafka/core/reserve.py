"""The disk reserve: space that is set aside for the operations that must succeed before a full disk can be freed.

Producers are refused long before the disk is full (`node/free_space.py`). The reserve is for a disk that fills up
nevertheless, usually through another program. It allows a start and a deletion, and nothing else:

    purpose        operations                                                         share of the reserve
    checkpoints    the log start offset, producer snapshots, elections, new names     all
    metadata       the metadata log: a start, a changed setting, a deleted topic      1/2
    recovery       a start's rewrite of a segment, if the file system copies on write 1/2
    hash trees     the tree of a topic with receipts, which retention may not pass    1/4

The shares keep a purpose that clients can repeat without end from starving the others. This module only keeps the
account. The I/O drivers of the broker and of the simulator consult it when an operation finds the disk full, and
return freed space to the reserve before anybody else gets it.
"""

from enum import Enum, auto
from typing import Final

from rafka.core.effects import MakeDir, Rename, Write
from rafka.core.log.directory import RECEIPTS_PREFIX, STRAY
from rafka.core.log.formats.checkpoint import TEMPORARY
from rafka.core.log.segment import SUFFIX
from rafka.core.metadata.topics.names import CLUSTER_METADATA

BLOCK_BYTES: Final = 4 << 10
BYTES_MIN: Final = 128 << 10
BYTES_MAX: Final = 2 << 20


class Purpose(Enum):
    """What an operation that may use the reserve is for."""

    CHECKPOINTS = auto()
    METADATA = auto()
    RECOVERY = auto()
    HASH_TREES = auto()


_SHARES: Final = {
    Purpose.CHECKPOINTS: 1,
    Purpose.METADATA: 0.5,
    Purpose.RECOVERY: 0.5,
    Purpose.HASH_TREES: 0.25,
}


class Reserve:
    """Tracks how much of one disk's reserve is left, and which purposes have used the rest."""

    def __init__(self, size_bytes: int) -> None:
        self.size_bytes = size_bytes
        """The bytes that are left."""
        self._largest_bytes = size_bytes
        self._taken: list[tuple[Purpose, int]] = []
        """The purpose and size of each withdrawal that has not been returned yet, oldest first."""

    def take(self, effect: Write | Rename | MakeDir, file_bytes: int = 0) -> bool:
        """Withdraw the blocks for an operation if its purpose may have them. Return whether it may.

        `file_bytes` is the present size of the file that a write goes to.
        """
        purpose = purpose_of(effect, file_bytes)
        if purpose is None:
            return False
        written_bytes = sum(map(len, effect.buffers)) if isinstance(effect, Write) else 0
        wanted = (written_bytes // BLOCK_BYTES + 1) * BLOCK_BYTES
        spent = sum(size_bytes for other, size_bytes in self._taken if other is purpose)
        if wanted > min(self.size_bytes, self._largest_bytes * _SHARES[purpose] - spent):
            return False
        self.size_bytes -= wanted
        self._taken.append((purpose, wanted))
        return True

    def resize(self, size_bytes: int) -> None:
        """Set the present size.

        Growth repays the latest withdrawals first, such as that of a write that has failed again.
        """
        growth, self.size_bytes = size_bytes - self.size_bytes, size_bytes
        self._largest_bytes = max(self._largest_bytes, size_bytes)
        while growth > 0 and self._taken:
            purpose, taken = self._taken.pop()
            if taken > growth:
                self._taken.append((purpose, taken - growth))
            growth -= taken


def reserve_bytes(volume_bytes: int) -> int:
    """Return the size of the reserve on a volume: a 1024th, within bounds."""
    return max(BYTES_MIN, min(volume_bytes // 1024 // BLOCK_BYTES * BLOCK_BYTES, BYTES_MAX))


def is_metadata_segment(name: str) -> bool:
    """Whether a path below the data directory names a segment of the metadata log."""
    return name.startswith(f"{CLUSTER_METADATA}-0/") and name.endswith(SUFFIX)


def purpose_of(effect: Write | Rename | MakeDir, file_bytes: int = 0) -> Purpose | None:
    """Return why an operation may use the reserve; None if it may not."""
    if isinstance(effect, Rename):
        return Purpose.CHECKPOINTS
    if isinstance(effect, MakeDir):
        # A replica's copies of truncated records are moved to such a directory before the replica is deleted.
        return Purpose.CHECKPOINTS if effect.file.endswith(STRAY) else None
    directory, _, name = effect.file.rpartition("/")
    if name.endswith(TEMPORARY):
        return Purpose.CHECKPOINTS
    if name.endswith(SUFFIX) and effect.position + sum(map(len, effect.buffers)) <= file_bytes:
        return Purpose.RECOVERY
    if is_metadata_segment(effect.file):
        return Purpose.METADATA
    return Purpose.HASH_TREES if directory and name.startswith(RECEIPTS_PREFIX) else None
