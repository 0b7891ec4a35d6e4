"""A queue that serves first whoever will have used the least after being served.

Source: Demers, Keshav and Shenker, "Analysis and Simulation of a Fair Queueing Algorithm".
"""

from heapq import heappop, heappush
from typing import Final, Generic, Protocol, TypeVar

from rafka.core.shape import field, mutable

CREDIT: Final = 1_000_000
"""The most by which a member that returns after a pause is ahead of the others.

A quiet client thus goes first, but cannot save up for a burst.
"""


class Competitor(Protocol):
    """A member of a fair queue."""

    usage: int
    """What it has used while others waited. Its owner adds to this."""


M = TypeVar("M", bound=Competitor)


@mutable(repr=False)
class FairQueue(Generic[M]):
    """The members that wait, in the order of their expected usage, and then of their arrival."""

    _heap: list[tuple[int, int, int, M]] = field(factory=list)
    """The expected usage, the number of the arrival, the usage on arrival, and the member."""
    _arrivals: int = 0
    _usage_served: int = 0
    """The highest usage with which a member has reached the front."""

    def __len__(self) -> int:
        return len(self._heap)

    def push(self, member: M, expected_cost: int = 0) -> None:
        """Add a member that is not in the queue. A small cost lets it overtake a crowd that has only just arrived."""
        member.usage = max(member.usage, self._usage_served - CREDIT)
        self._arrivals += 1
        heappush(self._heap, (member.usage + expected_cost, self._arrivals, member.usage, member))

    def pop(self) -> M:
        """Remove and return the member whose turn it is."""
        _, _, usage, member = heappop(self._heap)
        self._usage_served = max(self._usage_served, usage)
        return member
