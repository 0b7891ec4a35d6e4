"""Plans UNION, EXCEPT, INTERSECT and DISTINCT.

UNION ALL merges the rows of its queries. The other operators group the merged rows by all columns, and EXCEPT and
INTERSECT count the rows that each side has in a group. For example:

    SELECT id FROM customers EXCEPT SELECT customer FROM orders

    write [copies-4]
      recompute [groups-3]        GROUP BY id HAVING count(*) FILTER (__side = 1) = 0
        regroup [rows-2]
          summarize
            regroup [rows-1]
              concatenate             UNION ALL
                transform         SELECT id, 0 AS __side
                  read customers
                transform         SELECT customer, 1 AS __side
                  read orders
"""

from functools import partial

import attrs
from duckdb.sqltypes import INTEGER

from rafka.sql.carriers import Columns
from rafka.sql.columns import quoted
from rafka.sql.views import steps
from rafka.sql.views.builder import PlanBuilder
from rafka.sql.views.grouped_select import GroupedSelect
from rafka.sql.views.grouping import plan_grouping
from rafka.sql.views.nodes import SetOperation
from rafka.sql.views.relations import FROM, SelectBlock, ViewRelation, listed, stored_relation

_SIDE = "__side"
"""The column that has the index of the query from which a row comes."""
_COPIES = "__copies"
_LEFT_COUNT = f"count(*) FILTER ({_SIDE} = 0)"
_RIGHT_COUNT = f"count(*) FILTER ({_SIDE} = 1)"
_COPIES_BY_OPERATOR = {
    "EXCEPT": f"({_RIGHT_COUNT} = 0)::BIGINT",
    "EXCEPT ALL": f"{_LEFT_COUNT} - {_RIGHT_COUNT}",
    "INTERSECT": f"least({_LEFT_COUNT}, {_RIGHT_COUNT}, 1)",
    "INTERSECT ALL": f"least({_LEFT_COUNT}, {_RIGHT_COUNT})",
}
"""How often the result has a row, given how often each side has it."""


def plan_set_operation(
    plan: PlanBuilder, operation: SetOperation, sides: list[ViewRelation], columns: Columns
) -> ViewRelation:
    """Plan an operation, given the plans of its queries and the columns that its result must have."""
    if operation.operator == "UNION":
        merged = _merge(plan, sides, columns, notes_side=False)
        return merged if operation.keeps_duplicates else plan_distinct(plan, merged, "UNION")

    assert len(sides) == 2, "DuckDB nests a series of EXCEPT or INTERSECT"
    operator = f"{operation.operator} ALL" if operation.keeps_duplicates else operation.operator
    copies = _COPIES_BY_OPERATOR[operator]
    names = listed(columns)
    merged = _merge(plan, sides, columns, notes_side=True)
    grouping = f"SELECT {names}, {copies} AS {_COPIES} FROM t GROUP BY {names} HAVING {copies} > 0"
    groups = _plan_groups(plan, merged, grouping, operator)
    repetition = f", unnest(range({_COPIES})) AS __copy(__number)" if operation.keeps_duplicates else ""
    return plan.with_query(groups, f"SELECT {names} FROM {groups.aliased(FROM)}{repetition}")


def plan_distinct(plan: PlanBuilder, relation: ViewRelation, construct: str = "DISTINCT") -> ViewRelation:
    """Plan the removal of duplicates. `construct` is what EXPLAIN calls it."""
    names = listed(relation.columns)
    result = _plan_groups(plan, relation, f"SELECT {names} FROM t GROUP BY {names}", construct)
    # All columns together would make a poor primary key, since any of them may be NULL.
    return attrs.evolve(result, can_retract=relation.can_retract, keys=())


def _merge(
    plan: PlanBuilder, sides: list[ViewRelation], columns: Columns, *, notes_side: bool
) -> ViewRelation:
    casts = [
        f"#{position}::{kind} AS {quoted(name)}" for position, (name, kind) in enumerate(columns.items(), 1)
    ]
    flows = []
    for index, side in enumerate(sides):
        cells = [*casts, f"{index} AS {_SIDE}"] if notes_side else casts
        converted = plan.with_query(side, f"SELECT {', '.join(cells)} FROM ({side.query})")
        flows.append(plan.transform(converted, key="NULL").flow)
    merged = plan.step(partial(steps.concatenate, len(flows)), *flows)
    stored = {**columns, _SIDE: INTEGER} if notes_side else columns
    return stored_relation(plan.regroup(merged), stored, can_retract=any(side.can_retract for side in sides))


def _plan_groups(plan: PlanBuilder, rows: ViewRelation, grouping: str, construct: str) -> ViewRelation:
    select = plan.sql.parse_select(grouping)
    columns = plan.sql.columns_over(plan.sql.select_text(select, FROM, rows.query), rows.stored)
    return plan_grouping(plan, GroupedSelect(plan.sql, SelectBlock(select, rows, FROM, columns), construct))
