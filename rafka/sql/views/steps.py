"""The operators of a continuous query.

The records between them are changes: a row with a weight. A weight of n adds the row n times, and a negative weight
retracts it. The row is "packed": a JSON object of texts, which DuckDB casts back to the columns' types.

`reading.py` and `writing.py` have the first and the last step. Each other step gathers the changes of one batch of
input, and has DuckDB evaluate them all at once. Python never looks inside a row.

Source: M. Budiu et al., DBSP: Automatic Incremental View Maintenance for Rich Query Languages (VLDB 2023).
"""

import json
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from hashlib import blake2b
from threading import Lock
from typing import Any, NamedTuple, TypeVar

import duckdb

from rafka.core.errors import RafkaError
from rafka.sql.records import encode
from rafka.streams.operators.operation import Push, Wiring, discard
from rafka.streams.operators.state import entries
from rafka.streams.stores import ByteStore

T = TypeVar("T")
FAILED = "failed"
"""The name of the output port for rows that DuckDB or a column's type has refused."""
WHOLE = "[]"
"""The key of all rows in a step that has a single group."""
DIGEST_BYTES = 16
TICK_ROWS_MAX = 20_000
"""The most rows that a step forwards at once because time has passed."""
RECORD_BYTES = 1_048_588
"""Kafka's default for `max.message.bytes`."""
_RECORD_OVERHEAD_BYTES = 500
_LETTER_CHARS_MAX = 10_000

RowChanges = dict[str, Counter[str]]
"""For each key, the weight of each packed row."""
Evaluation = Callable[..., list[Any]]
"""Runs one query over tables, each given as its packed rows."""


class RowEvaluation(NamedTuple):
    """Two ways to run a row-by-row query."""

    plain: Evaluation
    traced: Evaluation
    """Slower, but begins each result with the index of the input row that it comes from."""


class TimedChange(NamedTuple):
    """A packed row with its weight, and the time of the record that has caused the change."""

    key: str | None
    row: str
    weight: int
    time: int


class RowTooLarge(ValueError):
    """A row does not fit into a record."""

    def __init__(self, size: int) -> None:
        super().__init__(f"a row of {size:,} bytes is too large for max.message.bytes")


# Every query was bound when it was planned, so an error of these classes is caused by a value.
_DATA_ERRORS = (duckdb.DataError, duckdb.ProgrammingError, duckdb.NotSupportedError, RowTooLarge)


class BatchEvaluator:
    """A database without tables, files or network, for the steps of one query.

    `record_bytes` is the size of the largest record that the query's topics take.
    """

    def __init__(self, record_bytes: int = RECORD_BYTES) -> None:
        self.row_bytes_max = record_bytes - _RECORD_OVERHEAD_BYTES
        settings: dict[str, Any] = {
            "threads": 1,
            "autoinstall_known_extensions": False,
            "python_enable_replacements": False,
        }
        self.database = duckdb.connect(config=settings)
        self.database.execute("SET TimeZone = 'UTC'; SET http_proxy = ''; SET enable_external_access = false")
        self._lock = Lock()

    def run(self, query: str, *tables: Iterable[str]) -> list[Any]:
        """Return the results of a query over tables of packed rows. Raises RowTooLarge and DuckDB's errors."""
        with self._lock:
            results = self.database.execute(query, [f"[{','.join(rows)}]" for rows in tables]).fetchall()
        for result in results:
            self.check_size("".join([cell for cell in result if type(cell) is str]))
        return results

    def check_size(self, row: str) -> None:
        """Raise RowTooLarge if a row cannot be stored or sent."""
        if 4 * len(row) <= self.row_bytes_max:  # a character has at most four bytes
            return
        size = len(row.encode())
        if size > self.row_bytes_max:
            raise RowTooLarge(size)


def digest(text: str) -> bytes:
    """Return the bytes that stand for a key or a row in a store's keys."""
    return blake2b(text.encode(), digest_size=DIGEST_BYTES).digest()


