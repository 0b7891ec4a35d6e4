"""Decides when the flight recorder begins a new segment.

A segment begins with a snapshot of the broker's state, the "frozen" machine. Freezing stops the event loop, so it is
done seldom. It fails while the machine runs a script, and is then tried again a little later.
"""

OVERRUN = 2
"""The space that is reserved for a segment, in multiples of its planned size."""
REST = 50
"""The minimum time between two freezes, in multiples of a freeze's duration, while the segment has space."""
FROZEN_SHARE = 4
"""The minimum size of a segment, in multiples of its frozen machine."""
TRIES = 16
"""Attempts to freeze per segment length."""


class SegmentSchedule:
    """The size of the active segment, and the size and time at which to freeze the machine for the next."""

    def __init__(self, segment_bytes: int) -> None:
        self.size_bytes = 0
        """The bytes that were recorded since the segment began."""
        self._usual_bytes = segment_bytes
        self._planned_bytes = segment_bytes
        """The planned size of the active segment, without its frozen machine."""
        self._freeze_at_bytes = segment_bytes
        self._rest_until_ns = 0

    def is_freeze_due(self, mono_ns: int) -> bool:
        """Return whether the segment is full, and either the last freeze is long ago or the reserved space is used."""
        if self.size_bytes < self._freeze_at_bytes:
            return False
        return mono_ns >= self._rest_until_ns or self.size_bytes >= OVERRUN * self._planned_bytes

    def freeze_at_once(self) -> None:
        """Make a freeze due now."""
        self._freeze_at_bytes = 0
        self._rest_until_ns = 0

    def freeze_failed(self, *, is_urgent: bool) -> None:
        """Schedule another attempt. An urgent one follows as soon as anything more was recorded."""
        step_bytes = 1 if is_urgent else self._planned_bytes // TRIES
        self._freeze_at_bytes = self.size_bytes + step_bytes

    def begin_segment(self, frozen_bytes: int, freeze_began_ns: int, freeze_ended_ns: int) -> int:
        """Plan the segment that follows a freeze, and return the space to reserve for it."""
        self.size_bytes = 0
        self._planned_bytes = max(self._usual_bytes, FROZEN_SHARE * frozen_bytes)
        self._freeze_at_bytes = frozen_bytes + self._planned_bytes
        self._rest_until_ns = freeze_ended_ns + REST * (freeze_ended_ns - freeze_began_ns)
        return frozen_bytes + OVERRUN * self._planned_bytes
