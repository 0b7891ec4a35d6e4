"""Plans the steps that compute the subqueries in a SELECT's expressions: IN, ANY, EXISTS and scalar subqueries.

By now each subquery is a placeholder call (`placeholders.py`). It stands for the subquery's planned rows, and for a
residual query that runs over those for each outer row (`decorrelation.py`).

A subquery is planned like a LEFT JOIN. The outer rows and the subquery's rows are regrouped by the expressions that
must be equal, and DuckDB runs the residual over the rows that meet, with SQL's rules for NULL. For example:

    SELECT name FROM customers c WHERE EXISTS (FROM orders WHERE customer = c.id)

    write [copies-6]
      join [subquery-5]             WHERE EXISTS (SELECT 1 FROM __1 WHERE __inner0 = __outer0)
        regroup [rows-3]
          transform                 adds c.id AS __outer0, and computes the key from it
            read customers
        regroup [rows-4]
          transform                 computes the key from __inner0
            recompute [groups-2]    SELECT DISTINCT customer AS __inner0
              regroup [rows-1]
                summarize
                  read orders
"""

from functools import partial

import attrs

from rafka.sql.columns import quoted
from rafka.sql.views import steps
from rafka.sql.views.builder import PlanBuilder
from rafka.sql.views.decorrelation import INNER, OUTER, SUBQUERY_ROWS
from rafka.sql.views.duckdb_tree import named_table
from rafka.sql.views.equi_joins import JoinSides, equal_pairs
from rafka.sql.views.nodes import (
    BinaryComparison,
    Collate,
    ColumnRef,
    Expression,
    FunctionCall,
    SyntaxTree,
    TreeT,
    contains,
    rewritten,
)
from rafka.sql.views.placeholders import SubqueryPlaceholders
from rafka.sql.views.relations import KEY, ROWS, ViewRelation, listed, stored_relation
from rafka.sql.views.syntax import Inequality, inequalities, refuse
from rafka.sql.views.thresholds import ThresholdFilter