def add_count(store: ByteStore, entry_key: bytes, row: str, weight: int) -> int:
    """Add a weight to a stored row's count, and return how the count has changed. A row without copies is deleted."""
    if not weight:
        return 0
    old_count = int.from_bytes((store.get(entry_key) or b"")[:8])
    count = max(old_count + weight, 0)
    if count:
        store.put(entry_key, count.to_bytes(8) + row.encode())
    elif old_count:
        store.delete(entry_key)
    return count - old_count


class StoredBags:
    """A multiset ("bag") of rows for each key, kept in a state store.

    Each distinct row is an entry of its own, so that a large multiset does not become a large changelog record. The
    entry's key is the prefix, the digest of the key and the digest of the row. Its value is the row's count in 8
    bytes, followed by the row.
    """

    def __init__(self, store: ByteStore, prefix: bytes) -> None:
        self._store = store
        self._prefix = prefix

    def rows(self, key: str) -> Counter[str]:
        start = self._prefix + digest(key)
        stored = entries(self._store, start, start + b"\xff" * (DIGEST_BYTES + 1))
        return Counter({data[8:].decode(): int.from_bytes(data[:8]) for _, data in stored})

    def change(self, key: str, weights: Counter[str]) -> None:
        """Add weights to a key's rows. A row whose count is no longer positive is deleted."""
        start = self._prefix + digest(key)
        for row, weight in weights.items():
            add_count(self._store, start + digest(row), row, weight)

    def change_all(self, changes: RowChanges) -> None:
        for key, weights in changes.items():
            self.change(key, weights)

    def replace(self, key: str, rows: Counter[str]) -> Counter[str]:
        """Store a key's rows, and return the difference from those before."""
        difference = rows.copy()
        difference.subtract(self.rows(key))
        self.change(key, difference)
        return difference


class BatchStep:
    """The common part of the operators: gathers the changes of each input, and calls `take` with them after a
    batch.
    """

    def __init__(self, wiring: Wiring, take: Callable[..., None], inputs: int = 1) -> None:
        self._wiring = wiring
        self._take = take
        self._gathered: list[RowChanges] = [defaultdict(Counter) for _ in range(inputs)]
        self._arrivals: list[TimedChange] = []
        self.time = 0
        """The latest time in the batch."""
        self.key_times: dict[str, int] = {}
        """The latest time in the batch for each key."""
        self.pushes: list[Push] = [partial(self._gather, changes) for changes in self._gathered]
        wiring.context.after_batch.insert(0, self._end)  # operators are built from the last to the first

    def _gather(self, changes: RowChanges, key: str | None, change: tuple[str, int], time: int) -> None:
        row, weight = change
        changes[key or ""][row] += weight
        self._arrivals.append(TimedChange(key, row, weight, time))
        self.time = max(self.time, time)
        self.key_times[key or ""] = max(self.key_times.get(key or "", 0), time)

    def _end(self) -> None:
        if any(self._gathered):
            try:
                self._take(*self._gathered)
            except duckdb.Error as error:
                raise RafkaError(str(error)) from None
            self.time = 0
            self.key_times = {}
            self._arrivals = []
            for changes in self._gathered:
                changes.clear()

    def emit(self, rows: Counter[str], key: str) -> None:
        """Forward the changed results of one key."""
        for row, weight in rows.items():
            if weight:
                self._wiring.forward(None, (row, weight), self.key_times.get(key, self.time))

    def row_by_row(self, evaluate: RowEvaluation) -> list[tuple[TimedChange, Sequence[Any]]]:
        """Apply a query to each row of the batch, and return each result with the change that it comes from."""
        changes = _netted(self._arrivals)
        added = [change for change in changes if change.weight > 0]
        retracted = [change for change in changes if change.weight < 0]
        with_origins = partial(_results_with_origins, evaluate)
        return self.skipping_failures(with_origins, added) + self.skipping_failures(with_origins, retracted)

    def skipping_failures(
        self, evaluate: Callable[[Sequence[T]], list[Any]], items: Sequence[T]
    ) -> list[Any]:
        """Evaluate items together. If that fails, bisect to find the items that fail, and send those to the FAILED
        port.
        """
        return _bisected(evaluate, items, self.set_aside)

    def set_aside(self, item: Any, error: Exception) -> list[Any]:
        """Write the dead letter of a change, a packed row or a key, and return its results, which are none."""
        text = item.row if isinstance(item, TimedChange) else str(item)
        shown = json.loads(text) if len(text) <= _LETTER_CHARS_MAX else text[:_LETTER_CHARS_MAX]
        write_dead_letter(self._wiring, str(error).partition("\n")[0], {"input": shown}, self.time)
        return []


