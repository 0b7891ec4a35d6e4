"""Builds the graphs of joins: of a stream with a stream, table or global table, and of two tables.

A "flow" is the output of a step. It is "placed" if each record is in the partition of its key. Both sides of a join
by key must be placed alike, and are repartitioned otherwise.

A step's `build` function makes its operator in each task. The wrappers from `enum_keys` let a key that is an enum
member meet the equal plain key. A step's `held_ports` are the outputs that emit results later than their event times.
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Literal

import attrs

from rafka.streams.dsl import enum_keys
from rafka.streams.dsl.flow import Flow, checked_function
from rafka.streams.dsl.rows import Rows, RowView
from rafka.streams.errors import TopologyError
from rafka.streams.operators import foreign_key, stream_join, tables
from rafka.streams.operators.keyed import global_tables
from rafka.streams.operators.keyed.checks import checked_spelling
from rafka.streams.operators.keys import natural_placing
from rafka.streams.operators.operation import GlobalSource, Operation, Outlet, Push, Wiring
from rafka.streams.operators.windows import TimeSpan, grace_ms, span_ms, span_text
from rafka.streams.timing.order import above

JoinKind = Literal["inner", "left", "outer"]
_Combine = Callable[[Any, Any], Any]
_Build = Callable[[Wiring], Sequence[Push]]
_KEEPS = {"inner": (False, False), "left": (True, False), "outer": (True, True)}
"""For each kind of join, whether an unmatched value of the left and of the right side gives a result."""


_ROW_BY_ROW = {
    *("filter", "filter_items", "map", "map_with_key", "peek", "branch", "merge", "join"),
    *("table", "count", "sum", "mean", "min", "max", "top", "distinct", "reduce", "aggregate"),
}
"""The kinds of operations that turn each record into at most one change, at once."""


def keeps_of(combine: _Combine, how: JoinKind, *allowed: JoinKind) -> tuple[bool, bool]:
    """Return for each side whether a value without a match gives a result."""
    checked_function(combine, "join", "left", "right")
    if how not in allowed:
        raise TopologyError(f"This join cannot be {how!r}: use how= with one of {', '.join(allowed)}")
    return _KEEPS[how]


def with_checked_keys(build: _Build, *sides: Flow) -> _Build:
    """Wrap a join's `build` to check the keys of a side that has no key format. Otherwise 42 would silently miss
    "42".

    The keys must fit the other side's format or, if that has none either, be written consistently with its keys.
    """
    formats = [side.key for side in sides if side.key]
    if len(formats) == len(sides) or len(sides) == 1:
        return build

    def checked(check: Callable[[Any], bytes], push: Push, key: Any, value: Any, time: int) -> None:
        if key is not None:
            check(key)
        push(key, value, time)

    def build_checked(wiring: Wiring) -> list[Push]:
        check = formats[0].encode if formats else checked_spelling(natural_placing)
        pushes = list(build(wiring))
        for index, side in enumerate(sides):
            if not side.key:
                pushes[index] = partial(checked, check, pushes[index])
        return pushes

    return build_checked


def _part(name: str | None, part: str) -> str | None:
    return name and f"{name}-{part}"


def of_streams(
    left: Flow,
    right: Flow,
    combine: _Combine,
    how: JoinKind,
    within: TimeSpan | tuple[TimeSpan, TimeSpan],
    grace: TimeSpan | None,
    name: str | None,
) -> Flow:
    """Join records that are close in time."""
    keeps = keeps_of(combine, how, "inner", "left", "outer")
    spans = within if isinstance(within, tuple) else (within, within)
    before, after = (span_ms(span, "within", 0) for span in spans)
    rule = stream_join.JoinRule(combine, before, after, grace_ms(grace, "A join of two streams"), keeps)
    left = left.placed_like(right, "join-left", _part(name, "left"))
    right = right.placed_like(left, "join-right", _part(name, "right"))
    detail = f"{how}, from {span_text(before)} before to {span_text(after)} after"
    build = enum_keys.in_join_of_streams(partial(stream_join.join, rule), left, right)
    build = with_checked_keys(build, left, right)
    timing: dict[str, Any] = {
        "timing": "timed",
        "grace": rule.grace,
        "is_commutative": True,
        "held_ports": ("",) if any(keeps) else (),
    }
    return left.stateful(
        "join", build, right, layout="private", name=name, detail=detail, **timing
    ).with_new_values()


def of_stream_and_table(
    stream: Flow, table: Flow, combine: _Combine, how: JoinKind, name: str | None
) -> Flow:
    """Join each record with a stored table's row of its key."""
    build = partial(tables.join_stream, combine, keeps_of(combine, how, "inner", "left")[0])
    stream = stream.placed_like(table, "join", name)
    checked = with_checked_keys(enum_keys.in_look_up(build, stream, table), stream, table)
    return stream.then("join", checked, table, detail=how).with_new_values()


