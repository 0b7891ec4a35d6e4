"""Plans a FROM clause with several tables as a series of two-way joins, each of which `equi_joins.py` plans.

Explicit joins are planned in the order in which they are written. Tables that are listed with commas are joined on the
conditions of WHERE, in an order that gives every join an equality. For example, nothing links the first two tables
here, so `orders` is joined before `products`:

    SELECT name, title FROM customers c, products p, orders o WHERE o.customer = c.id AND o.product = p.id

    write [copies-7]
      join [join-6]                   ON o.product = p.id
        regroup [rows-4]
          transform
            join [join-3]             ON o.customer = c.id
              regroup [rows-1]
                transform
                  read customers
              regroup [rows-2]
                transform
                  read orders
        regroup [rows-5]
          transform
            read products
"""

from collections import Counter
from collections.abc import Callable
from typing import NamedTuple, TypeGuard

import attrs

from rafka.sql.carriers import Columns
from rafka.sql.columns import quoted
from rafka.sql.views.builder import PlanBuilder
from rafka.sql.views.duckdb_tree import named_table
from rafka.sql.views.equi_joins import LEFT_DRIVEN_KINDS, JoinSides, can_join, join_text, plan_join
from rafka.sql.views.join_scope import JoinScope
from rafka.sql.views.keys import renamed_keys
from rafka.sql.views.nodes import (
    BaseTable,
    ColumnRef,
    Expression,
    JoinRef,
    Select,
    TableFunction,
    TableRef,
    contains,
    find_all,
)
from rafka.sql.views.relations import FROM, ViewRelation, alias_of, lower_names
from rafka.sql.views.syntax import all_of, refuse

_JOINABLE_FUNCTIONS = ("unnest", "range", "generate_series", "json_each")
"""The table functions that may be joined. Each turns one row into several."""
_CONSTANTS = "__constants"


class _Lookup(NamedTuple):
    """A table of constants, which DuckDB can join with each row on its own, so that the join stores nothing."""

    query: str
    hidden: frozenset[str]


class JoinPlanner:
    """The planner of one FROM clause. `plan_table` plans a source table or a subquery in that clause."""

    def __init__(self, plan: PlanBuilder, plan_table: Callable[[TableRef], ViewRelation]) -> None:
        self.scope = JoinScope()
        """The names of the tables' columns in the result of `plan_from`."""
        self._plan = plan
        self._plan_table = plan_table
        self._relations: dict[TableRef, ViewRelation] = {}
        """The plan of each source table and subquery."""
        self._lookups: dict[TableRef, _Lookup] = {}

    def plan_from(self, join: JoinRef, where: list[Expression]) -> ViewRelation:
        """Plan the clause. `where` has the conjuncts of WHERE that may serve as join conditions."""
        sql = self._plan.sql
        lookups = [part.right for part in _joins_in(join) if _is_lookup(part)]
        columns: dict[TableRef, Columns] = {}
        for table in _leaves(join):
            if table in lookups and sql.is_valid(sql.parse_select(sql.rows_text(table))):
                columns[table] = sql.columns_of_text(sql.rows_text(table))
            elif not isinstance(table, TableFunction):
                self._relations[table] = self._plan_table(table)
                columns[table] = self._relations[table].columns
        name_counts = Counter(name.lower() for names in columns.values() for name in names)
        ambiguous_names = {name for name, count in name_counts.items() if count > 1}
        for table, names in columns.items():
            self._add_table(table, names, ambiguous_names)
        return self._plan_tree(join, where)

    def _add_table(self, table: TableRef, columns: Columns, ambiguous_names: set[str]) -> None:
        """Add a table to the scope, with a hidden copy of each column whose name another table has too."""
        alias = alias_of(table).lower()
        copies = {name: f"{alias}.{name}" for name in columns if name.lower() in ambiguous_names}
        names_in_join = {name: copies.get(name, name) for name in columns}
        self.scope.add_table(alias, names_in_join)

        cells = ", ".join(["*", *(f"{quoted(name)} AS {quoted(copy)}" for name, copy in copies.items())])
        hidden = frozenset(copies.values())
        relation = self._relations.get(table)
        if relation is None:
            self._lookups[table] = _Lookup(f"SELECT {cells} FROM ({self._plan.sql.rows_text(table)})", hidden)
            return
        keys = relation.keys + renamed_keys(relation.keys, names_in_join)
        distinct_keys = tuple(dict.fromkeys(keys))
        with_copies = self._plan.with_query(
            relation, f"SELECT {cells} FROM ({relation.query})", distinct_keys
        )
        self._relations[table] = attrs.evolve(with_copies, hidden=hidden)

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
        if lookup := self._lookups.get(join.right):
            return self._plan_lookup(left, join, lookup)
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

    def _plan_lookup(self, left: ViewRelation, join: JoinRef, lookup: _Lookup) -> ViewRelation:
        query = join_text(self._plan.sql, join, named_table(FROM), named_table(_CONSTANTS))
        keys = left.keys if join.kind in ("SEMI", "ANTI") else ()
        tables = f"WITH {FROM} AS ({left.query}), {_CONSTANTS} AS ({lookup.query})"
        joined = self._plan.with_query(left, f"{tables} {query}", keys)
        return attrs.evolve(joined, hidden=(left.hidden | lookup.hidden).intersection(joined.columns))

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


def _joins_in(table: TableRef) -> list[JoinRef]:
    if isinstance(table, JoinRef):
        return [table, *_joins_in(table.left), *_joins_in(table.right)]
    return []


def _is_lookup(join: JoinRef) -> bool:
    """Return whether a join's right side reads no table, as VALUES does, and each result comes from one left row."""
    table = join.right
    # A filter could read the clock, and would then need a step.
    is_filtered = any(select.where or select.having for select in find_all(table, Select))
    reads_table = contains(table, BaseTable) or contains(table, TableFunction)
    is_constant = not (reads_table or is_filtered or isinstance(table, JoinRef))
    return is_constant and join.kind in LEFT_DRIVEN_KINDS and join.matching in ("REGULAR", "CROSS")


def _is_comma_join(table: TableRef) -> TypeGuard[JoinRef]:
    return (
        isinstance(table, JoinRef)
        and table.matching == "CROSS"
        and not isinstance(table.right, TableFunction)
        and not _is_lookup(table)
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
