"""Plans a SELECT with window functions.

Rows are regrouped by the PARTITION BY expressions that all windows share, and the SELECT runs again for each
partition that changes. If QUALIFY limits a rank, the query is a "top N": its rows are stored in the window's order, and
the SELECT reads only the first ones. For example:

    SELECT id FROM orders QUALIFY rank() OVER (PARTITION BY customer ORDER BY total DESC) <= 3

    write [copies-3]
      recompute [groups-2]      keeps each customer's orders sorted by total, and ranks the first three
        regroup [rows-1]
          transform             computes the key from `customer`
            read orders
"""

from collections.abc import Callable
from functools import partial
from typing import TypeGuard

import attrs

from rafka.sql.columns import quoted
from rafka.sql.views import group_steps
from rafka.sql.views.binder import SqlBinder
from rafka.sql.views.builder import PlanBuilder
from rafka.sql.views.group_states import AllRows, FirstRows, StoredGroups
from rafka.sql.views.growth import Growth
from rafka.sql.views.key_expressions import sort_key
from rafka.sql.views.keys import selected_keys
from rafka.sql.views.nodes import (
    Collate,
    DerivedTable,
    Expression,
    Select,
    TableRef,
    WindowCall,
    contains,
    find_all,
)
from rafka.sql.views.relations import (
    KEY,
    ROWS,
    SelectBlock,
    ViewRelation,
    alias_of,
    lower_names,
    stored_relation,
)
from rafka.sql.views.sorted_rows import RankLimit
from rafka.sql.views.syntax import (
    all_of,
    column_of,
    conjuncts,
    inequalities,
    integer_of,
    with_stars_excluding,
)
from rafka.streams.stores import ByteStore

_RANKS = ("row_number", "rank", "dense_rank")
_HIGHEST_RANK = 1 << 62


class WindowedSelect:
    """A SELECT with window functions."""

    def __init__(self, plan: PlanBuilder, block: SelectBlock) -> None:
        self._plan = plan
        self._sql = plan.sql
        self._block = block
        self._windows = find_all(block.select, WindowCall)
        self._partition_by = self._shared_partitions()
        self._limit = self._rank_limit()

    def plan_windows(self) -> ViewRelation:
        plan = self._plan
        rows = plan.keyed_source(self._block, self._partition_by, "PARTITION BY")
        partitioned = plan.regroup_by(rows)
        select = with_stars_excluding(self._block.select, rows.hidden)
        query = plan.keyed_select(self._block.with_select(select), KEY, partitioned.columns)

        open_sorted_state = self._sorted_state(rows)
        if open_sorted_state:
            plan.has_sorted_state = True
        open_state = open_sorted_state or partial(AllRows, 1)
        build = partial(group_steps.recompute, query.evaluate, open_state)
        flow = plan.step(build, partitioned.flow, store="groups")

        if self._limit and self._limit.function == "row_number":  # other ranks have any number of ties
            plan.ledger.set_growth(flow, Growth.GROUPS if self._partition_by else Growth.FIXED)
        construct = "top N" if self._limit else "OVER"
        if not open_sorted_state:
            plan.ledger.record(construct, "all rows", like=partitioned.flow)
        elif rows.can_retract:
            plan.ledger.record(construct, "all rows, sorted", like=partitioned.flow)
        else:
            plan.ledger.record(construct, "the first rows of each partition", like=flow)
        return self._with_keys(stored_relation(flow, query.columns, can_retract=True))

    def _shared_partitions(self) -> list[Expression]:
        """Return the PARTITION BY expressions that every window has."""
        first, *others = self._windows
        shared = {self._sql.text(expression): expression for expression in first.partitions}
        for window in others:
            texts = set(map(self._sql.text, window.partitions))
            shared = {text: expression for text, expression in shared.items() if text in texts}
        return list(shared.values())

    def _rank_limit(self) -> RankLimit | None:
        """Return the limit that QUALIFY puts on a rank, if all windows are ranks in the same partitions and order."""
        windows = self._block.expand_aliases(self._windows)
        over_clauses = set(map(self._over_clause, windows))
        if len(over_clauses) > 1 or not all(map(_is_rank, windows)):
            return None
        qualify = self._block.expand_aliases(self._block.select.qualify)
        limits = []
        for value, highest in _upper_limits(qualify):
            if _is_rank(value):
                clamped = min(max(highest, 0), _HIGHEST_RANK)
                limits.append(RankLimit(value.name, clamped))
        return min(limits, key=lambda limit: limit.highest, default=None)

    def _over_clause(self, window: WindowCall) -> str:
        partitions = ", ".join(map(self._sql.text, window.partitions))
        orders = ", ".join(f"{self._sql.text(order.expression)} {order.direction}" for order in window.orders)
        return f"PARTITION BY {partitions} ORDER BY {orders}"

    def _sorted_state(self, rows: ViewRelation) -> Callable[[ByteStore], StoredGroups] | None:
        """Return the function that opens the state of a top N, or None if the rows cannot be kept in order."""
        if not self._limit or not self._plan.may_sort_state:
            return None
        alias = self._block.alias
        orders = self._block.expand_aliases(self._windows[0].orders)
        if not orders or contains(orders, Collate):
            return None
        typed_orders = []
        for order in orders:
            text = self._sql.text(order.expression)
            typed_orders.append((text, self._sql.type_of(rows, alias, text), order.direction))
        key = sort_key(typed_orders)
        if key is None:
            return None
        sort_keys = self._plan.evaluation(f"SELECT {key} FROM {ROWS} AS {quoted(alias)}", rows.columns)
        return partial(FirstRows, sort_keys, self._limit, rows.can_retract)

    def _with_keys(self, result: ViewRelation) -> ViewRelation:
        """Add the source's unique keys. PARTITION BY comes before them if each partition keeps only its first row."""
        block = self._block
        source = block.source
        columns = [column_of(expression, source.columns, block.alias) for expression in self._partition_by]
        if self._limit == RankLimit("row_number", 1) and all(columns):
            key = tuple(column for column in columns if column)
            source = attrs.evolve(source, keys=(key, *source.keys))
        return attrs.evolve(
            result, keys=selected_keys(block.select.items, source, block.alias, result.columns)
        )


