"""The operators that compute a result for each group of rows: aggregates, window functions and some joins.

A change is the pair of a "packed" row, which is JSON text, and its "weight": 1 adds the row, and -1 retracts it.
A `BatchStep` collects the changes of a batch through its `pushes`, one for each input, and then calls `take`.
An `Evaluation` is a DuckDB query over packed rows. `stamp` encodes a time in eight bytes.
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from rafka.sql.views.group_states import AllRows, StoredGroups, SummarizedRows
from rafka.sql.views.steps import (
    TICK_ROWS_MAX,
    WHOLE,
    BatchStep,
    Evaluation,
    RowChanges,
    RowEvaluation,
    StoredBags,
    added_and_retracted,
    by_key,
    digest,
)
from rafka.streams.operators.operation import Push, Wiring
from rafka.streams.operators.state import stamp
from rafka.streams.stores import ByteStore

_CLOSING = b"c"
"""The prefix of the entries that list the open windows by the time at which they close."""


def summarize(of_added_rows: Evaluation, of_retracted_rows: Evaluation, wiring: Wiring) -> list[Push]:
    """Build the operator that reduces a batch to partial aggregates, and sends one record for each key.

    `of_added_rows` computes them for added rows, and `of_retracted_rows` computes them negated for retracted rows.
    """

    def take(changes: RowChanges) -> None:
        added, retracted = added_and_retracted(changes)
        pairs = step.skipping_failures(of_added_rows, added)
        pairs += step.skipping_failures(of_retracted_rows, retracted)
        for key, partials in by_key(pairs).items():
            wiring.forward(key, (",".join(partials.elements()), 1), step.time)

    step = BatchStep(wiring, take)
    return step.pushes


def _results(evaluate: Evaluation, state: StoredGroups, keys: Sequence[str]) -> list[Any]:
    return evaluate(*state.tables(keys))


def recompute(
    evaluate: Evaluation,
    open_state: Callable[[ByteStore], StoredGroups],
    wiring: Wiring,
    *,
    inputs: int = 1,
    is_seeded: bool = False,
) -> list[Push]:
    """Build the operator that reruns a query over the state of the changed keys, and forwards how the result differs.

    `is_seeded` says that the query has a result even without any input, as `count(*)` does.
    """
    store = wiring.store
    state = open_state(store.raw)
    results = StoredBags(store.raw, b"o")

    def take(*sides: RowChanges) -> None:
        keys = list(dict.fromkeys(key for changes in sides for key in changes))
        state.change(step, *sides)
        rows_by_key = by_key(step.skipping_failures(partial(_results, evaluate, state), keys))
        for key in keys:
            step.emit(results.replace(key, rows_by_key[key]), key)

    def seed(wall_ms: int) -> None:
        if not store.number(b"seeded", 0):
            store.set_number(b"seeded", 1)
            # A change of weight 0 adds no row, but makes the step compute the result for the one group.
            step.pushes[0](WHOLE, ("", 0), wall_ms)

    step = BatchStep(wiring, take, inputs)
    if is_seeded and not store.number(b"seeded", 0):
        wiring.context.on_tick.append(seed)
    return step.pushes


def assign_times(evaluate: RowEvaluation, wiring: Wiring) -> list[Push]:
    """Build the operator that gives rows their event time, for `close_windows`. No row may be retracted.

    `evaluate` returns the event time, the time at which the row's window closes, the key and the packed row.
    """

    def take(_: RowChanges) -> None:
        # DuckDB may reorder a batch, which must not make a row late.
        in_time_order = sorted(tuple(cells) for _, cells in step.row_by_row(evaluate))
        for time, close_ms, key, row in in_time_order:
            wiring.forward(key, (row, close_ms), time)

    step = BatchStep(wiring, take)
    return step.pushes


def close_windows(
    evaluate: Evaluation, open_state: Callable[[ByteStore], AllRows | SummarizedRows], wiring: Wiring
) -> list[Push]:
    """Build the operator that runs a query once for each group, when the watermark reaches the group's closing time.

    It then forgets the group, and sets aside the rows that come for it later.
    """
    store = wiring.store.raw
    clock = wiring.clock
    state = open_state(store)
    closing_times: dict[str, int] = {}

    def push(key: str, change: tuple[str, int], time: int) -> None:
        row, close_ms = change
        if close_ms > clock.time:
            closing_times[key] = close_ms
            step.pushes[0](key, (row, 1), time)
        else:
            step.time = max(step.time, time)
            step.set_aside(row, ValueError("the row is late: its window has closed"))

    def take(changes: RowChanges) -> None:
        state.change(step, changes)
        for key, close_ms in closing_times.items():
            store.put(_CLOSING + stamp(close_ms) + digest(key), key.encode())
        closing_times.clear()

    def close() -> None:
        due = store.range(_CLOSING, _CLOSING + stamp(clock.time + 1), TICK_ROWS_MAX)
        keys = [key.decode() for _, key in due]
        step.time = max(clock.time, 0)
        rows_by_key = by_key(step.skipping_failures(partial(_results, evaluate, state), keys))
        for (entry_key, _), key in zip(due, keys, strict=True):
            close_ms = int.from_bytes(entry_key[1:9])
            for row in rows_by_key[key].elements():
                wiring.forward(None, (row, 1), close_ms)
            state.forget(key)
            store.delete(entry_key)

    # `close` runs after the step has taken its batch. A tick ends a batch, so windows also close while no record comes.
    wiring.context.after_batch.insert(0, close)
    wiring.context.on_tick.append(lambda _: None)
    step = BatchStep(wiring, take)
    return [push]
