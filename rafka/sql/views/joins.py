"""Plans a FROM clause with several tables as a series of two-way joins, each of which `equi_joins.py` plans.

Explicit joins are planned in the order in which they are written. Tables that are listed with commas are joined on the
conditions of WHERE, in an order that gives every join an equality. For example, nothing links the first two tables
here, so `orders` is joined before `products`:

    SELECT name, title FROM customers c, products p, orders o WHERE o.customer = c.id AND o.product = p.id

    write [copies-7]
      join [join-6]                   ON o.product = p.id
        repartition [rows-4]
          transform
            join [join-3]             ON o.customer = c.id
              repartition [rows-1]
                transform
                  read customers
              repartition [rows-2]
                transform
                  read orders
        repartition [rows-5]
          transform
            read products
"""

from collections import Counter
from collections.abc import Callable
from typing import TypeGuard

import attrs

from rafka.sql.columns import quoted
from rafka.sql.views.builder import PlanBuilder
from rafka.sql.views.duckdb_tree import named_table
from rafka.sql.views.equi_joins import LEFT_DRIVEN_KINDS, JoinSides, can_join, join_text, plan_join
from rafka.sql.views.join_scope import JoinScope
from rafka.sql.views.keys import renamed_keys
from rafka.sql.views.nodes import ColumnRef, Expression, JoinRef, TableFunction, TableRef, find_all
from rafka.sql.views.relations import FROM, ViewRelation, alias_of, lower_names
from rafka.sql.views.syntax import all_of, refuse

_JOINABLE_FUNCTIONS = ("unnest", "range", "generate_series", "json_each")
"""The table functions that may be joined. Each turns one row into several."""