def _results_with_origins(evaluate: RowEvaluation, changes: Sequence[TimedChange]) -> list[Any]:
    """Apply a query to changes of equal weight, and return each result with the change that gives it its time."""
    rows = [change.row for change in changes]
    have_same_time = len({change.time for change in changes}) == 1
    if have_same_time:
        return [(changes[0], cells) for cells in evaluate.plain(rows)]
    traced = evaluate.traced(rows)
    has_row_with_several_results = len({index for index, *_ in traced}) < len(traced)
    if not has_row_with_several_results:
        return [(changes[index], cells) for index, *cells in traced]
    # Tracing loses the order among the results of one row, as of `unnest`. The plain query has that order.
    origins: dict[tuple[Any, ...], list[TimedChange]] = defaultdict(list)
    for index, *cells in reversed(traced):
        origins[tuple(cells)].append(changes[index])
    results = []
    for result in evaluate.plain(rows):
        origin = origins[result].pop() if origins[result] else changes[-1]
        results.append((origin, result))
    return results


def _bisected(
    evaluate: Callable[[Sequence[T]], list[Any]],
    items: Sequence[T],
    on_error: Callable[[T, Exception], list[Any]],
) -> list[Any]:
    """Evaluate items together, or else in halves. `on_error` returns the results of an item that fails alone."""
    try:
        return evaluate(items) if items else []
    except _DATA_ERRORS as error:
        if len(items) == 1:
            return on_error(items[0], error)
    half = len(items) // 2
    return _bisected(evaluate, items[:half], on_error) + _bisected(evaluate, items[half:], on_error)


def _netted(changes: Sequence[TimedChange]) -> list[TimedChange]:
    """Return changes in their order and with the weights 1 and -1, without those that cancel each other."""
    remaining: Counter[tuple[str | None, str]] = Counter()
    for key, row, weight, _ in changes:
        remaining[key, row] += weight
    kept: list[TimedChange] = []
    for change in reversed(changes):
        sign = 1 if change.weight > 0 else -1
        uncancelled = max(sign * remaining[change.key, change.row], 0)
        count = min(abs(change.weight), uncancelled)
        remaining[change.key, change.row] -= sign * count
        unit_change = change if change.weight == sign else change._replace(weight=sign)
        kept += [unit_change] * count
    return kept[::-1]


def write_dead_letter(wiring: Wiring, error: str, about: dict[str, Any], time: int) -> None:
    """Send an error, with the record or row that it is `about`, to the FAILED port."""
    wiring.context.count_drop("failed", lambda: "whose error is in the topic of failed records")
    wiring.context.headers = ()
    wiring.outputs.get(FAILED, discard)(None, encode({"error": error[:_LETTER_CHARS_MAX]} | about), time)


def by_key(pairs: Iterable[tuple[str, str]]) -> RowChanges:
    """Return pairs of a key and a packed row as added rows."""
    changes: RowChanges = defaultdict(Counter)
    for key, row in pairs:
        changes[key][row] += 1
    return changes


def added_and_retracted(changes: RowChanges) -> tuple[list[str], list[str]]:
    """Return the added rows and the retracted rows, each repeated by its weight."""
    added = [row for rows in changes.values() for row in (+rows).elements()]
    retracted = [row for rows in changes.values() for row in (-rows).elements()]
    return added, retracted


def _signed(changes: RowChanges) -> list[tuple[int, RowChanges]]:
    """Return the added rows with the sign 1, and then the retracted rows with the sign -1."""
    return [
        (1, {key: +rows for key, rows in changes.items()}),
        (-1, {key: -rows for key, rows in changes.items()}),
    ]


