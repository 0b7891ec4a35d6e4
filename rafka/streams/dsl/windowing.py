"""Builds the graphs of windowed aggregations, and of the filters, joins and regroupings of their results.

These flows carry `Windowed` keys. But their key format describes the record's key inside, because that decides the
partition.

A "flow" is the output of a step. `Rows` is the flow of a table's changes, with an optional `RowView` that computes a
row's previous value from a store. A filter needs that value to delete only the rows that it had passed.
"""

from collections.abc import Callable
from functools import partial
from typing import Any

import attrs

from rafka.serdes.serde import Serde
from rafka.streams.dsl import joins
from rafka.streams.dsl.flow import Flow, checked_function
from rafka.streams.dsl.rows import Rows, RowView
from rafka.streams.errors import TopologyError
from rafka.streams.operators import fixed_windows, session_windows, sliding_windows, stateless
from rafka.streams.operators.folds import Fold
from rafka.streams.operators.keyed import windows as single_windows
from rafka.streams.operators.keys import Windowed
from rafka.streams.operators.operation import Push, StoreLayout, Wiring
from rafka.streams.operators.windows import Windows

_Operator = Callable[[Windows, Fold, Wiring], list[Push]]
_Combine = Callable[[Any, Any], Any]
_OPERATORS: dict[str, tuple[_Operator, StoreLayout]] = {
    "tumbling": (fixed_windows.aggregate, "windows"),
    "hopping": (fixed_windows.aggregate, "windows"),
    "daily": (single_windows.by_day, "windows"),
    "session": (session_windows.aggregate, "sessions"),
    "sliding": (sliding_windows.aggregate, "sliding"),
}
_SIDES = Fold("join", lambda side: side, lambda sides, side: sides | side)
"""The fold of a join of windowed results. It collects the values in a dict, under 0 for left and 1 for right."""


@attrs.frozen
class WindowResults:
    """The three outputs of a windowed aggregation."""

    windows: Windows | None
    """None if the results were made from a bare flow."""
    updates: Rows
    """Each change of a result."""
    finals: Flow
    """Each result once, when its window closes."""
    late: Flow
    """The records that came after their windows had closed."""

    @classmethod
    def of_flow(cls, flow: Flow) -> "WindowResults":
        """Return the results of the aggregation whose changes are `flow`."""
        return cls(None, Rows(flow, None), flow.port("final"), flow.port("late"))

    def kept(self, test: Callable[[Any], object]) -> "WindowResults":
        finals = self.finals.then("filter", partial(stateless.keep, test))
        return attrs.evolve(self, updates=self.updates.kept(test), finals=finals)

    def mapped(self, change: Callable[[Any, Any], Any]) -> "WindowResults":
        build = partial(stateless.map_with_key, change)
        updates = self.updates.mapped(self.updates.flow.then("map", build), change, with_key=True)
        finals = self.finals.then("map", partial(_map_finals, change))
        return attrs.evolve(self, updates=updates, finals=finals)

    def looked_up(self, join: Callable[[Flow, _Combine], Flow], combine: _Combine) -> "WindowResults":
        """Join the results with a table.

        `join` adds the join for a flow that is keyed by the record's key, and whose values are pairs of window and
        result.
        """
        checked_function(combine, "join", "left", "right")

        def with_row(pair: Any, row: Any) -> Any:
            window, result = pair
            return window, None if result is None else combine(result, row)

        def joined(flow: Flow) -> Flow:
            inner = _items(flow, lambda window, value: (window.key, (window, value)))
            return _items(join(inner, with_row), lambda _, pair: pair)

        finals = joined(self.finals).then("map", partial(_map_finals, lambda _, value: value))
        return attrs.evolve(self, updates=Rows(joined(self.updates.flow), None), finals=finals)

    def regrouped(
        self, group_of: Callable[[Any], Any], key: Serde[Any] | None, fold: Fold, name: str | None
    ) -> "WindowResults":
        """Fold the final results by group and window."""
        pairs = _items(self.finals, lambda window, value: (group_of(value), [window.start, value]))
        grouped = pairs.then(
            "filter_items", partial(stateless.keep_items, lambda group, _: group is not None)
        )
        return self._again(fold, name, grouped.with_new_keys(key).repartitioned(fold.name, name))

    def joined(
        self, other: "WindowResults", combine: _Combine, how: joins.JoinKind, name: str | None
    ) -> "WindowResults":
        """Join the final results of each key and window."""
        keeps = joins.keeps_of(combine, how, "inner", "left", "outer")
        if str(self.windows) != str(other.windows):
            raise TopologyError(
                f"The windows of a join must be the same, not {self.windows} and {other.windows}"
            )
        left = _items(self.finals, lambda window, value: (window.key, [window.start, {0: value}]))
        right = _items(other.finals, lambda window, value: (window.key, [window.start, {1: value}]))
        both = self._again(_SIDES, name, left, right.placed_like(left, "join", name))
        # A result with only one side is kept if the kind of join keeps that side's unmatched values.
        matched = both.kept(lambda sides: len(sides) == 2 or keeps[next(iter(sides))])
        results = matched.mapped(lambda _, sides: combine(sides.get(0), sides.get(1)))
        return attrs.evolve(results, updates=Rows(results.finals, None))

    def check_shared(self, step: str) -> None:
        """Raise TopologyError for windows whose bounds differ from key to key, such as sessions."""
        if self.windows is None:
            raise TopologyError(
                f"{step} needs the result of a windowed aggregation, not a table made from a flow"
            )
        if self.windows.kind not in ("tumbling", "hopping", "daily"):
            raise TopologyError(
                f"{step} needs tumbling, hopping or daily windows: each key has its own {self.windows}"
            )

    def _again(self, fold: Fold, name: str | None, flow: Flow, *others: Flow) -> "WindowResults":
        """Aggregate final results again, in the same windows."""
        # The step waits for the final results upstream, so their grace period has already passed.
        assert self.windows is not None, "checked by check_shared"
        windows = attrs.evolve(self.windows, grace=0)
        layout: StoreLayout = "private" if others else "windows"
        build = joins.with_checked_keys(partial(single_windows.by_given_window, windows, fold), flow, *others)
        return _results(
            windows, fold, _timed(windows, fold, name, layout, build, flow, *others, of=" of results")
        )


