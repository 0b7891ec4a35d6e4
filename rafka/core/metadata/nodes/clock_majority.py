"""Detects a wrong wall clock by majority.

The active controller compares the brokers' clocks and its own by their readings: the ms by which a clock was
ahead of the controller's monotonic clock when the heartbeat arrived. The monotonic clock never jumps, so
readings from different times are comparable, and the controller's wall clock has no special weight. Without a
majority, as with two differing clocks, there is no verdict.
"""

from collections.abc import Iterable
from typing import Final

from rafka.core.types import Now
from rafka.speedups import hot

APART_MS: Final = 60_000
"""The largest difference between agreeing clocks. A heartbeat may take seconds to arrive, and the limits that
depend on wall time (future timestamps, retention) are measured in hours."""


@hot
def reading_of(clock_ms: int, now: Now) -> int:
    """Return the ms by which a wall clock is ahead of the local monotonic clock. `now` is when `clock_ms` arrived."""
    return clock_ms - now.mono // 1_000_000


def agreed(readings: Iterable[int]) -> int | None:
    """Return the median if more than half of the clocks agree with one another, and otherwise None.

    Every majority contains the median, so a clock more than APART_MS from it belongs to no majority.
    """
    ordered = sorted(readings)
    half = len(ordered) // 2
    # Each pair is the first and the last of `half + 1` consecutive readings, which is a majority.
    is_majority = any(last - first <= APART_MS for first, last in zip(ordered, ordered[half:], strict=False))
    return ordered[half] if is_majority else None
