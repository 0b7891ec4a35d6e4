"""Chooses how many records the engine processes in one piece of work.

Commits and fetches begin only between two pieces, so a piece must be short. The engine has no clock of its own, but
the driver tells it how long each piece has taken.
"""

from collections.abc import Sequence
from typing import Final, TypeVar

from rafka.core.time_units import MS
from rafka.core.types import MonoNs, Now

T = TypeVar("T")
TURN_NS: Final = 10 * MS
"""How long a piece of work should take."""
SLOW_NS: Final = 100 * MS
RECORDS_SHARE: Final = 3
"""After punctuations, waiting records get this many times as long as the punctuations took."""


class TurnPacing:
    """Adapts the size of a piece of work to the speed of the user's functions, and shares time with punctuations."""

    def __init__(self, most: int, *, has_batches: bool = False) -> None:
        self.budget = self._least = most if has_batches else 1  # a batch costs much the same with few records
        """The number of records in the next piece."""
        self.is_slow = False
        """Whether a single record takes longer than `SLOW_NS`."""
        self._most = most
        self._turns = 0
        self._has_records = self._has_punctuated = False
        self._share_ends = MonoNs(0)

    def end_records(self, count: int, taken_ns: int) -> None:
        """Fit the budget to the time that `count` records took. It at most doubles, and only if it was used up."""
        self._has_records, self._has_punctuated = count > 0, False
        if count:
            record_ns = max(taken_ns // count, 1)
            ceiling = min(max(2 * count, self.budget), self._most)
            self.budget = max(min(TURN_NS // record_ns, ceiling), self._least)
            self.is_slow = record_ns > SLOW_NS

    def end_punctuations(self, now: Now, taken_ns: int) -> None:
        """Note that punctuations took `taken_ns`, and reserve the time that follows for records."""
        self._has_punctuated, self._share_ends = True, MonoNs(now.mono + RECORDS_SHARE * taken_ns)

    def may_punctuate(self, now: Now) -> bool:
        """Return whether the records have had their share since the last punctuations, or have run out."""
        return not self._has_punctuated and (not self._has_records or self._share_ends <= now.mono)

    def in_turn(self, tasks: Sequence[T]) -> list[T]:
        """Return the tasks, rotated by one more place at each call, so that each is first equally often."""
        self._turns += 1
        first = self._turns % len(tasks)
        return [*tasks[first:], *tasks[:first]]
