"""The number of records in a turn. Heartbeats and commits run between turns, so a turn must be short.

The machine has no clock, but the next turn tells it how long the last one took.
"""

from collections.abc import Sequence
from typing import Final, TypeVar

from rafka.client.network.network_client import MS
from rafka.core.types import MonoNs, Now

T = TypeVar("T")
TURN_NS: Final = 10 * MS
SLOW_NS: Final = 100 * MS


class TurnPacing:
    """budget: the records of this turn; is_slow: whether a single record takes as long as many round trips."""

    def __init__(self, most: int) -> None:
        self.budget = 1
        self.is_slow = False
        self._most = most
        self._began = MonoNs(0)
        self._count = self._turns = 0

    def begin_turn(self, now: Now) -> None:
        """Fit the budget to the last turn's pace. It doubles at most, and only after it was used up."""
        if self._count:
            record_ns = max((now.mono - self._began) // self._count, 1)
            ceiling = min(max(2 * self._count, self.budget), self._most)
            self.budget, self.is_slow = max(min(TURN_NS // record_ns, ceiling), 1), record_ns > SLOW_NS
        self._began, self._count = now.mono, 0

    def count(self, records: int) -> None:
        """Note the records of this turn."""
        self._count = records

    def in_turn(self, tasks: Sequence[T]) -> list[T]:
        """Return tasks so that each is the first as often as the others."""
        self._turns += 1
        first = self._turns % len(tasks)
        return [*tasks[first:], *tasks[:first]]