class SubqueryPlanner:
    """The planner of the steps for one continuous query's subqueries.

    In each method, `source` has the outer rows, and `alias` is the name by which expressions refer to them.
    """

    def __init__(self, plan: PlanBuilder, placeholders: SubqueryPlaceholders) -> None:
        self._plan = plan
        self._sql = plan.sql
        self._placeholders = placeholders
        self._column_count = 0

    def as_columns(self, source: ViewRelation, alias: str, tree: TreeT) -> tuple[ViewRelation, TreeT]:
        """Add a hidden column for each placeholder in a tree, and return the relation and the tree that reads them."""
        while self._placeholders.calls_in(tree):
            source, tree = self._innermost_as_column(source, alias, tree)
        return source, tree

    def filtered(self, source: ViewRelation, alias: str, condition: Expression) -> ViewRelation:
        """Return the rows that pass a condition with placeholders. The step of the last one applies the condition."""
        while len(self._outermost_first(condition)) > 1:
            source, condition = self._innermost_as_column(source, alias, condition)
        (call,) = self._outermost_first(condition)
        if compared := self._plan_scalar_comparison(source, alias, condition, call):
            return compared
        residual = self._sql.parse_expression(self._residual_text(call))
        where = self._sql.text(self._replaced(condition, call, residual))
        return self._join_subquery(source, alias, call, self._equal_pairs(call), where=where)

    def _innermost_as_column(
        self, source: ViewRelation, alias: str, tree: TreeT
    ) -> tuple[ViewRelation, TreeT]:
        call = self._outermost_first(tree)[-1]
        name = f"__value{self._column_count}"
        self._column_count += 1
        new_column = f"{self._residual_text(call)} AS {name}"
        source = self._join_subquery(source, alias, call, self._equal_pairs(call), new_column=new_column)
        source = attrs.evolve(source, hidden=source.hidden | {name})
        return source, self._replaced(tree, call, ColumnRef(names=[name]))

    def _plan_scalar_comparison(
        self, source: ViewRelation, alias: str, condition: Expression, call: FunctionCall
    ) -> ViewRelation | None:
        """Plan a condition such as `total > (SELECT avg(total) …)` so that a new value of the subquery touches only
        the rows whose result changes. Return None if the condition has no such plan.
        """
        subquery = self._placeholders.subquery_of(call)
        if not subquery.is_uncorrelated_scalar or not isinstance(condition, BinaryComparison):
            return None
        comparison = self._with_subquery_as_threshold(condition)
        if comparison is None:
            return None
        if condition.operator != "=":
            return self._plan_threshold(source, alias, comparison, call)
        if comparison.threshold is not call or not subquery.rows.has_one_row:
            return None
        value = self._sql.text(comparison.value)
        where = f"{value} IN (FROM {SUBQUERY_ROWS} SELECT {INNER}0)"
        return self._join_subquery(source, alias, call, [(value, f"{INNER}0")], where=where)

    def _with_subquery_as_threshold(self, condition: BinaryComparison) -> Inequality | None:
        """Turn a comparison so that only its value reads the row, and only its threshold reads the subquery."""
        parts = inequalities(condition)
        if not parts or contains(condition, Collate):
            return None
        for form in parts[0].both_ways():
            if not self._placeholders.calls_in(form.value) and not contains(form.threshold, ColumnRef):
                return form
        return None

    def _plan_threshold(
        self, source: ViewRelation, alias: str, comparison: Inequality, call: FunctionCall
    ) -> ViewRelation | None:
        subquery = self._placeholders.subquery_of(call)
        residual = attrs.evolve(subquery.residual, table=named_table(ROWS))
        scalar = attrs.evolve(subquery.original, query=residual)
        comparison = comparison._replace(threshold=self._replaced(comparison.threshold, call, scalar))
        threshold_filter = ThresholdFilter(self._plan, source, alias, comparison, subquery.rows.columns)
        if not threshold_filter.can_sort_rows:
            return None
        return threshold_filter.by_subquery(subquery.rows)

    def _outermost_first(self, tree: SyntaxTree) -> list[FunctionCall]:
        """Return the distinct placeholders in a tree, each before those in its arguments."""
        calls = {self._sql.text(call): call for call in self._placeholders.calls_in(tree)}
        return sorted(calls.values(), key=lambda call: len(self._placeholders.calls_in(call)), reverse=True)

    def _replaced(self, tree: TreeT, call: FunctionCall, replacement: Expression) -> TreeT:
        """Replace every occurrence of a placeholder."""
        text = self._sql.text(call)

        def replace(candidate: FunctionCall) -> Expression | None:
            if candidate.name == call.name and self._sql.text(candidate) == text:
                return replacement.with_alias(candidate.alias)
            return None

        return rewritten(tree, FunctionCall, replace)

    def _residual_text(self, call: FunctionCall) -> str:
        """Return the SQL that computes a placeholder in the step of `_join_subquery`."""
        subquery = self._placeholders.subquery_of(call)
        expression = attrs.evolve(subquery.original, query=subquery.residual)
        if expression.operand:
            expression = attrs.evolve(expression, operand=call.arguments[-1])
        text = self._sql.text(expression)
        if subquery.is_lookup:
            return f"coalesce({text}, false)"
        return text

    def _equal_pairs(self, call: FunctionCall) -> list[tuple[str, str]]:
        """Return the pairs of expressions that are equal whenever a row of the subquery matters to an outer row."""
        subquery = self._placeholders.subquery_of(call)
        pairs = equal_pairs(self._sql, subquery.residual.where)
        items = subquery.residual.items
        if not subquery.is_lookup or contains([call, items], Collate):
            return pairs
        operand = call.arguments[-1]
        values = [operand]
        if len(items) > 1 and isinstance(operand, FunctionCall) and operand.written_name == "row":
            values = operand.arguments  # as in `(a, b) IN (SELECT x, y …)`
        if len(values) == len(items):
            for value, item in zip(values, items, strict=True):
                pairs.append((self._sql.text(value), self._sql.text(item)))
        return pairs

    def _join_subquery(
        self,
        source: ViewRelation,
        alias: str,
        call: FunctionCall,
        pairs: list[tuple[str, str]],
        *,
        new_column: str = "",
        where: str = "true",
    ) -> ViewRelation:
        """Add the step in which outer rows meet those rows of a subquery for which the `pairs` are equal.

        The step adds `new_column` to the outer rows, and keeps those that pass `where`.
        """
        plan = self._plan
        subquery = self._placeholders.subquery_of(call)
        references = call.arguments[: subquery.outer_reference_count]
        outer_cells = ["*"]
        for index, reference in enumerate(references):
            outer_cells.append(f"{self._sql.text(reference)} AS {OUTER}{index}")
        outer_rows = plan.with_query(source, f"SELECT {', '.join(outer_cells)} FROM {source.aliased(alias)}")

        sides = JoinSides(outer_rows, subquery.rows, alias)
        equalities = sides.equalities(self._sql, pairs)
        if references and not equalities:
            refuse(
                "a subquery that refers to the outer query without an equality",
                "let its WHERE compare an expression of each query with =, in like types",
            )
        outer, inner = sides.regroup(plan, equalities)

        cells = listed(source.columns)
        if new_column:
            cells += f", {new_column}"
        query = f"SELECT {cells}, {KEY} FROM {ROWS} AS {quoted(alias)} WHERE {where}"
        joined = plan.keyed_query(query, outer.columns, inner.columns)
        is_inner_join = False
        build = partial(steps.join, joined.evaluate, is_inner_join)
        flow = plan.step(build, outer.flow, inner.flow, store="subquery")
        plan.ledger.record("subquery", "the rows of the outer query", like=outer.flow)
        plan.ledger.record("subquery", "the rows of the subquery", like=inner.flow)
        plan.ledger.set_growth(flow, plan.ledger.growth_of(outer.flow))
        return stored_relation(flow, joined.columns, can_retract=True, hidden=source.hidden, keys=source.keys)
