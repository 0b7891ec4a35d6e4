"""The offsets and epochs of a forced quorum: one replica that an operator made the only voter.

That is the way to recover after the other voters are lost. They may have had longer logs and higher epochs, and may
return. The forced log therefore begins with a snapshot far beyond any offset and epoch that they can have reached.
A returning replica is then simply behind: it is fenced, and fetches the snapshot. No offset is used twice, and so
no broker epoch either, because a broker epoch is the offset of its registration.
"""

from typing import Final

from rafka.core.raft.messages import SnapshotId

GENERATION_BITS: Final = 40
"""The bits of an offset above these count how often the quorum was forced before it."""
EPOCH_GAP: Final = 1 << 23
"""The number of epochs that a forced quorum skips."""


def generation_of(offset: int) -> int:
    """Return how often the quorum was forced before an offset; 0 for a negative one."""
    return max(offset, 0) >> GENERATION_BITS


def forced_after(end_offset: int, epoch: int) -> SnapshotId:
    """Return the id of the snapshot that follows a log, for a replica in `epoch`."""
    return SnapshotId((generation_of(end_offset) + 1) << GENERATION_BITS, epoch + EPOCH_GAP)


def is_superseded(last_epoch: int, epoch: int) -> bool:
    """Whether a log that ends in `last_epoch` is from before a forced quorum, to which `epoch` belongs."""
    return epoch - last_epoch >= EPOCH_GAP // 2
