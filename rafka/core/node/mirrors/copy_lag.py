"""Measures how far, in time, the copy of a partition is behind its source."""

from rafka.core.log.log import Log
from rafka.core.shape import mutable
from rafka.core.time_units import MS
from rafka.core.types import Now


@mutable
class CopyLag:
    """The moments at which a mirrored partition had everything that its source had.

    A busy copy may never be level with its source. So the source's end is remembered as a goal, and when the copy
    reaches that goal, it counts as caught up at the time at which the goal was seen.
    """

    caught_up_ns: int
    """The last time at which everything that the source had was also committed here. The lag is measured from it."""
    _has_begun_empty: bool = False
    """Whether the copy has never been known to be complete, so that `caught_up_ns` is only when it began."""
    _goal: tuple[int, int] | None = None
    """A high watermark of the source that is not committed here yet, and the time at which it was seen."""
    _tombstones_since_ns: int | None = None
    """The source wrote every tombstone that this log still needs after this time. None if no such time is known."""

    @classmethod
    def of_new_leader(cls, log: Log, point_ms: int, now: Now) -> "CopyLag":
        """Return the lag of a leader that has not heard from the source yet.

        The copy is as recent as its newest record or as the mirror's consistent point, whichever is later. It may have
        neither.
        """
        known_ms = max(point_ms, log.newest_timestamp)
        age_ms = max(now.wall - known_ms, 0) if known_ms >= 0 else 0
        return cls(now.mono - age_ms * MS, known_ms < 0)

    def age_ms(self, log: Log, now: Now) -> int:
        """Return how long ago the copy was complete. During a first copy, that is the age of its newest record.

        Returns -1 while a first copy has no record.
        """
        age_ms = max(now.mono - self.caught_up_ns, 0) // MS
        if not self._has_begun_empty:
            return age_ms
        return -1 if log.newest_timestamp < 0 else max(age_ms, now.wall - log.newest_timestamp)

    def source_answered(self, source_end: int, high_watermark: int, now: Now) -> None:
        """Compare the source's current end offset with this partition's high watermark."""
        if high_watermark >= source_end:
            self._caught_up(now.mono)
        elif self._goal is None:
            self._goal = source_end, now.mono

    def committed(self, high_watermark: int) -> None:
        """Note that this partition's high watermark has risen."""
        if self._goal is not None and high_watermark >= self._goal[0]:
            self._caught_up(self._goal[1])

    def _caught_up(self, at_ns: int) -> None:
        self.caught_up_ns = at_ns
        self._has_begun_empty = False
        self._tombstones_since_ns = at_ns
        self._goal = None

    def may_miss_tombstones(self, log: Log, now: Now) -> bool:
        """Whether the copy is so late that the source may have removed tombstones that this compacted log needs.

        An empty log needs no tombstones for records that it has not got yet. A new leader does not know when the
        log was last caught up, and uses the time of the last append instead.
        """
        if log.log_start_offset == log.log_end_offset:
            self._tombstones_since_ns = now.mono
        elif self._tombstones_since_ns is None:
            self._tombstones_since_ns = now.mono - max(now.wall - log.last_append_ms(), 0) * MS
        return now.mono - self._tombstones_since_ns > log.config.delete_retention_ms * MS