def with_global_table(
    flow: Flow, source: GlobalSource, combine: _Combine, how: JoinKind, on: Callable[[Any], Any] | None
) -> Flow:
    """Join each record with a row of a global table, without a repartition."""
    if on is not None:
        checked_function(on, "on=", "value")
    build = partial(global_tables.look_up, source, on, combine, keeps_of(combine, how, "inner", "left")[0])
    return flow.then(
        "look up", build, detail=f"{how}, in {source.topic}", looks_into=source
    ).with_new_values()


def of_tables(left: Flow, right: Flow, combine: _Combine, how: JoinKind) -> Rows:
    """Join two stored tables by key."""
    rule = tables.TableJoinRule(combine, keeps_of(combine, how, "inner", "left", "outer"))
    left = left.placed_like(right, "join", None)
    # If one input record can change both tables, the join must wait until both have changed. It then also gets the
    # outputs that the tables derive from, whose records arrive after those changes.
    left_origins = _origins(left.outlet)
    right_origins = _origins(right.outlet)
    change_together = left_origins.keys() & right_origins.keys() or _feeds(left, right) or _feeds(right, left)
    origins = (left_origins | right_origins).values() if change_together else ()
    join = partial(tables.join_views if origins else tables.join_tables, rule)
    build = enum_keys.in_join_of_tables(join, left, right)
    others = [right, *(attrs.evolve(left, outlet=outlet) for outlet in origins)]
    flow = left.then("join", with_checked_keys(build, left, right), *others, detail=how, timing="any")
    # With this view, a filter downstream computes the previous result from the previous pair of rows.
    return Rows(flow.with_new_values(), RowView(rule, (lambda _, pair: rule.result(*pair),)))


def _feeds(table: Flow, other: Flow) -> bool:
    """Return whether a table's changes reach another table within the task."""
    return any(outlet.operation is table.outlet.operation for outlet in above(other.outlet.operation))


def _origins(outlet: Outlet) -> dict[tuple[Operation, str], Outlet]:
    """Return the furthest upstream outputs from which a table derives row by row.

    Each record of such an output causes at most one change of the table, and causes it immediately.
    """
    operation = outlet.operation
    reads_topic = operation.intake is not None
    has_other_state = operation.store and operation.store.layout != "table"
    if reads_topic or operation.held_ports or operation.kind not in _ROW_BY_ROW or has_other_state:
        return {(operation, outlet.port): outlet}
    return {port: origin for source in operation.inputs for port, origin in _origins(source).items()}


def by_foreign_key(
    left: Flow, right: Flow, combine: _Combine, how: JoinKind, on: Callable[[Any], Any], name: str | None
) -> Flow:
    """Join each left row with the row of a stored table whose key it names."""
    keeps_unmatched = keeps_of(combine, how, "inner", "left")[0]
    checked_function(on, "on=", "value")
    subscribe = partial(foreign_key.subscribe, enum_keys.foreign_key_of(on, right))
    rows = left.stateful(
        "subscribe", subscribe, layout="private", name=_part(name, "rows"), detail=how, timing="any"
    )
    requests = rows.with_new_keys(right.key).repartitioned("subscriptions", _part(name, "subscriptions"))
    answers = requests.stateful(
        "answer", foreign_key.answer, right, layout="private", name=_part(name, "subscriptions"), timing="any"
    )
    replies = answers.with_new_keys(left.key).repartitioned("answers", _part(name, "answers"))
    resolve = partial(foreign_key.resolve, combine, keeps_unmatched)
    return (
        rows.port("local")
        .then("join", resolve, replies, detail=f"{how}, by foreign key", timing="any")
        .with_new_values()
    )
