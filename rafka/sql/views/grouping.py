"""Plans a SELECT with GROUP BY or aggregates. For example:

    SELECT customer, avg(total) FROM orders GROUP BY customer

    write [copies-3]
      recompute [groups-2]      adds the partial results to the stored ones, and divides the sum by the count
        regroup [rows-1]    by customer
          summarize             computes a sum and a count for each customer in a batch
            read orders

What is stored for a group depends on its aggregates:

- If all can be computed from partial results, as here, only those are regrouped and stored.
- If the others are extremes such as `max`, their operands are stored in order beside the partial results.
- Otherwise all rows of the group are stored.

`group_queries.py` writes the SQL for these three forms, and `group_states.py` stores them.
"""

from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from rafka.sql.views import group_steps
from rafka.sql.views.builder import PlanBuilder
from rafka.sql.views.clocks import window_closing
from rafka.sql.views.final_windows import plan_final_windows
from rafka.sql.views.group_queries import GroupQueries
from rafka.sql.views.group_states import AllRows, MergedPartials, StoredGroups, SummariesAndExtremes
from rafka.sql.views.grouped_select import GroupedSelect
from rafka.sql.views.growth import Growth
from rafka.sql.views.keys import KEYED_ROWS, OTHERS
from rafka.sql.views.proven_keys import plan_proven_key
from rafka.sql.views.relations import KeyedQuery, ViewRelation, stored_relation
from rafka.sql.views.syntax import conjuncts
from rafka.streams.dsl.flow import Flow
from rafka.streams.stores import ByteStore


class _GroupPlan(NamedTuple):
    """The parts of the step that keeps the groups."""

    input: Flow
    open_state: Callable[[ByteStore], StoredGroups]
    result: KeyedQuery
    """Computes the SELECT's result from the state."""


def plan_grouping(plan: PlanBuilder, grouped: GroupedSelect) -> ViewRelation:
    """Plan a grouped SELECT that has no subquery and does not read the clock."""
    rows = plan.keyed_source(grouped.block, grouped.groups, "GROUP BY")
    if plan.has_proven_key and grouped.block.alias == KEYED_ROWS and OTHERS in rows.columns:
        return plan_proven_key(plan, grouped, rows)
    for condition in conjuncts(grouped.block.select.having):
        if closing := window_closing(condition):
            return plan_final_windows(plan, grouped, rows, closing)

    queries = GroupQueries(plan, grouped, rows)
    if queries.has_only_partials:
        groups = _store_partials(plan, queries)
    elif plan.may_sort_state and queries.has_only_partials_and_extremes:
        groups = _store_extremes(plan, grouped, queries)
    else:
        groups = _store_all_rows(plan, grouped, queries)

    is_one_group = not grouped.groups
    build = partial(group_steps.recompute, groups.result.evaluate, groups.open_state, is_seeded=is_one_group)
    flow = plan.step(build, groups.input, store="groups")
    plan.ledger.set_growth(flow, Growth.FIXED if is_one_group else Growth.GROUPS)
    plan.ledger.record(grouped.construct, "one row for each group", like=flow)
    keys = grouped.unique_keys()
    return stored_relation(flow, groups.result.columns, can_retract=True, is_unique=True, keys=keys)


def _store_partials(plan: PlanBuilder, queries: GroupQueries) -> _GroupPlan:
    summaries, result = queries.for_partials(queries.rows)
    summarize = partial(group_steps.summarize, summaries.of_added_rows, summaries.of_retracted_rows)
    flow = plan.step(summarize, queries.rows.flow)
    flow = plan.regroup(flow)
    return _GroupPlan(flow, partial(MergedPartials, summaries.merge), result)


def _store_extremes(plan: PlanBuilder, grouped: GroupedSelect, queries: GroupQueries) -> _GroupPlan:
    extremes = queries.for_extremes()
    flow = plan.regroup(plan.transform(extremes.operands, puts_off=True).flow)
    plan.has_sorted_state = True
    plan.ledger.record(grouped.construct, "the distinct operands of each min or max, sorted", like=flow)
    open_state = partial(
        SummariesAndExtremes, extremes.summaries, extremes.sort_entries, extremes.order_count
    )
    return _GroupPlan(flow, open_state, extremes.result)


def _store_all_rows(plan: PlanBuilder, grouped: GroupedSelect, queries: GroupQueries) -> _GroupPlan:
    flow = plan.regroup_by(queries.rows).flow
    plan.ledger.record(grouped.construct, "the distinct rows of each group", like=flow)
    return _GroupPlan(flow, partial(AllRows, 1), queries.for_all_rows())
