"""Plans ORDER BY with LIMIT, by rewriting it as a top N for `ranking.py`.

For example:

    SELECT id FROM orders ORDER BY total DESC LIMIT 3

    write [copies-3]
      recompute [groups-2]      SELECT id … QUALIFY row_number() OVER (ORDER BY __order1 DESC) BETWEEN 1 AND 3
        repartition [rows-1]    to a single partition
          transform             SELECT id, total AS __order1
            read orders
"""

import attrs

from rafka.sql.carriers import Columns
from rafka.sql.columns import quoted
from rafka.sql.views.builder import PlanBuilder
from rafka.sql.views.nodes import (
    Collate,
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
    """A query with ORDER BY and LIMIT, taken apart into a query without them and a limit on its rows' rank."""

    def __init__(self, plan: PlanBuilder, query: QueryNode) -> None:
        self._plan = plan
        orders: list[SortOrder] = []
        other_modifiers = []
        for modifier in query.modifiers:
            if isinstance(modifier, LimitClause):
                self._limit = modifier
            elif isinstance(modifier, OrderClause):
                orders = modifier.orders
            else:
                other_modifiers.append(modifier)
        if contains(orders, Collate):
            refuse("COLLATE in ORDER BY", "use lower() or strip_accents()")
        self.unlimited = attrs.evolve(query, modifiers=other_modifiers)
        """The query for all rows. It has a further column for each ORDER BY expression that it did not select."""
        self._result_names = list(plan.sql.columns_of(query))
        self._column_count = len(self._result_names)
        self._sort_columns: list[tuple[int, str]] = []
        """The index in `unlimited` and the direction of each column to sort by."""
        for order in orders:
            indexes = self._find_columns(order.expression)
            if not indexes:
                indexes = [self._add_column(order.expression)]
            self._sort_columns += [(index, order.direction) for index in indexes]

    def plan_first_rows(self, all_rows: ViewRelation, columns: Columns) -> ViewRelation:
        """Plan the limit, given the plan of `unlimited` and the columns that the result must have."""
        count = self._row_count("LIMIT", self._limit.limit)
        offset = 0
        if self._limit.offset:
            offset = self._row_count("OFFSET", self._limit.offset)
        names = list(all_rows.columns)
        orders = ", ".join(f"{quoted(names[index])} {direction}" for index, direction in self._sort_columns)
        select = self._plan.sql.parse_select(
            f"SELECT {listed(names[: len(columns)])} FROM t"
            f" QUALIFY row_number() OVER (ORDER BY {orders}) BETWEEN {offset + 1} AND {offset + count}"
        )
        return WindowedSelect(self._plan, SelectBlock(select, all_rows, "t", columns)).plan_windows()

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
        """Add an ORDER BY expression to the select list of `unlimited`, and return the index of its column."""
        query = self.unlimited
        # A UNION has no select list, and a further column would change the result of DISTINCT.
        if not isinstance(query, Select) or query.modifiers or contains(expression, Star):
            refuse("this ORDER BY", "sort by columns of the select list")
        index = self._column_count
        self._column_count += 1
        self.unlimited = attrs.evolve(query, items=[*query.items, expression.with_alias(f"__order{index}")])
        return index

    def _row_count(self, clause: str, expression: Expression | None) -> int:
        count = integer_of(expression)
        if count is None or self._limit.unit != "ROW_COUNT":
            refuse(f"this {clause}", "write LIMIT and OFFSET with whole numbers")
        return count