def _items(flow: Flow, change: Callable[[Any, Any], tuple[Any, Any]]) -> Flow:
    """Add a step that converts between windowed keys and the keys inside them. Both are in the same partition."""
    return flow.then("map_items", partial(stateless.map_items, change)).with_new_values()


def _map_finals(change: Callable[[Any, Any], Any], wiring: Wiring) -> list[Push]:
    """Replace each final result. None is no result, and there is nothing to delete."""
    forward = wiring.forward

    def push(window: Windowed[Any], value: Any, time: int) -> None:
        if value is not None and (result := change(window, value)) is not None:
            forward(window, result, time)

    return [push]


def _timed(
    windows: Windows,
    fold: Fold,
    name: str | None,
    layout: StoreLayout,
    build: Any,
    flow: Flow,
    *others: Flow,
    of: str = "",
) -> Flow:
    """Add a windowed aggregation step to the graph. `of` is appended to the description of its store."""
    return flow.stateful(
        fold.name,
        build,
        *others,
        layout=layout,
        name=name,
        detail=f"in {windows}{of}",
        fold=fold,
        timing="timed",
        grace=windows.grace,
        is_commutative=fold is _SIDES or fold.timing == "any",
        held_ports=("final",),
    )


def _results(windows: Windows, fold: Fold, flow: Flow, *steps: Callable[[Any, Any], Any]) -> WindowResults:
    """Return the outputs of an aggregation step. `steps` extract the aggregate from a stored row."""
    results = WindowResults(windows, Rows(flow, RowView(flow, steps)), flow.port("final"), flow.port("late"))
    finish = fold.finish
    if finish is None:
        return results
    return results.mapped(lambda _, value: finish(value))


def aggregated(flow: Flow, windows: Windows, fold: Fold, name: str | None) -> WindowResults:
    """Fold records by key and window."""
    flow = flow.placed(fold.name, name)
    if windows.kind == "counted":
        build = partial(single_windows.by_count, windows, fold)
        runs = flow.stateful(fold.name, build, layout="private", name=name, detail=f"in {windows}")
        # A stored row is the key's number of records, followed by the open window's result.
        return _results(windows, fold, runs, lambda _, row: row[1])
    if windows.kind == "session" and fold.merge is None:
        raise TopologyError("Sessions can merge: give aggregate() merge=, which makes two aggregates one")
    operator, layout = _OPERATORS[windows.kind]
    return _results(
        windows, fold, _timed(windows, fold, name, layout, partial(operator, windows, fold), flow)
    )
