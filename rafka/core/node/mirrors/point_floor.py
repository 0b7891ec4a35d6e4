"""What a partition's leader knows about the consistent points to which its copy can be truncated.

A failover to a point must not remove records from the object store, since it could not fill the gap that dropping
whole objects leaves. So a tiered copy uploads only its *final* records, which every present or future point keeps
together with the outcome of their transactions.
"""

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

    awaits_points: bool = False
    """Whether the mirror makes points that could truncate this copy."""
    stored_stable: int | None = None
    """The partition's last stable offset in the stored point; None if that point lacks the partition."""
    _final_end: int | None = None
    """The last stable offset that the copy had when it was last within `least_end`; None before the first answer."""

    def confirmed(self, source_epoch: int, source_end: int) -> None:
        """Note that the source has the same history as the copy."""
        self.confirmed_epoch = source_epoch
        if self.least_end < 0:  # an earlier leader may have found records missing
            self.least_end = source_end

    def found_gap(self, source_end: int) -> None:
        """Note that the source no longer has some of the offsets that are being copied."""
        self.least_end = max(self.least_end, source_end)

    def final_end(self, stable: int, high_watermark: int, source_end: int) -> int:
        """Return the end of the copy's final records, and rule out the points that would remove any of them."""
        if self.awaits_points and self.stored_stable is not None:
            return self.stored_stable
        # A backlog may be larger than the disk, so it cannot wait for the first point.
        if not self.awaits_points or self._final_end is None:
            self.least_end = max(self.least_end, source_end, high_watermark)
        if self._final_end is None or high_watermark <= self.least_end:
            self._final_end = stable
        return self._final_end
