"""The operators that compare each row with a threshold which moves: the clock, or the value of a subquery.

They keep rows in the order of the compared value, so a move touches only the rows that it passes. The key of each
input row is the sort key of that value, in hexadecimal. See `sorted_rows.py`.

A change is a row with a weight: n adds the row n times, and a negative weight retracts it. The stores can keep several
groups of rows, and these operators use only the group `WHOLE`.
"""

from collections import Counter
from itertools import islice
from typing import NamedTuple

from rafka.sql.views.sorted_rows import AFTER_ALL, SortedRows, after
from rafka.sql.views.steps import TICK_ROWS_MAX, WHOLE, BatchStep, Evaluation, RowChanges, StoredBags
from rafka.streams.operators.operation import Push, Wiring

_BOUNDARY = b"b"


class ThresholdTest(NamedTuple):
    """The condition `value <operator> threshold`."""

    operator: str
    """One of <, <=, > and >=."""

    @property
    def passes_below(self) -> bool:
        return self.operator in ("<", "<=")

    def boundary(self, threshold: bytes | None) -> bytes:
        """Return the position that parts the rows which pass from the others, given the threshold's sort key."""
        if threshold is None:  # no row passes a comparison with NULL
            return b"" if self.passes_below else AFTER_ALL
        return after(threshold) if self.operator in ("<=", ">") else threshold


def filter_by_clock(
    test: ThresholdTest, threshold_at: Evaluation, start_ms: int, wiring: Wiring
) -> list[Push]:
    """Build the filter whose threshold rises with the wall clock. `threshold_at` reads a row with a time in ms.

    The store has the rows that the threshold has yet to reach. Those are part of the result if rows expire, and held
    back if rows become due. Until the first tick, the time is `start_ms`.
    """
    waiting = SortedRows(wiring.store.raw, b"w")

    def boundary_at(wall_ms: int) -> bytes:
        clock_row = f'{{"0":"{max(wall_ms, start_ms)}"}}'
        ((threshold,),) = threshold_at([clock_row])
        return test.boundary(threshold)

    boundary = boundary_at(start_ms)

    def push(key: str, change: tuple[str, int], time: int) -> None:
        row, weight = change
        sort_key = bytes.fromhex(key)
        # A retraction goes by what is stored, since the threshold may be ahead of the rows that a tick has handled.
        stored_weight = 0
        if weight < 0 or sort_key >= boundary:
            stored_weight = waiting.change(WHOLE, sort_key, row, weight)
        visible_weight = weight - stored_weight if test.passes_below else stored_weight
        if visible_weight:
            wiring.forward(None, (row, visible_weight), time)

    def tick(wall_ms: int) -> None:
        nonlocal boundary
        boundary = boundary_at(wall_ms)
        for reached in islice(waiting.between(WHOLE, end=boundary), TICK_ROWS_MAX):
            waiting.remove(WHOLE, reached)
            weight = reached.copies if test.passes_below else -reached.copies
            wiring.forward(None, (reached.row, weight), wall_ms)

    wiring.context.on_tick.append(tick)
    return [push]


def filter_by_subquery(test: ThresholdTest, threshold_of: Evaluation, wiring: Wiring) -> list[Push]:
    """Build the filter whose threshold `threshold_of` computes from the rows of the second input."""
    store = wiring.store.raw
    rows = SortedRows(store, b"0")
    subquery_rows = StoredBags(store, b"1")

    def move_boundary(old: bytes | None) -> bytes:
        """Compute the threshold again, and forward the rows that it has passed."""
        results = step.skipping_failures(
            lambda _: threshold_of(subquery_rows.rows(WHOLE).elements()), [WHOLE]
        )
        new = test.boundary(results[0][0] if results else None)
        if new != old:
            store.put(_BOUNDARY, new)
        if old is not None:
            sign = 1 if (new > old) == test.passes_below else -1
            for passed in rows.between(WHOLE, min(old, new), max(old, new)):
                wiring.forward(None, (passed.row, sign * passed.copies), step.time)
        return new

    def take(on_rows: RowChanges, on_subquery: RowChanges) -> None:
        boundary = store.get(_BOUNDARY)
        if on_subquery or boundary is None:
            subquery_rows.change(WHOLE, on_subquery.get(WHOLE, Counter()))
            boundary = move_boundary(boundary)
        for key, changes in on_rows.items():
            sort_key = bytes.fromhex(key)
            for row, weight in changes.items():
                rows.change(WHOLE, sort_key, row, weight)
            if (sort_key < boundary) == test.passes_below:
                step.emit(changes, key)

    step = BatchStep(wiring, take, 2)
    return step.pushes
