"""What a partition's leader knows about the consistent points to which its copy can be truncated."""

from rafka.core.replication.follower import NO_EPOCH
from rafka.core.shape import mutable


@mutable
class PointFloor:
    """The two facts by which `PointRounds` decides whether a copy has the source's state at a point."""

    confirmed_epoch: int = NO_EPOCH
    """The last leader epoch in which the source has confirmed the copy. A point of another epoch may be of a history
    that the source has lost.
    """
    least_end: int = -1
    """No new point may end below this offset; -1 before the source's first answer.

    The copy may lack records that the source removed in favour of later ones, or because it had consumed them. Those
    later records are below this offset.
    """

    def confirmed(self, source_epoch: int, source_end: int) -> None:
        """Note that the source has the same history as the copy."""
        self.confirmed_epoch = source_epoch
        if self.least_end < 0:  # an earlier leader may have found records missing
            self.least_end = source_end

    def found_gap(self, source_end: int) -> None:
        """Note that the source no longer has some of the offsets that are being copied."""
        self.least_end = max(self.least_end, source_end)