class JoinPlanner:
    """The planner of one FROM clause. `plan_table` plans a source table or a subquery in that clause."""

    def __init__(self, plan: PlanBuilder, plan_table: Callable[[TableRef], ViewRelation]) -> None:
        self.scope = JoinScope()
        """The names of the tables' columns in the result of `plan_from`."""
        self._plan = plan
        self._plan_table = plan_table
        self._relations: dict[TableRef, ViewRelation] = {}
        """The plan of each source table and subquery."""

    def plan_from(self, join: JoinRef, where: list[Expression]) -> ViewRelation:
        """Plan the clause. `where` has the conjuncts of WHERE that may serve as join conditions."""
        tables = [table for table in _leaves(join) if not isinstance(table, TableFunction)]
        relations = [self._plan_table(table) for table in tables]
        name_counts = Counter(name.lower() for relation in relations for name in relation.columns)
        ambiguous_names = {name for name, count in name_counts.items() if count > 1}
        for table, relation in zip(tables, relations, strict=True):
            self._add_table(table, relation, ambiguous_names)
        return self._plan_tree(join, where)

    def _add_table(self, table: TableRef, relation: ViewRelation, ambiguous_names: set[str]) -> None:
        """Add a table to the scope, with a hidden copy of each column whose name another table has too."""
        alias = alias_of(table).lower()
        copies = {name: f"{alias}.{name}" for name in relation.columns if name.lower() in ambiguous_names}
        names_in_join = {name: copies.get(name, name) for name in relation.columns}
        self.scope.add_table(alias, names_in_join)

        keys = relation.keys + renamed_keys(relation.keys, names_in_join)
        distinct_keys = tuple(dict.fromkeys(keys))
        cells = ["*"] + [f"{quoted(name)} AS {quoted(copy)}" for name, copy in copies.items()]
        query = f"SELECT {', '.join(cells)} FROM ({relation.query})"
        with_copies = self._plan.with_query(relation, query, distinct_keys)
        self._relations[table] = attrs.evolve(with_copies, hidden=frozenset(copies.values()))

    def _plan_tree(self, table: TableRef, where: list[Expression]) -> ViewRelation:
        if isinstance(table, TableFunction):
            refuse(f"{table.call.written_name}() as a first table", "begin with a topic")
        if _is_comma_join(table):
            return self._plan_comma_list(table, where)
        if isinstance(table, JoinRef):
            return self._plan_explicit_join(table, where)
        return self._relations[table]

    def _plan_explicit_join(self, join: JoinRef, where: list[Expression]) -> ViewRelation:
        # WHERE may be applied early only to a side whose rows the join neither pads with NULLs nor uses as a test.
        may_filter_left = join.matching != "ASOF" and join.kind in LEFT_DRIVEN_KINDS
        may_filter_right = join.matching != "ASOF" and join.kind == "INNER"
        left = self._plan_tree(join.left, where if may_filter_left else [])
        join = attrs.evolve(join, condition=self.scope.unqualified(join.condition))
        if isinstance(join.right, TableFunction):
            return self._plan_function_join(left, join, join.right)
        if join.matching not in ("REGULAR", "ASOF"):
            refuse(f"a {join.matching} JOIN", "write JOIN … ON with an equality")
        right = self._plan_tree(join.right, where if may_filter_right else [])
        return plan_join(self._plan, JoinSides(left, right), join)

    def _plan_function_join(self, left: ViewRelation, join: JoinRef, function: TableFunction) -> ViewRelation:
        """Join each row with the rows that a function such as `unnest` makes from it. This needs no step."""
        name = function.call.name
        if name not in _JOINABLE_FUNCTIONS or join.kind not in ("INNER", "LEFT"):
            advice = f"a comma or LEFT JOIN may come before {', '.join(_JOINABLE_FUNCTIONS)}"
            refuse(f"this join with {name}()", advice)
        query = join_text(self._plan.sql, join, named_table(FROM), self.scope.unqualified(function))
        joined = self._plan.with_query(left, f"WITH {FROM} AS ({left.query}) {query}")
        new_columns = list(joined.columns)[len(left.columns) :]
        written_names = function.column_aliases + new_columns[len(function.column_aliases) :]
        self.scope.add_table(function.alias or name, dict(zip(written_names, new_columns, strict=False)))
        return joined

    def _plan_comma_list(self, table: JoinRef, where: list[Expression]) -> ViewRelation:
        """Start with the first table, and keep joining the first remaining table that WHERE links to the result."""
        operands = [self._plan_tree(operand, where) for operand in _comma_operands(table)]
        conditions = self.scope.unqualified(where)
        remaining = dict(enumerate(operands))
        joined = remaining.pop(0)
        join_order = [0]
        while remaining:
            choice = self._choose_next(joined, remaining, conditions)
            if choice is None:
                refuse("a CROSS JOIN", "let WHERE compare an expression of each table with =, in like types")
            index, join = choice
            joined = plan_join(self._plan, JoinSides(joined, remaining.pop(index)), join)
            join_order.append(index)
        if join_order == sorted(join_order):
            return joined
        return self._restore_column_order(joined, operands, join_order)

    def _choose_next(
        self, joined: ViewRelation, remaining: dict[int, ViewRelation], conditions: list[Expression]
    ) -> tuple[int, JoinRef] | None:
        """Return the index of the first remaining table that can be joined, and the inner join that does so."""
        sql = self._plan.sql
        template = sql.parse_select("FROM l JOIN r ON true").table
        assert isinstance(template, JoinRef)
        for index, candidate in remaining.items():
            sides = JoinSides(joined, candidate)
            links = [condition for condition in conditions if _links(condition, sides)]
            join = attrs.evolve(template, condition=all_of(links) or template.condition)
            if can_join(sql, sides, join):
                return index, join
        return None

    def _restore_column_order(
        self, joined: ViewRelation, operands: list[ViewRelation], join_order: list[int]
    ) -> ViewRelation:
        """Arrange and name the columns as if the tables had been joined in the order in which they are written.

        DuckDB renames a second `id` to `id_1`, so a column is identified by its table's index and its name there.
        """
        as_joined = [(index, name) for index in join_order for name in operands[index].columns]
        as_written = [(index, name) for index in sorted(join_order) for name in operands[index].columns]
        joined_names = dict(zip(as_joined, joined.columns, strict=True))
        cells = ", ".join(
            f"{quoted(joined_names[index, name])} AS {quoted(name)}" for index, name in as_written
        )
        arranged = self._plan.with_query(joined, f"SELECT * FROM (SELECT {cells} FROM ({joined.query}))")
        old_names = [joined_names[column] for column in as_written]
        new_names = dict(zip(old_names, arranged.columns, strict=True))
        return attrs.evolve(arranged, keys=renamed_keys(joined.keys, new_names))


def _leaves(table: TableRef) -> list[TableRef]:
    if isinstance(table, JoinRef):
        return _leaves(table.left) + _leaves(table.right)
    return [table]


def _is_comma_join(table: TableRef) -> TypeGuard[JoinRef]:
    return (
        isinstance(table, JoinRef)
        and table.matching == "CROSS"
        and not isinstance(table.right, TableFunction)
    )


def _comma_operands(table: TableRef) -> list[TableRef]:
    """Return the tables and explicit joins that are listed with commas."""
    if _is_comma_join(table):
        return _comma_operands(table.left) + _comma_operands(table.right)
    return [table]


def _links(condition: Expression, sides: JoinSides) -> bool:
    """Return whether a condition needs columns of both sides, and no others."""
    needed = {column.lower_names[0] for column in find_all(condition, ColumnRef)}
    left_names = lower_names(sides.left.columns)
    right_names = lower_names(sides.right.columns)
    needs_one_side_only = needed <= left_names or needed <= right_names
    return needed <= left_names | right_names and not needs_one_side_only
