"""The forms in which a step keeps the rows of its groups, so that it can run its query again for a group.

A group is all rows with one key. The less a form gives the query to read, the cheaper a change is.

Rows are "packed" as JSON text, and an `Evaluation` is a DuckDB query over such rows. `RowChanges` has each changed
row's "weight", by key: the number of copies that are added, or a negative number if copies are retracted. A "bag"
stores the rows of each key with their numbers of copies.
"""

from collections import Counter, defaultdict
from collections.abc import Sequence
from itertools import islice
from typing import Any, NamedTuple, Protocol

from rafka.sql.views.sorted_rows import RankLimit, SortedRows
from rafka.sql.views.steps import BatchStep, Evaluation, RowChanges, StoredBags, added_and_retracted, by_key
from rafka.streams.stores import ByteStore

_FIRST_ROW = RankLimit("row_number", 1)


class StoredGroups(Protocol):
    """What a step stores of its groups."""

    def change(self, step: BatchStep, *sides: RowChanges) -> None:
        """Apply the changes of each input. `step` takes the rows that fail."""

    def tables(self, keys: Sequence[str]) -> list[list[str]]:
        """Return the packed rows of each table that the step's query reads, for some groups."""


class AllRows:
    """Keeps every row of each input. A change makes the query read its whole group."""

    def __init__(self, inputs: int, store: ByteStore) -> None:
        self._bags = [StoredBags(store, b"%d" % side) for side in range(inputs)]

    def change(self, _step: BatchStep, /, *sides: RowChanges) -> None:
        for bag, changes in zip(self._bags, sides, strict=True):
            bag.change_all(changes)

    def tables(self, keys: Sequence[str]) -> list[list[str]]:
        return [[row for key in keys for row in bag.rows(key).elements()] for bag in self._bags]

    def forget(self, key: str) -> None:
        for bag in self._bags:
            bag.replace(key, Counter())


class MergedPartials:
    """Keeps one row of partial aggregates for each group. The input is such rows too, which `merge` combines."""

    def __init__(self, merge: Evaluation, store: ByteStore) -> None:
        self._merge = merge
        self._bag = StoredBags(store, b"0")

    def change(self, step: BatchStep, *sides: RowChanges) -> None:
        (changes,) = sides

        def merge(keys: Sequence[str]) -> list[Any]:
            stored = {key: self._bag.rows(key) for key in keys}
            partials: list[str] = []
            for key in keys:
                partials += stored[key].elements()
                partials += changes[key].elements()
            merged = by_key(self._merge(partials))
            for key in keys:
                merged[key].subtract(stored[key])
                self._bag.change(key, merged[key])
            return []

        step.skipping_failures(merge, list(changes))

    def tables(self, keys: Sequence[str]) -> list[list[str]]:
        return [[row for key in keys for row in self._bag.rows(key).elements()]]

    def forget(self, key: str) -> None:
        self._bag.replace(key, Counter())


class SummaryQueries(NamedTuple):
    """The queries that turn rows into partial aggregates, and those into one row for each group."""

    of_added_rows: Evaluation
    of_retracted_rows: Evaluation
    """Gives negated results."""
    merge: Evaluation


class SummarizedRows:
    """Keeps the partial aggregates of each group, and computes them from the input's rows."""

    def __init__(self, queries: SummaryQueries, store: ByteStore) -> None:
        self._queries = queries
        self._partials = MergedPartials(queries.merge, store)

    def change(self, step: BatchStep, *sides: RowChanges) -> None:
        added, retracted = added_and_retracted(*sides)
        partials = step.skipping_failures(self._queries.of_added_rows, added)
        partials += step.skipping_failures(self._queries.of_retracted_rows, retracted)
        self._partials.change(step, by_key(partials))

    def tables(self, keys: Sequence[str]) -> list[list[str]]:
        return self._partials.tables(keys)

    def forget(self, key: str) -> None:
        self._partials.forget(key)


class SummariesAndExtremes:
    """Keeps the partial aggregates of each group, and the operands of each `min` or `max` in their order.

    The step's query reads the partial aggregates as its first table, and the first operand of each order as a further
    one. `operands` returns, for each input row and each order, a sort key and the packed operand, or two NULLs.
    """

    def __init__(self, queries: SummaryQueries, operands: Evaluation, orders: int, store: ByteStore) -> None:
        self._summaries = SummarizedRows(queries, store)
        self._operands = operands
        self._orders = [SortedRows(store, b"x%d:" % index) for index in range(orders)]

    def change(self, step: BatchStep, *sides: RowChanges) -> None:
        accepted: RowChanges = defaultdict(Counter)
        weights: Counter[tuple[SortedRows, str, bytes, str]] = Counter()
        for key, row, weight, cells in _with_results(step, self._operands, *sides):
            accepted[key][row] = weight
            for order, sort_key, operand in zip(self._orders, cells[::2], cells[1::2], strict=True):
                if sort_key is not None:
                    weights[order, key, sort_key, operand] += weight
        for (order, key, sort_key, operand), weight in weights.items():
            order.change(key, sort_key, operand, weight)
        self._summaries.change(step, accepted)

    def tables(self, keys: Sequence[str]) -> list[list[str]]:
        extremes = [
            [stored.row for key in keys for stored in order.first(key, _FIRST_ROW)] for order in self._orders
        ]
        return [*self._summaries.tables(keys), *extremes]


class FirstRows:
    """Keeps the rows of each group in their order, and gives the query only those within a limit.

    `sort_keys` returns the sort key of each input row. If no row is ever retracted, those beyond the limit are dropped.
    """

    def __init__(self, sort_keys: Evaluation, limit: RankLimit, can_retract: bool, store: ByteStore) -> None:
        self._sort_keys = sort_keys
        self._limit = limit
        self._can_retract = can_retract
        self._rows = SortedRows(store, b"f")

    def change(self, step: BatchStep, *sides: RowChanges) -> None:
        (changes,) = sides
        for key, row, weight, (sort_key,) in _with_results(step, self._sort_keys, changes):
            self._rows.change(key, sort_key, row, weight)
        if self._can_retract:
            return
        for key in changes:
            needed = len(self._rows.first(key, self._limit))
            for stored in islice(self._rows.between(key), needed, None):
                self._rows.remove(key, stored)

    def tables(self, keys: Sequence[str]) -> list[list[str]]:
        first_rows = (stored for key in keys for stored in self._rows.first(key, self._limit))
        return [[stored.row for stored in first_rows for _ in range(stored.copies)]]


def _with_results(
    step: BatchStep, evaluate: Evaluation, changes: RowChanges
) -> list[tuple[str, str, int, Sequence[Any]]]:
    """Apply a query that has one result for each row, and return the key, row, weight and result of each change."""
    changed_rows: dict[str, tuple[str, str, int]] = {}
    for key, weights in changes.items():
        for row, weight in weights.items():
            if weight:
                changed_rows[row] = key, row, weight

    def results_of(rows: Sequence[str]) -> list[Any]:
        return [(*changed_rows[row], cells) for row, cells in zip(rows, evaluate(rows), strict=True)]

    return step.skipping_failures(results_of, list(changed_rows))
