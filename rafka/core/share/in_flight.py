"""The state of every offset of a share partition from its start offset on, as a list of adjacent ranges."""

from bisect import bisect_left, bisect_right, insort
from enum import Enum, auto
from operator import attrgetter
from typing import Final

from rafka.core.shape import evolve, mutable
from rafka.core.share.state import ACKNOWLEDGED, ACQUIRED, ARCHIVED, ARCHIVING, AVAILABLE

ENDLESS: Final = 1 << 64
"""The last offset of the final range, beyond any offset in a request."""
_FIRST_OFFSET: Final = attrgetter("first_offset")


class Holder(Enum):
    """Who holds a lock, which decides whether a delivery counts if the lock is lost."""

    CONSUMER = auto()
    WORKER = auto()
    """A worker that may be running other jobs."""
    WORKER_ALONE = auto()
    """A worker that runs only this job."""


@mutable
class InFlightRange:
    """Consecutive offsets in one state."""

    first_offset: int
    last_offset: int
    state: int = AVAILABLE
    delivery_count: int = 0
    version: int = 0
    """The share partition's version at the last change that has to be stored."""
    member_id: str = ""
    """The holder of the acquisition lock."""
    locked_until: int = 0
    first_size: int = 0
    """The number of records that were first delivered together with these."""
    is_rejected: bool = False
    """Whether a consumer has rejected the records."""
    is_kept: bool = False
    """Whether the lock's holder has asked that the records are not discarded after their last delivery."""
    holder: Holder = Holder.CONSUMER
    losses: int = 0
    """How many deliveries in a row have ended without an acknowledgement. Not stored."""
    released_at: int = 0
    """The time from which the pause before the next delivery is counted."""
    retry_at: int = 0
    """The time at which that pause ends."""
    is_waiting: bool = False
    """Whether the records are available, but their pause has not ended."""

    @property
    def size(self) -> int:
        """The number of offsets."""
        return self.last_offset - self.first_offset + 1

    @property
    def is_complete(self) -> bool:
        """Whether the state is final."""
        return self.state in (ACKNOWLEDGED, ARCHIVED)


class InFlightRanges:
    """Ranges without holes. The final one is endless, and holds the records that were never delivered.

    Waiting records can keep thousands of ranges for minutes, so a request must not visit them all. Each incomplete
    range is therefore also in the list for its state, ordered by offset. Only `set_state` may change a state.
    """

    def __init__(self, start_offset: int) -> None:
        self.ranges = [InFlightRange(start_offset, ENDLESS)]
        self.ready = self.ranges.copy()
        """The available ranges that do not wait."""
        self.waiting: list[InFlightRange] = []
        self.acquired: list[InFlightRange] = []
        self.archiving: list[InFlightRange] = []
        self.complete_count = 0
        """The number of offsets in complete ranges."""
        self.waiting_count = 0
        """The number of offsets in `waiting`."""

    def set_state(self, span: InFlightRange, state: int, *, is_waiting: bool = False) -> None:
        """Change the state of an incomplete range."""
        old_list = self._list_of(span)
        assert old_list is not None
        del old_list[bisect_left(old_list, span.first_offset, key=_FIRST_OFFSET)]
        if is_waiting != span.is_waiting:
            self.waiting_count += span.size if is_waiting else -span.size
        span.state, span.is_waiting = state, is_waiting
        if (new_list := self._list_of(span)) is None:
            self.complete_count += span.size
        else:
            insort(new_list, span, key=_FIRST_OFFSET)

    def at(self, offset: int) -> InFlightRange:
        """Return the range of an offset; the first range for an offset before it."""
        return self.ranges[self._index(offset)]

    def overlapping(self, first: int, last: int) -> list[InFlightRange]:
        """Return the ranges that have any of these offsets."""
        return self.ranges[self._index(first) : bisect_right(self.ranges, last, key=_FIRST_OFFSET)]

    def isolate(self, first: int, last: int) -> list[InFlightRange]:
        """Split ranges where needed, and return those that have only these offsets."""
        self._split(first)
        self._split(last + 1)
        return self.overlapping(first, last)

    def drop_complete(self) -> None:
        """Move the start offset past the complete records."""
        count = 0
        while self.ranges[count].is_complete:
            self.complete_count -= self.ranges[count].size
            count += 1
        del self.ranges[:count]

    def merge_complete(self, first: int, last: int) -> None:
        """Join the adjacent complete ranges among these offsets and their two neighbours.

        The joined range has the highest state and count of its parts, so it replaces them at the share coordinator.
        """
        window = slice(self._index(first - 1), self._index(last + 1) + 1)
        merged: list[InFlightRange] = []
        for span in self.ranges[window]:
            if merged and span.is_complete and (lower := merged[-1]).is_complete:
                lower.last_offset = span.last_offset
                lower.state = max(lower.state, span.state)
                lower.delivery_count = max(lower.delivery_count, span.delivery_count)
                lower.version = max(lower.version, span.version)
            else:
                merged.append(span)
        self.ranges[window] = merged

    def _list_of(self, span: InFlightRange) -> list[InFlightRange] | None:
        if span.state == AVAILABLE:
            return self.waiting if span.is_waiting else self.ready
        if span.state == ACQUIRED:
            return self.acquired
        return self.archiving if span.state == ARCHIVING else None

    def _index(self, offset: int) -> int:
        return max(bisect_right(self.ranges, offset, key=_FIRST_OFFSET) - 1, 0)

    def _split(self, offset: int) -> None:
        index = self._index(offset)
        lower = self.ranges[index]
        if lower.first_offset < offset:
            upper = evolve(lower, first_offset=offset)
            lower.last_offset = offset - 1
            self.ranges.insert(index + 1, upper)
            if (same_state := self._list_of(upper)) is not None:
                insort(same_state, upper, key=_FIRST_OFFSET)
