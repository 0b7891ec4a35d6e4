"""Plans the conditions that compare each row with a threshold which moves: the clock, or the value of a subquery.

The rows are stored in the order of the compared value, so that a move of the threshold touches only the rows that it
passes. For example:

    SELECT id FROM orders WHERE placed > now() - INTERVAL 1 DAY

    write [copies-2]
      filter_by_clock [clock-1]   stores the rows of the last day, and retracts each when it expires
        transform                 computes the sort key of `placed`
          read orders
"""

from collections.abc import Collection
from functools import cached_property, partial

import attrs
import duckdb
from duckdb.sqltypes import BIGINT, DuckDBPyType

from rafka.sql.carriers import FLOATING, INTEGERS, Columns
from rafka.sql.columns import literal
from rafka.sql.views import threshold_steps
from rafka.sql.views.binder import first_type
from rafka.sql.views.builder import PlanBuilder
from rafka.sql.views.clocks import clock_calls, clock_comparisons, clock_type
from rafka.sql.views.growth import Growth
from rafka.sql.views.key_expressions import sort_key
from rafka.sql.views.nodes import Expression, SyntaxTree, rewritten
from rafka.sql.views.relations import KEY, ROWS, KeyedFlow, ViewRelation, stored_relation
from rafka.sql.views.steps import WHOLE, Evaluation
from rafka.sql.views.syntax import Inequality, refuse
from rafka.sql.views.threshold_steps import ThresholdTest
from rafka.streams.dsl.flow import Flow

_SHORT_TYPES = (
    INTEGERS
    | FLOATING
    | {"decimal", "date", "interval", "timestamp", "timestamp with time zone"}
    | {"timestamp_s", "timestamp_ms", "timestamp_ns"}
)
"""The types whose sort keys are never cut, and so can be compared without DuckDB."""


class ThresholdFilter:
    """The planner of a comparison between the rows of `source`, which `alias` names, and a threshold.

    The comparison's threshold reads the time or the subquery's rows from a table `ROWS`, which has `threshold_columns`.
    """

    def __init__(
        self,
        plan: PlanBuilder,
        source: ViewRelation,
        alias: str,
        comparison: Inequality,
        threshold_columns: Columns,
    ) -> None:
        self._plan = plan
        self._source = source
        self._alias = alias
        self._value = plan.sql.text(comparison.value)
        self._test = ThresholdTest(comparison.operator)
        self._threshold = plan.sql.text(comparison.threshold)
        self._threshold_columns = threshold_columns

    @property
    def can_sort_rows(self) -> bool:
        """Whether the rows can be kept in the order of the compared value, which both plans require."""
        return self._compared_type is not None and self._compared_type.id in _SHORT_TYPES

    def by_clock(self, start_ms: int) -> ViewRelation:
        """Return the rows that pass, if the threshold's table has the time in ms."""
        plan = self._plan
        rows = self._rows_by_sort_key()
        build = partial(threshold_steps.filter_by_clock, self._test, self._threshold_evaluation(), start_ms)
        flow = plan.step(build, rows.flow, store="clock")
        rows_expire = not self._test.passes_below
        if rows_expire:
            plan.ledger.set_growth(flow, Growth.RECENT)
            content = "the rows that have not expired"
        else:
            content = "the rows that are not due yet"
        plan.ledger.record("now()", content, like=flow, at_most=Growth.RECENT)
        return self._result(flow, rows.columns, can_retract=rows_expire or self._source.can_retract)

    def by_subquery(self, subquery_rows: ViewRelation) -> ViewRelation:
        """Return the rows that pass, if the threshold's table has the rows of a subquery."""
        plan = self._plan
        rows = self._rows_by_sort_key()
        outer_flow = plan.regroup(rows.flow)
        subquery_flow = plan.regroup_by(subquery_rows, literal(WHOLE)).flow
        build = partial(threshold_steps.filter_by_subquery, self._test, self._threshold_evaluation())
        flow = plan.step(build, outer_flow, subquery_flow, store="threshold")
        plan.ledger.record("subquery", "the rows of the outer query, sorted", like=rows.flow)
        return self._result(flow, rows.columns, can_retract=True)

    @cached_property
    def _compared_type(self) -> DuckDBPyType | None:
        sql = self._plan.sql
        threshold_type = first_type(sql.columns_over(f"SELECT {self._threshold}", self._threshold_columns))
        try:
            value_type = sql.type_of(self._source, self._alias, self._value)
            return sql.common_type(value_type, threshold_type)
        except duckdb.BinderException:
            return None

    def _sort_key(self, expression: str) -> str:
        kind = self._compared_type
        assert kind is not None
        key = sort_key([(f"CAST({expression} AS {kind})", kind, "ASC NULLS LAST")])
        return f"CASE WHEN {expression} IS NOT NULL THEN {key} END"

    def _rows_by_sort_key(self) -> KeyedFlow:
        """Add the step that keys the rows by the sort key of their value, and drops those whose value is NULL."""
        query = (
            f"SELECT *, hex({self._sort_key(self._value)}) AS {KEY}"
            f" FROM {self._source.aliased(self._alias)} WHERE {self._value} IS NOT NULL"
        )
        return self._plan.transform(self._plan.with_query(self._source, query))

    def _threshold_evaluation(self) -> Evaluation:
        query = f"SELECT {self._sort_key('__threshold')} FROM (SELECT {self._threshold} AS __threshold)"
        return self._plan.evaluation(query, self._threshold_columns)

    def _result(self, flow: Flow, columns: Columns, *, can_retract: bool) -> ViewRelation:
        source = self._source
        return stored_relation(flow, columns, can_retract=can_retract, hidden=source.hidden, keys=source.keys)


@attrs.frozen
class ClockPlanner:
    """The planner of one query's filters on `now()`."""

    plan: PlanBuilder
    columns: Collection[str]
    """The names of the columns of the query's tables, in lower case."""
    start_ms: int
    """A time that has certainly passed."""

    def is_read_by(self, tree: SyntaxTree) -> bool:
        """Return whether an expression reads the clock."""
        return bool(clock_calls(tree, self.columns))

    def filtered(self, source: ViewRelation, alias: str, condition: Expression) -> ViewRelation:
        """Return the rows that currently pass a condition with the clock."""
        comparisons = clock_comparisons(condition, self.columns)
        assert comparisons, "`check_supported` has refused any other form"
        for comparison in comparisons:
            source = self._plan_comparison(source, alias, comparison)
        return source

    def _plan_comparison(self, source: ViewRelation, alias: str, comparison: Inequality) -> ViewRelation:
        sql = self.plan.sql
        value, operator, threshold = comparison
        if not self.is_read_by(threshold):
            return self.plan.filtered(source, alias, f"{sql.text(value)} {operator} {sql.text(threshold)}")
        threshold = rewritten(threshold, Expression, self._read_time_from_table)
        comparison = Inequality(value, operator, threshold)
        threshold_filter = ThresholdFilter(self.plan, source, alias, comparison, {"wall_ms": BIGINT})
        if not threshold_filter.can_sort_rows:
            refuse("a comparison of text with now()", "cast the text, as in created::TIMESTAMPTZ")
        return threshold_filter.by_clock(self.start_ms)

    def _read_time_from_table(self, expression: Expression) -> Expression | None:
        """Replace a call of the clock with the time in the table `ROWS`."""
        if kind := clock_type(expression, self.columns):
            return self.plan.sql.parse_expression(f"(SELECT epoch_ms(wall_ms)::{kind} FROM {ROWS})")
        return None
