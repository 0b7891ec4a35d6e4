"""Writes the SQL that maintains the state of a GROUP BY, and the SQL that computes the result from that state.

A "summary" is a row with a group's partial results. For `SELECT customer, avg(total) … GROUP BY customer`, the queries
are in essence:

    summarize   SELECT __key, first(customer), count(*) AS __n, sum(total) AS __p1, count(total) AS __p2 GROUP BY __key
    merge       SELECT __key, first(customer), sum(__n), sum(__p1), sum(__p2) GROUP BY __key HAVING sum(__n) > 0
    result      SELECT customer, any_value(__p1 / __p2) GROUP BY customer

The summary of retracted rows is negated, so a group disappears when `__n` is back at 0. The last query is the user's
own SELECT, in which a "finishing expression" has replaced each aggregate call. A summary keeps `customer` for its sake.
"""

from collections.abc import Mapping
from functools import partial
from typing import NamedTuple

import attrs

from rafka.sql.carriers import Columns, packed
from rafka.sql.columns import literal, quoted
from rafka.sql.views.aggregates import AggregateCall, PartialAggregate, partial_aggregate
from rafka.sql.views.builder import PlanBuilder
from rafka.sql.views.clocks import window_closing, without_window_closing
from rafka.sql.views.group_states import SummaryQueries
from rafka.sql.views.grouped_select import GroupedSelect
from rafka.sql.views.key_expressions import sort_key
from rafka.sql.views.keys import OTHERS
from rafka.sql.views.nodes import Collate, Expression, FunctionCall, Select, contains, rewritten
from rafka.sql.views.relations import KEY, ROWS, KeyedQuery, ViewRelation
from rafka.sql.views.steps import WHOLE, Evaluation
from rafka.sql.views.syntax import conjuncts, names_in

_GROUP_KEY = f"coalesce(any_value({KEY}), {literal(WHOLE)})"


class _Summary(NamedTuple):
    queries: SummaryQueries
    columns: Columns
    finishes: dict[str, str]
    """The finishing expression of each call, by the call's SQL."""


class ExtremeQueries(NamedTuple):
    """The queries of a grouping that keeps the operands of each extreme, such as `max`, in order."""

    operands: ViewRelation
    """The rows to regroup, which have a column for each argument and filter of the aggregates."""
    summaries: SummaryQueries
    sort_entries: Evaluation
    """Returns, for each row and each extreme, a sort key and the packed operand, or NULLs if the row does not count."""
    order_count: int
    """The number of extremes."""
    result: KeyedQuery


