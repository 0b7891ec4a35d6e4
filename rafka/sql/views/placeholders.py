"""The first pass over the subqueries in a SELECT's expressions: plans their rows, and leaves placeholders behind.

A "placeholder" is a call of an imaginary function, whose arguments are what the subquery needs from the outer query:

    WHERE c.favorite IN (SELECT product FROM orders WHERE customer = c.id)
    WHERE __subquery0(c.id, c.favorite)

The planning of joins and groups can then rewrite those arguments like any other expression, without touching the
subquery's own names. `subqueries.py` is the second pass, which adds the steps that compute each placeholder.
"""

from collections.abc import Callable

import attrs

from rafka.sql.views.binder import SqlBinder
from rafka.sql.views.decorrelation import (
    INNER,
    SUBQUERY_ROWS,
    CorrelatedSubquery,
    SplitSubquery,
    is_row_by_row,
    split_uncorrelated,
)
from rafka.sql.views.duckdb_tree import NO_TABLE
from rafka.sql.views.nodes import (
    Expression,
    FunctionCall,
    QueryNode,
    Select,
    Subquery,
    SyntaxTree,
    TableRef,
    WindowCall,
    contains,
    rewritten,
)
from rafka.sql.views.relations import ViewRelation
from rafka.sql.views.syntax import calls_of, conjuncts, refuse
from rafka.sql.views.thresholds import ClockPlanner


@attrs.frozen
class PlannedSubquery:
    """What a placeholder stands for. `decorrelation.py` explains the rows and the residual."""

    original: Subquery
    rows: ViewRelation
    residual: Select
    outer_reference_count: int
    """The placeholder's arguments are this many outer references, and then the left side of an IN or ANY."""
    is_lookup: bool
    """Whether this is an IN whose NULL counts as false, so that only equal rows need to meet."""

    @property
    def is_uncorrelated_scalar(self) -> bool:
        """Whether the subquery has one value for all outer rows."""
        return self.original.kind == "SCALAR" and not self.outer_reference_count


class SubqueryPlaceholders:
    """The placeholders of one continuous query. `plan_query` plans a query that can run on its own."""

    def __init__(
        self, sql: SqlBinder, clocks: ClockPlanner, plan_query: Callable[[QueryNode], ViewRelation]
    ) -> None:
        self._sql = sql
        self._clocks = clocks
        self._plan_query = plan_query
        self._subqueries: dict[str, PlannedSubquery] = {}
        """By the name of the placeholder."""

    def calls_in(self, tree: SyntaxTree) -> list[FunctionCall]:
        """Return the placeholders in a tree."""
        return calls_of(tree, self._subqueries)

    def subquery_of(self, placeholder: FunctionCall) -> PlannedSubquery:
        return self._subqueries[placeholder.name]

    def replace_subqueries(self, select: Select) -> Select:
        """Return a SELECT with a placeholder for each subquery outside its FROM clause."""
        filters = conjuncts(select.where) + conjuncts(select.having)
        # Equal subqueries share a placeholder, so that a select list still matches its GROUP BY.
        replacements: dict[tuple[str, bool], Expression] = {}

        def replace(subquery: Subquery) -> Expression:
            text = self._sql.text(subquery)
            is_filter = subquery in filters
            if (text, is_filter) not in replacements:
                operand = rewritten(subquery.operand, Subquery, replace)
                unnamed = attrs.evolve(subquery, operand=operand, alias="")
                replacements[text, is_filter] = self._replacement(unnamed, select.table, is_filter=is_filter)
            return replacements[text, is_filter].with_alias(subquery.alias)

        without_from = attrs.evolve(select, table=NO_TABLE)
        return attrs.evolve(rewritten(without_from, Subquery, replace), table=select.table)

    def _replacement(self, subquery: Subquery, outer_table: TableRef, *, is_filter: bool) -> Expression:
        """Plan a subquery. `is_filter` says that it is a conjunct of WHERE or HAVING, where NULL counts as false."""
        if contains(subquery.operand, WindowCall):
            refuse("OVER on the left of IN, ANY or ALL", "compute it in a subquery in FROM")
        is_correlated = not self._sql.is_valid(subquery.query)
        if is_correlated:
            correlated = CorrelatedSubquery(self._sql, subquery, outer_table)
            split = correlated.split()
            if self._clocks.is_read_by(correlated.correlated_part):
                refuse(
                    "now() beside a column of the outer query", "compare with the clock in the outer WHERE"
                )
        else:
            split = split_uncorrelated(self._sql, subquery)
            if subquery.is_in and not is_filter and len(split.residual.items) == 1:
                return self._three_valued_in(subquery, split)
        is_lookup = subquery.is_in and is_filter and is_row_by_row(self._sql, split.residual)
        return self._add_placeholder(subquery, split, is_lookup=is_lookup)

    def _three_valued_in(self, subquery: Subquery, split: SplitSubquery) -> Expression:
        """Return `x IN (…)` as a lookup, and a summary that decides between false and NULL if the lookup fails.

        The summary says whether the subquery has a NULL, and is itself NULL if the subquery is empty. It seldom
        changes, so a change of the subquery's rows usually touches only the equal outer rows.
        """
        sql = self._sql
        values = sql.query_text(subquery.query)
        summary = sql.parse_expression(
            f"(SELECT count(*) > count(v) FROM ({values}) AS t(v) HAVING count(*) > 0)"
        )
        assert isinstance(summary, Subquery)
        assert subquery.operand is not None
        has_null = self._add_placeholder(summary, split_uncorrelated(sql, summary), is_lookup=False)
        is_listed = self._add_placeholder(subquery, split, is_lookup=True)
        return sql.parse_expression(
            f"CASE WHEN {sql.text(is_listed)} THEN true"
            f" WHEN {sql.text(has_null)} IS NULL THEN false"
            f" WHEN {sql.text(has_null)} OR {sql.text(subquery.operand)} IS NULL THEN NULL"
            " ELSE false END"
        )

    def _add_placeholder(self, subquery: Subquery, split: SplitSubquery, *, is_lookup: bool) -> Expression:
        rows = self._plan_query(split.rows)
        planned = PlannedSubquery(subquery, rows, split.residual, len(split.outer_references), is_lookup)
        if planned.is_uncorrelated_scalar and rows.has_one_row:
            # While the row is being replaced there may be two, which must not count as an error.
            residual = self._sql.parse_select(f"SELECT min({INNER}0) FROM {SUBQUERY_ROWS}")
            planned = attrs.evolve(planned, residual=residual)
        name = f"__subquery{len(self._subqueries)}"
        self._subqueries[name] = planned
        arguments = [self._sql.text(reference) for reference in split.outer_references]
        if subquery.operand:
            arguments.append(self._sql.text(subquery.operand))
        return self._sql.parse_expression(f"{name}({', '.join(arguments)})")
