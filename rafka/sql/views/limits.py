"""Plans LIMIT and DISTINCT ON, by rewriting each as a top N for `ranking.py`.

For example:

    SELECT id FROM orders ORDER BY total DESC LIMIT 3

    write [copies-3]
      recompute [groups-2]      SELECT id … QUALIFY row_number() OVER (ORDER BY __order1 DESC) BETWEEN 1 AND 3
        regroup [rows-1]    into a single group
          transform             SELECT id, total AS __order1
            read orders
"""

import attrs

from rafka.sql.carriers import Columns
from rafka.sql.columns import quoted
from rafka.sql.views.builder import PlanBuilder
from rafka.sql.views.nodes import (
    Collate,
    DistinctClause,
    Expression,
    LimitClause,
    OrderClause,
    QueryNode,
    Select,
    SortOrder,
    Star,
    contains,
)
from rafka.sql.views.ranking import WindowedSelect
from rafka.sql.views.relations import SelectBlock, ViewRelation, listed
from rafka.sql.views.syntax import column_of, integer_of, refuse


class LimitedQuery:
    """A query with LIMIT or DISTINCT ON, taken apart into a query without them and limits on its rows' ranks."""

    def __init__(self, plan: PlanBuilder, query: QueryNode) -> None:
        self._plan = plan
        orders: list[SortOrder] = []
        distinct_on: list[Expression] = []
        other_modifiers = []
        self._limit: LimitClause | None = None
        for modifier in query.modifiers:
            if isinstance(modifier, LimitClause):
                self._limit = modifier
            elif isinstance(modifier, OrderClause):
                orders = modifier.orders
            elif isinstance(modifier, DistinctClause) and modifier.on:
                distinct_on = modifier.on
            else:
                other_modifiers.append(modifier)
        if contains([orders, distinct_on], Collate):
            refuse("COLLATE in ORDER BY or DISTINCT ON", "use lower() or strip_accents()")
        self.unlimited = attrs.evolve(query, modifiers=other_modifiers)
        """The query for all rows. It has a further column for each expression that only ranks them."""
        self._result_names = list(plan.sql.columns_of(query))
        self._column_count = len(self._result_names)
        self._sort_columns = [
            (index, order.direction) for order in orders for index in self._columns_for(order.expression)
        ]
        """The index in `unlimited` and the direction of each column to sort by."""
        self._distinct_columns = [
            index for expression in distinct_on for index in self._columns_for(expression)
        ]

    def plan_first_rows(self, all_rows: ViewRelation, columns: Columns) -> ViewRelation:
        """Plan the limits, given the plan of `unlimited` and the columns that the result must have."""
        if self._limit is None:
            return self._plan_ranks(all_rows, self._distinct_columns, "= 1", columns)
        if self._distinct_columns:
            all_rows = self._plan_ranks(all_rows, self._distinct_columns, "= 1", all_rows.columns)
        count = _row_count("LIMIT", self._limit.limit, self._limit.unit)
        offset = _row_count("OFFSET", self._limit.offset, self._limit.unit) if self._limit.offset else 0
        return self._plan_ranks(all_rows, [], f"BETWEEN {offset + 1} AND {offset + count}", columns)

    def _plan_ranks(
        self, rows: ViewRelation, partition_columns: list[int], comparison: str, columns: Columns
    ) -> ViewRelation:
        """Plan the rows whose number in their partition passes a comparison."""
        names = list(rows.columns)
        # Without an order, the rows of a partition could not be stored sorted, and all would be kept.
        sort_columns = self._sort_columns or [(index, "ASC") for index in partition_columns]
        window = "ORDER BY " + ", ".join(
            f"{quoted(names[index])} {direction}" for index, direction in sort_columns
        )
        if partition_columns:
            window = f"PARTITION BY {listed([names[index] for index in partition_columns])} {window}"
        select = self._plan.sql.parse_select(
            f"SELECT {listed(names[: len(columns)])} FROM t QUALIFY row_number() OVER ({window}) {comparison}"
        )
        return WindowedSelect(self._plan, SelectBlock(select, rows, "t", columns)).plan_windows()

    def _columns_for(self, expression: Expression) -> list[int]:
        return self._find_columns(expression) or [self._add_column(expression)]

    def _find_columns(self, expression: Expression) -> list[int]:
        """Return the indexes of the selected columns that an ORDER BY expression stands for, if there are any."""
        is_order_by_all = isinstance(expression, Star) and not expression.pattern and not expression.excluded
        if is_order_by_all:
            return list(range(len(self._result_names)))
        if position := integer_of(expression):
            return [position - 1]
        if name := column_of(expression, self._result_names):
            return [self._result_names.index(name)]
        if isinstance(self.unlimited, Select) and not contains(self.unlimited.items, Star):
            text = self._plan.sql.text(expression)
            for index, item in enumerate(self.unlimited.items):
                if self._plan.sql.text(item) == text:
                    return [index]
        return []

    def _add_column(self, expression: Expression) -> int:
        """Add an expression to the select list of `unlimited`, and return the index of its column."""
        query = self.unlimited
        # A UNION has no select list, and a further column would change the result of DISTINCT.
        if not isinstance(query, Select) or query.modifiers or contains(expression, Star):
            refuse("this ORDER BY", "sort by columns of the select list")
        index = self._column_count
        self._column_count += 1
        self.unlimited = attrs.evolve(query, items=[*query.items, expression.with_alias(f"__order{index}")])
        return index


def _row_count(clause: str, expression: Expression | None, unit: str) -> int:
    count = integer_of(expression)
    if count is None or unit != "ROW_COUNT":
        refuse(f"this {clause}", "write LIMIT and OFFSET with whole numbers")
    return count