class GroupQueries:
    """The writer of the queries for one grouped SELECT. `rows` have passed its WHERE, and have their group's KEY."""

    def __init__(self, plan: PlanBuilder, grouped: GroupedSelect, rows: ViewRelation) -> None:
        self.rows = rows
        self._plan = plan
        self._sql = plan.sql
        self._grouped = grouped
        self._alias = grouped.block.alias
        self._simple_calls = {
            text: self._as_texts(call) for text, call in grouped.calls.items() if not _needs_all_rows(call)
        }
        """The calls without DISTINCT, ORDER BY and the like, by their SQL."""
        self._partials = self._partials_of(self._simple_calls, rows)

    @property
    def has_only_partials(self) -> bool:
        """Whether every aggregate can be computed from partial results."""
        return len(self._partials) == len(self._grouped.calls)

    @property
    def has_only_partials_and_extremes(self) -> bool:
        if len(self._simple_calls) < len(self._grouped.calls):
            return False
        other_calls = [call for text, call in self._simple_calls.items() if text not in self._partials]
        return all(self._sort_key(call, self.rows) for call in other_calls)

    def for_all_rows(self) -> KeyedQuery:
        """Return the query that computes the result from all rows of some groups."""
        block = self._grouped.block.with_select(self._result_select())
        return self._plan.keyed_select(block, _GROUP_KEY, self.rows.columns)

    def for_partials(self, rows: ViewRelation) -> tuple[SummaryQueries, KeyedQuery]:
        """Return the queries that summarize `rows`, and the query that computes the result from the summaries."""
        summary = self._summary(rows, self._partials)
        return summary.queries, self._result(summary.finishes, [summary.columns], f"FROM {ROWS}")

    def for_extremes(self) -> ExtremeQueries:
        """Return the queries for a state of summaries and sorted operands.

        The result's query joins the summaries in the table __0 with each extreme's first operands in __1, __2, ….
        """
        operands, calls = self._operands()
        received = operands.as_received()
        partials = self._partials_of(calls, received)
        extremes = {text: call for text, call in calls.items() if text not in partials}
        summary = self._summary(received, partials)

        finishes = dict(summary.finishes)
        tables = [summary.columns]
        state_query = f"FROM {ROWS}"
        entry_cells = []
        for number, (text, call) in enumerate(extremes.items(), 1):
            columns = {name: received.columns[name] for name in (KEY, *call.arguments)}
            tables.append(columns)
            not_null = [f"{name} IS NOT NULL" for name in call.arguments]
            row_counts = " AND ".join([call.filter, *not_null])
            entry_cells.append(f"if({row_counts}, {self._sort_key(call, received)}, NULL)")
            entry_cells.append(f"if({row_counts}, {packed(columns)}, NULL)")
            extreme = f"{call.name}({', '.join(call.arguments)}) AS __x{number}"
            state_query += (
                f" LEFT JOIN (SELECT {KEY}, {extreme} FROM __{number} GROUP BY {KEY}) USING ({KEY})"
            )
            finishes[text] = f"any_value(__x{number})"

        sort_entries = self._plan.evaluation(f"SELECT {', '.join(entry_cells)} FROM {ROWS}", received.stored)
        result = self._result(finishes, tables, state_query)
        return ExtremeQueries(operands, summary.queries, sort_entries, len(extremes), result)

    def _as_texts(self, call: FunctionCall) -> AggregateCall:
        block = attrs.evolve(self._grouped.block, source=self.rows)
        call = block.expand_aliases(call)
        arguments = [self._sql.text(argument) for argument in call.arguments]
        condition = self._sql.text(call.filter) if call.filter else "true"
        return AggregateCall(call.name, arguments, condition)

    def _partials_of(
        self, calls: Mapping[str, AggregateCall], rows: ViewRelation
    ) -> dict[str, PartialAggregate]:
        """Return how to compute calls from partial results, for those calls that allow it."""
        type_of = partial(self._sql.type_of, rows, self._alias)
        partials = {}
        for text, call in calls.items():
            if aggregate := partial_aggregate(call, type_of, can_retract=rows.can_retract):
                partials[text] = aggregate
        return partials

    def _sort_key(self, call: AggregateCall, rows: ViewRelation) -> str | None:
        """Return the SQL of the sort key by which an extreme finds its row, or None for any other call."""
        if call.direction is None:
            return None
        # The query that gives a view its primary key has one row in each group, so there is nothing to sort.
        if call.arguments == [f"({OTHERS})"]:
            return None
        compared = call.arguments[-1]
        kind = self._sql.type_of(rows, self._alias, compared)
        return sort_key([(compared, kind, f"{call.direction} NULLS LAST")])

    def _group_columns(self, rows: ViewRelation) -> list[str]:
        """Return the quoted names of the columns that the grouping expressions read."""
        mentioned = names_in(self._grouped.groups)
        return [quoted(name) for name in rows.columns if name.lower() in mentioned]

    def _operands(self) -> tuple[ViewRelation, dict[str, AggregateCall]]:
        """Return the rows with a column for each argument and filter, and the calls as they read those columns.

        A row for which an argument fails is thereby left out of all aggregates.
        """
        column_by_expression: dict[str, str] = {}

        def column_for(expression: str) -> str:
            if expression == "true":
                return expression
            return column_by_expression.setdefault(expression, f"__a{len(column_by_expression)}")

        calls = {}
        for text, call in self._simple_calls.items():
            arguments = [column_for(argument) for argument in call.arguments]
            calls[text] = AggregateCall(call.name, arguments, column_for(call.filter))
        cells = [KEY, *self._group_columns(self.rows)]
        cells += [f"{expression} AS {name}" for expression, name in column_by_expression.items()]
        query = f"SELECT {', '.join(cells)} FROM {self.rows.aliased(self._alias)}"
        return self._plan.with_query(self.rows, query), calls

    def _summary(self, rows: ViewRelation, partials: Mapping[str, PartialAggregate]) -> _Summary:
        parts = {"__n": "count(*)"}
        merges = {"__n": "sum(__n)"}
        finishes = {}
        for text, aggregate in partials.items():
            names = [f"__p{len(parts) + index}" for index in range(len(aggregate.parts))]
            for name, part, merge in zip(names, aggregate.parts, aggregate.merges, strict=True):
                parts[name] = part
                merges[name] = merge.format(*names)
            finishes[text] = aggregate.finish.format(*names)
        kept_columns = [f"first({name}) AS {name}" for name in self._group_columns(rows)]
        group_cells = ", ".join([KEY, *kept_columns])

        def summarize(sign: str) -> KeyedQuery:
            cells = ", ".join(f"{sign}{part} AS {name}" for name, part in parts.items())
            query = f"SELECT {group_cells}, {cells} FROM {rows.aliased(self._alias)} GROUP BY {KEY}"
            return self._plan.keyed_query(query, rows.stored)

        added = summarize("")
        retracted = summarize("-") if rows.can_retract else added
        cells = ", ".join(
            f"CAST({merge} AS {added.columns[name]}) AS {name}" for name, merge in merges.items()
        )
        merge_query = f"SELECT {group_cells}, {cells} FROM {ROWS} AS t GROUP BY {KEY} HAVING sum(t.__n) > 0"
        merged = self._plan.keyed_query(merge_query, added.columns)
        queries = SummaryQueries(added.evaluate, retracted.evaluate, merged.evaluate)
        return _Summary(queries, added.columns, finishes)

    def _result_select(self) -> Select:
        """Return the user's SELECT without a condition on the watermark, which the step applies itself."""
        select = self._grouped.block.select
        if any(map(window_closing, conjuncts(select.having))):
            return attrs.evolve(select, having=without_window_closing(select.having))
        return select

    def _result(self, finishes: Mapping[str, str], tables: list[Columns], state_query: str) -> KeyedQuery:
        """Return the SELECT over `state_query`, with each aggregate call replaced by its finishing expression."""

        def finish(call: FunctionCall) -> Expression | None:
            if call.name not in self._sql.aggregates:
                return None
            text = self._sql.text(call)
            kind = self._sql.type_of(self.rows, self._alias, text)
            return self._sql.parse_expression(f"CAST({finishes[text]} AS {kind})").with_alias(call.alias)

        select = self._result_select()
        items = rewritten(select.items, FunctionCall, finish)
        having = rewritten(select.having, FunctionCall, finish)
        block = self._grouped.block.with_select(attrs.evolve(select, items=items, having=having))
        return self._plan.keyed_select(block, _GROUP_KEY, *tables, rows=state_query)


def _needs_all_rows(call: FunctionCall) -> bool:
    return bool(call.is_distinct or call.orders or call.exports_state or contains(call, Collate))