def push_down_rank_limits(sql: SqlBinder, select: Select) -> TableRef:
    """Return a SELECT's FROM clause. If that is a subquery with a rank which WHERE limits, it becomes a top N.

    In `FROM (SELECT rank() OVER w AS place …) WHERE place < 4`, the subquery gets `QUALIFY rank() OVER w <= 3`.
    """
    table = select.table
    if not isinstance(table, DerivedTable) or table.column_aliases:
        return table
    subquery = table.query
    if not isinstance(subquery, Select) or subquery.modifiers:
        return table
    ranks = {item.alias: item for item in subquery.items if item.alias and _is_rank(item)}
    if not ranks:
        return table
    subquery_columns = lower_names(sql.columns_of(subquery))
    conditions = conjuncts(subquery.qualify)
    for value, highest in _upper_limits(select.where):
        name = column_of(value, ranks, alias_of(table))
        # If a star also has a column `place`, DuckDB names the second one `place_1`, and WHERE may not mean the rank.
        if name and f"{name}_1".lower() not in subquery_columns:
            conditions.append(sql.parse_expression(f"{sql.text(ranks[name])} <= {highest}"))
    return attrs.evolve(table, query=attrs.evolve(subquery, qualify=all_of(conditions)))


def _is_rank(expression: Expression) -> TypeGuard[WindowCall]:
    return isinstance(expression, WindowCall) and expression.name in _RANKS and not expression.argument_orders


def _upper_limits(condition: Expression | None) -> list[tuple[Expression, int]]:
    """Return the expressions that a condition limits by a whole number, each with its highest value."""
    required = [inequality for part in conjuncts(condition) for inequality in inequalities(part)]
    limits = []
    for inequality in required:
        for value, operator, threshold in inequality.both_ways():
            number = integer_of(threshold)
            if number is None:
                continue
            if operator == "<=":
                limits.append((value, number))
            elif operator == "<":
                limits.append((value, number - 1))
    return limits
