"""The state of every offset of a share partition from its start offset on, as a list of adjacent ranges."""

from bisect import bisect_right
from operator import attrgetter
from typing import Final

from rafka.core.shape import evolve, mutable
from rafka.core.share.state import ACKNOWLEDGED, ARCHIVED, AVAILABLE

ENDLESS: Final = 1 << 64
"""The last offset of the final range, beyond any offset in a request."""
_FIRST_OFFSET: Final = attrgetter("first_offset")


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
    released_at: int = 0
    """The time from which the pause before the next delivery is counted."""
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
    """Ranges without holes. The final one is endless, and holds the records that were never delivered."""

    def __init__(self, start_offset: int) -> None:
        self.ranges = [InFlightRange(start_offset, ENDLESS)]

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
            count += 1
        del self.ranges[:count]

    def merge_complete(self) -> None:
        """Join adjacent complete ranges.

        The joined range has the highest state and count of its parts, so it replaces them at the share coordinator.
        """
        merged: list[InFlightRange] = []
        for span in self.ranges:
            if merged and span.is_complete and (lower := merged[-1]).is_complete:
                lower.last_offset = span.last_offset
                lower.state = max(lower.state, span.state)
                lower.delivery_count = max(lower.delivery_count, span.delivery_count)
                lower.version = max(lower.version, span.version)
            else:
                merged.append(span)
        self.ranges = merged

    def _index(self, offset: int) -> int:
        return max(bisect_right(self.ranges, offset, key=_FIRST_OFFSET) - 1, 0)

    def _split(self, offset: int) -> None:
        index = self._index(offset)
        lower = self.ranges[index]
        if lower.first_offset < offset:
            self.ranges.insert(index + 1, evolve(lower, first_offset=offset))
            lower.last_offset = offset - 1
