"""The time by which a node deletes data: the wall clock, except that it does not follow a leap at once.

Retention and every other expiry compare stored timestamps with the present. A wall clock that is set a month ahead
for a few seconds would therefore delete everything. So after a leap, the expiry time stays behind the wall clock:

    for the grace period    it goes on from where it was, which leaves time to correct the clock
    for the next 24 hours   it runs 24 times as fast, until it has reached the wall clock
    afterwards              it is the wall clock, so that even a leap of decades ends

A node cannot tell a leap from a suspended machine, or from a long downtime, and treats all three alike. That delays
deletions, and never brings one forward. If the wall clock is set back, the expiry time follows at once.
"""

from collections.abc import Callable
from typing import Final

from rafka.core.shape import mutable
from rafka.core.types import Now, WallMs

LEAP_MS: Final = 15 * 60_000
"""A smaller step of the wall clock is followed at once."""
CATCH_UP_SPEED: Final = 24
CATCH_UP_MS_MAX: Final = 24 * 3_600_000


@mutable(repr=False)
class ExpiryClock:
    """Derives the expiry time from the node's clocks. It looks for a leap whenever it is read."""

    grace_ms: int = 0
    """clock.leap.grace.ms. With 0, the expiry time is always the wall clock."""
    leap_ms: int = 0
    """How far the wall clock was ahead of the expiry time after its last leap; 0 once that gap is closed."""
    leapt_at_ms: int = 0
    """The wall time at which that leap was noticed."""
    on_change: Callable[[Now], None] | None = None
    """Called when a gap has opened, has changed by another leap, or has closed."""
    _last_read: Now | None = None

    @property
    def behind_ms(self) -> int:
        """How far the expiry time was behind the wall clock when it was last read."""
        return 0 if self._last_read is None else self._gap_ms(self._last_read.wall)

    def time(self, now: Now) -> WallMs:
        """Return the time with which to decide what has expired."""
        if not self.grace_ms:
            return now.wall
        last_read, self._last_read = self._last_read, now
        expected_ms = now.wall if last_read is None else last_read.at(now.mono).wall
        if abs(now.wall - expected_ms) > LEAP_MS:
            self._set_gap(self._gap_ms(expected_ms) + now.wall - expected_ms, now)
        elif self.leap_ms and not self._gap_ms(now.wall):
            self._set_gap(0, now)
        return WallMs(now.wall - self._gap_ms(now.wall))

    def resume(self, stopped_at_ms: int, now: Now) -> None:
        """Take the downtime since a wall time for a leap. `leap_ms` and `leapt_at_ms` are those of that time.

        The downtime also counts towards closing an earlier gap. Otherwise a node that only ever runs for less than
        the grace period would never delete anything.
        """
        self._last_read = now
        downtime_ms = now.wall - stopped_at_ms
        if abs(downtime_ms) > LEAP_MS:
            self._set_gap(self._gap_ms(now.wall) + downtime_ms, now)
        elif self._gap_ms(now.wall) and self.on_change is not None:
            self.on_change(now)

    def _gap_ms(self, wall_ms: int) -> int:
        """Return how far the expiry time is behind the wall clock at a wall time, without another leap."""
        catching_up_ms = max(0, wall_ms - self.leapt_at_ms - self.grace_ms)
        if catching_up_ms >= CATCH_UP_MS_MAX:
            return 0
        return max(0, self.leap_ms - (CATCH_UP_SPEED - 1) * catching_up_ms)

    def _set_gap(self, gap_ms: int, now: Now) -> None:
        had_gap = self.leap_ms > 0
        self.leap_ms = gap_ms if gap_ms > LEAP_MS else 0
        self.leapt_at_ms = now.wall
        if (had_gap or self.leap_ms) and self.on_change is not None:
            self.on_change(now)
