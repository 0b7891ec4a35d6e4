"""Plans the join of two relations.

Both sides are regrouped by the expressions that must be equal. DuckDB then runs the join, with its whole
condition, on the rows that have the same key. For example:

    SELECT total, name FROM orders JOIN customers c ON customer = c.id

    write [copies-4]
      join [join-3]             stores both sides, and joins each change with the other side's rows
        regroup [rows-1]
          transform             computes the key from `customer`
            read orders
        regroup [rows-2]
          transform             computes the key from `c.id`
            read customers

A join needs no equality if one side has at most one row. All rows then have the same key.
"""

from functools import partial
from typing import NamedTuple

import attrs
import duckdb
from duckdb.sqltypes import DuckDBPyType

from rafka.sql.columns import quoted
from rafka.sql.views import group_steps, steps
from rafka.sql.views.binder import SqlBinder
from rafka.sql.views.builder import PlanBuilder
from rafka.sql.views.duckdb_tree import named_table
from rafka.sql.views.group_states import AllRows
from rafka.sql.views.key_expressions import partition_key
from rafka.sql.views.keys import joined_keys
from rafka.sql.views.nodes import ColumnRef, Expression, JoinRef, TableRef, contains
from rafka.sql.views.relations import FROM, KEY, KeyedFlow, ViewRelation, stored_relation
from rafka.sql.views.syntax import conjuncts, is_exact_equality, refuse

LEFT_DRIVEN_KINDS = ("INNER", "LEFT", "SEMI", "ANTI")
"""The joins in which every result comes from one left row, and does not depend on the other left rows."""
_RIGHT_KEY = f"{KEY}_right"


class JoinEquality(NamedTuple):
    """Two SQL expressions that must be equal, and the type in which they are compared."""

    left: str
    right: str
    kind: DuckDBPyType


@attrs.frozen
class JoinSides:
    """Two relations whose rows must be brought together."""

    left: ViewRelation
    right: ViewRelation
    left_alias: str = FROM
    """The name by which expressions may refer to the left side."""

    def equalities(self, sql: SqlBinder, pairs: list[tuple[str, str]]) -> list[JoinEquality]:
        """Return the pairs that have an expression of the left side and then one of the right side, in like types."""
        equalities = []
        for first, second in pairs:
            try:
                left_type = sql.type_of(self.left, self.left_alias, first)
                right_type = sql.type_of(self.right, FROM, second)
                common_type = sql.common_type(left_type, right_type)
            except duckdb.BinderException:
                continue
            equalities.append(JoinEquality(first, second, common_type))
        return equalities

    def regroup(self, plan: PlanBuilder, equalities: list[JoinEquality]) -> tuple[KeyedFlow, KeyedFlow]:
        """Regroup both sides so that rows meet if they may satisfy the equalities."""
        left_parts = [(equality.left, equality.kind) for equality in equalities]
        right_parts = [(equality.right, equality.kind) for equality in equalities]
        left = _regroup_side(plan, self.left, self.left_alias, left_parts, KEY)
        right = _regroup_side(plan, self.right, FROM, right_parts, _RIGHT_KEY)
        return left, right


def can_join(sql: SqlBinder, sides: JoinSides, join: JoinRef) -> bool:
    """Return whether `plan_join` accepts a join."""
    return sides.left.has_one_row or sides.right.has_one_row or bool(_join_equalities(sql, sides, join))


def plan_join(plan: PlanBuilder, sides: JoinSides, join: JoinRef) -> ViewRelation:
    """Plan a join whose two tables have been planned as `sides`."""
    equalities = _join_equalities(plan.sql, sides, join)
    if not equalities and not can_join(plan.sql, sides, join):
        refuse(
            "a join without an equality", "let ON compare an expression of each side with =, in like types"
        )
    left, right = sides.regroup(plan, equalities)
    plan.ledger.record(f"{join.kind} JOIN", "the rows of the left side", like=left.flow)
    plan.ledger.record(f"{join.kind} JOIN", "the rows of the right side", like=right.flow)

    has_right_columns = join.kind not in ("SEMI", "ANTI")
    key = f"coalesce({KEY}, {_RIGHT_KEY})" if has_right_columns else KEY
    query = join_text(plan.sql, join, named_table("__0"), named_table("__1"))
    joined = plan.keyed_query(query, left.columns, right.columns, key=key)
    if join.matching == "REGULAR" and join.kind in LEFT_DRIVEN_KINDS:
        build = partial(steps.join, joined.evaluate, join.kind == "INNER")
    else:
        # Joining only the changed rows is not enough here, so all rows of a changed key are joined again.
        build = partial(group_steps.recompute, joined.evaluate, partial(AllRows, 2), inputs=2)
    flow = plan.step(build, left.flow, right.flow, store="join")

    only_adds_results = join.matching == "REGULAR" and join.kind in ("INNER", "SEMI")
    return stored_relation(
        flow,
        joined.columns,
        can_retract=sides.left.can_retract or sides.right.can_retract or not only_adds_results,
        hidden=(sides.left.hidden | sides.right.hidden).intersection(joined.columns),
        keys=joined_keys(sides.left, sides.right, join),
    )


def join_text(sql: SqlBinder, join: JoinRef, left: TableRef, right: TableRef) -> str:
    """Return the SQL that selects all columns of a join, with other tables in place of its two sides."""
    return sql.rows_text(attrs.evolve(join, left=left, right=right))


def equal_pairs(sql: SqlBinder, condition: Expression | None) -> list[tuple[str, str]]:
    """Return the pairs of expressions that a condition requires to be equal, each in both orders."""
    pairs = []
    for part in conjuncts(condition):
        if is_exact_equality(part) and contains(part.left, ColumnRef) and contains(part.right, ColumnRef):
            first = sql.text(part.left)
            second = sql.text(part.right)
            pairs += [(first, second), (second, first)]
    return pairs


def _join_equalities(sql: SqlBinder, sides: JoinSides, join: JoinRef) -> list[JoinEquality]:
    equal_columns = join.using
    if join.matching == "ASOF":
        equal_columns = join.using[:-1]  # the last column is compared with >=
    pairs = [(quoted(name), quoted(name)) for name in equal_columns]
    pairs += equal_pairs(sql, join.condition)
    return sides.equalities(sql, pairs)


def _regroup_side(
    plan: PlanBuilder,
    side: ViewRelation,
    alias: str,
    key_parts: list[tuple[str, DuckDBPyType]],
    key_column: str,
) -> KeyedFlow:
    key = partition_key([(f"TRY_CAST({expression} AS {kind})", kind) for expression, kind in key_parts])
    keyed = plan.with_query(side, f"SELECT *, {key} AS {key_column} FROM {side.aliased(alias)}")
    return plan.regroup_by(keyed, key_column)
