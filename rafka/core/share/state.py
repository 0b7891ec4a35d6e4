"""The durable state of a share partition's records, as its leader and the share coordinator exchange it.

Of two states of one offset, the one with the larger (delivery count, delivery state) wins. A record only moves up in
that order, so writes may be repeated or reordered. Source: KIP-932; Kafka's `PersisterStateBatchCombiner`.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable
from heapq import heappop, heappush
from operator import attrgetter
from typing import Final, NamedTuple, Protocol

from rafka.core.types import Uuid

AVAILABLE: Final = 0
ACQUIRED: Final = 1
"""Known only to the leader, and never stored."""
ACKNOWLEDGED: Final = 2
ARCHIVING: Final = 3
"""On its way to the dead-letter queue."""
ARCHIVED: Final = 4

NO_START_OFFSET: Final = -1
"""The leader chooses the start offset by share.auto.offset.reset."""


class SharePartitionKey(NamedTuple):
    """One partition as one share group consumes it."""

    group_id: str
    topic_id: Uuid
    partition: int


class StateRange(NamedTuple):
    """Consecutive offsets in one state. The fields are those of the protocol's `StateBatch`."""

    first_offset: int
    last_offset: int
    delivery_state: int
    delivery_count: int


class AnyStateBatch(Protocol):
    """The `StateBatch` of any request, response or record."""

    first_offset: int
    last_offset: int
    delivery_state: int
    delivery_count: int


def state_ranges(batches: Iterable[AnyStateBatch]) -> list[StateRange]:
    """Convert the state batches of a message."""
    return [
        StateRange(batch.first_offset, batch.last_offset, batch.delivery_state, batch.delivery_count)
        for batch in batches
    ]


def combine(ranges: Iterable[StateRange], start_offset: int) -> list[StateRange]:
    """Return the winning state of each offset from `start_offset` on, in the fewest ascending ranges."""
    waiting = sorted(ranges, reverse=True)
    # A heap of the ranges that begin at or before `offset`. The count and state are negated to put the winner
    # first.
    begun: list[tuple[int, int, int]] = []
    combined: list[StateRange] = []
    offset = max(start_offset, 0)
    while waiting or begun:
        if not begun:
            offset = max(offset, waiting[-1].first_offset)
        while waiting and waiting[-1].first_offset <= offset:
            state_range = waiting.pop()
            heappush(
                begun, (-state_range.delivery_count, -state_range.delivery_state, state_range.last_offset)
            )
        count, state, last = -begun[0][0], -begun[0][1], begun[0][2]
        if last < offset:
            heappop(begun)
            continue
        if waiting:
            last = min(last, waiting[-1].first_offset - 1)
        # Extend the previous range if it is adjacent and has the same state and count.
        if combined and combined[-1][1:] == (offset - 1, state, count):
            offset = combined.pop().first_offset
        combined.append(StateRange(offset, last, state, count))
        offset = last + 1
    return combined


def combine_into(
    combined: list[StateRange], changes: list[StateRange], start_offset: int
) -> list[StateRange]:
    """Return `combine(combined + changes, start_offset)`, visiting only the ranges next to a change.

    `combined` must be a result of `combine`. It can have thousands of ranges while records wait for their retries.
    """
    last_offset = attrgetter("last_offset")
    ranges = combined[bisect_left(combined, start_offset, key=last_offset) :]
    ranges[:1] = combine(ranges[:1], start_offset)
    for change in changes:
        low = bisect_left(ranges, change.first_offset - 1, key=last_offset)
        high = bisect_right(ranges, change.last_offset + 1, key=attrgetter("first_offset"))
        ranges[low:high] = combine([*ranges[low:high], change], start_offset)
    return ranges
