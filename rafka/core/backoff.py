"""Exponential backoff, for the broker, the clients and the connectors."""

from collections.abc import Callable
from typing import Generic, TypeVar

from rafka.core.shape import value

Duration = TypeVar("Duration", int, float)


@value
class Backoff(Generic[Duration]):
    """A series of pauses, each twice as long as the one before, up to a limit.

    A Backoff only computes: it reads no clock and counts no failures. The caller keeps either the number of failures
    (for `pause`) or the last pause (for `after`). The pauses have the unit of the two fields, so name a Backoff with
    its unit, as in `BACKOFF_MS`.
    """

    first: Duration
    longest: Duration
    """No pause is longer than this, not even the first."""
    doublings_max: int = 16
    """`pause` doubles at most this often, so that a long outage cannot overflow a float or build a huge integer."""

    def pause(self, earlier_failures: int) -> Duration:
        """Return the pause after a failure. `earlier_failures` is 0 for the first failure in a row."""
        return min(self.first * (1 << min(earlier_failures, self.doublings_max)), self.longest)

    def after(self, last_pause: Duration) -> Duration:
        """Return the pause that follows `last_pause`. The first pause follows 0."""
        return min(max(2 * last_pause, self.first), self.longest)


def with_jitter(pause_ns: int, draw_below: Callable[[int], int]) -> int:
    """Lengthen or shorten a pause at random by up to 20 %, so that clients that failed together do not retry together.

    `draw_below` is the caller's `Entropy.below`.
    """
    return pause_ns * 4 // 5 + draw_below(pause_ns * 2 // 5 + 1)