def transform(evaluate: RowEvaluation, wiring: Wiring) -> list[Push]:
    """Build the operator that applies a row-by-row query. The query returns a key and a packed row for each result."""

    def take(_: RowChanges) -> None:
        results = [
            TimedChange(key, row, change.weight, change.time)
            for change, (key, row) in step.row_by_row(evaluate)
        ]
        for change, count in Counter(_netted(results)).items():
            wiring.forward(change.key, (change.row, count * change.weight), change.time)

    step = BatchStep(wiring, take)
    return step.pushes


def join(evaluate: Evaluation, is_inner: bool, wiring: Wiring) -> list[Push]:
    """Build a join in which the results of each left row do not depend on the other left rows.

    So only the rows that have changed need to be joined.
    """
    left = StoredBags(wiring.store.raw, b"0")
    right = StoredBags(wiring.store.raw, b"1")

    def rows_of(bag: StoredBags, changes: RowChanges) -> RowChanges:
        return {key: bag.rows(key) for key in changes}

    def take(on_left: RowChanges, on_right: RowChanges) -> None:
        results: RowChanges = defaultdict(Counter)

        def add(sign: int, lefts: RowChanges, rights: RowChanges) -> None:
            # A retraction repeats the failures of the addition that it undoes, which have been reported.
            report = step.set_aside if sign > 0 else lambda *_: []
            for key, row in _joined(evaluate, lefts, rights, report, is_inner=is_inner):
                results[key][row] += sign

        # First join the right changes with the old left rows. An inner join needs only the changes. Any other join
        # retracts the results with the old right rows, and adds those with the new ones.
        affected_lefts = rows_of(left, on_right)
        if is_inner:
            right.change_all(on_right)
            for sign, rights in _signed(on_right):
                add(sign, affected_lefts, rights)
        else:
            old_rights = rows_of(right, on_right)
            right.change_all(on_right)
            add(-1, affected_lefts, old_rights)
            add(1, affected_lefts, rows_of(right, on_right))
        # Then join the left changes with the new right rows.
        partners = rows_of(right, on_left)
        for sign, lefts in _signed(on_left):
            add(sign, lefts, partners)
        left.change_all(on_left)
        for key, rows in results.items():
            step.emit(rows, key)

    step = BatchStep(wiring, take, 2)
    return step.pushes


def _joined(
    evaluate: Evaluation,
    lefts: RowChanges,
    rights: RowChanges,
    report: Callable[[str, Exception], list[Any]],
    *,
    is_inner: bool,
) -> list[Any]:
    """Join the rows of each key, and call `report` with the rows for which the join fails.

    An inner join then lacks only the pairs that fail. Any other join lacks all results of the left row, which depend on
    all right rows together.
    """

    def of_keys(keys: Sequence[str]) -> list[Any]:
        left_rows = [row for key in keys for row in lefts[key].elements()]
        right_rows = [row for key in keys for row in rights[key].elements()]
        return evaluate(left_rows, right_rows)

    def of_failed_key(key: str, _error: Exception) -> list[Any]:
        partners = list(rights[key].elements())

        def of_failed_row(row: str, error: Exception) -> list[Any]:
            if not is_inner:
                return report(row, error)
            return _bisected(
                partial(evaluate, [row]), partners, lambda partner, cause: report(f"[{row},{partner}]", cause)
            )

        return _bisected(lambda rows: evaluate(rows, partners), list(lefts[key].elements()), of_failed_row)

    keys = [key for key, rows in lefts.items() if rows and (rights[key] or not is_inner)]
    return _bisected(of_keys, keys, of_failed_key)


def scatter(inputs: int, wiring: Wiring) -> list[Push]:
    """Build the operator that merges inputs, and keys each row by its digest so that equal rows meet in one
    partition.
    """

    def push(_key: str | None, change: tuple[str, int], time: int) -> None:
        row, _ = change
        wiring.forward(digest(row).hex(), change, time)

    return [push] * inputs
