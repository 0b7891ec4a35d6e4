"""Plans a query clause by clause, and hands each construct that needs state to the module that plans it.

The clauses are planned in the order in which SQL evaluates them: FROM, WHERE, GROUP BY, window functions, the select
list, DISTINCT and LIMIT. For example:

    SELECT DISTINCT id FROM (SELECT id FROM customers UNION ALL SELECT customer FROM orders WHERE total > 10)

    write [copies-4]
      recompute [groups-3]        GROUP BY id
        regroup [rows-2]
          summarize
            regroup [rows-1]
              concatenate             UNION ALL
                transform         SELECT id
                  read customers
                transform         SELECT customer … WHERE total > 10
                  read orders
"""

from collections.abc import Sequence

import attrs
from duckdb.sqltypes import BIGINT

from rafka.sql.carriers import Columns
from rafka.sql.views.builder import PlanBuilder
from rafka.sql.views.duckdb_tree import NO_TABLE, duckdb_type_of
from rafka.sql.views.grouped_select import GroupedSelect
from rafka.sql.views.grouping import plan_grouping
from rafka.sql.views.joins import JoinPlanner
from rafka.sql.views.keys import renamed_keys, selected_keys
from rafka.sql.views.limits import LimitedQuery
from rafka.sql.views.nodes import (
    BaseTable,
    DerivedTable,
    DistinctClause,
    JoinRef,
    NoTable,
    QueryNode,
    Select,
    SetOperation,
    SyntaxTree,
    TableFunction,
    TableRef,
    ValuesList,
    WindowCall,
    contains,
)
from rafka.sql.views.placeholders import SubqueryPlaceholders
from rafka.sql.views.ranking import WindowedSelect, push_down_rank_limits
from rafka.sql.views.relations import FROM, SelectBlock, ViewRelation, alias_of
from rafka.sql.views.set_operations import plan_distinct, plan_set_operation
from rafka.sql.views.sources import SourceTables
from rafka.sql.views.subqueries import SubqueryPlanner
from rafka.sql.views.syntax import (
    all_of,
    conjuncts,
    is_grouped,
    may_be_collated,
    picks_first_rows,
    refuse,
    with_stars_excluding,
)
from rafka.sql.views.thresholds import ClockPlanner


class QueryPlanner:
    """The planner of a query and its subqueries."""

    def __init__(self, plan: PlanBuilder, clocks: ClockPlanner, tables: SourceTables) -> None:
        self._plan = plan
        self._sql = plan.sql
        self._clocks = clocks
        self._tables = tables
        self._placeholders = SubqueryPlaceholders(plan.sql, clocks, self.plan_query)
        self._subqueries = SubqueryPlanner(plan, self._placeholders)

    def plan_query(self, query: QueryNode, names: Sequence[str] = ()) -> ViewRelation:
        """Plan a query. Only the outermost query has `names`, which its result's columns get."""
        if not names and may_be_collated(query):
            refuse("COLLATE in the select list of a subquery")
        columns = self._sql.columns_of(query)
        if names:
            columns = dict(zip(names, columns.values(), strict=True))
        if picks_first_rows(query):
            limited = LimitedQuery(self._plan, query)
            all_rows = self.plan_query(limited.unlimited)
            return limited.plan_first_rows(all_rows, columns)

        is_distinct = any(isinstance(modifier, DistinctClause) for modifier in query.modifiers)
        if is_distinct and may_be_collated(query):
            refuse("COLLATE with DISTINCT", "use lower() or strip_accents()")
        if isinstance(query, SetOperation):
            sides = [self.plan_query(side) for side in query.queries]
            result = plan_set_operation(self._plan, query, sides, columns)
        else:
            assert isinstance(query, Select), "`check_supported` has refused any other query"
            result = self._plan_select(query, columns)
        # The plan must yield the types that DuckDB gives the query as a whole.
        if _type_names(result.columns) != _type_names(columns):
            refuse("this select list", "name its columns one by one")
        if is_distinct:
            return plan_distinct(self._plan, result)
        return result

    def _plan_select(self, select: Select, columns: Columns) -> ViewRelation:
        table = push_down_rank_limits(self._sql, select)
        select = self._placeholders.replace_subqueries(select)
        select = attrs.evolve(select, modifiers=[], table=NO_TABLE)
        if not isinstance(table, JoinRef):
            source = self._plan_table(table)
            return self._plan_block(SelectBlock(select, source, alias_of(table), columns))
        plain_conditions = [part for part in conjuncts(select.where) if not self._needs_step(part)]
        joins = JoinPlanner(self._plan, self._plan_table)
        source = joins.plan_from(table, plain_conditions)
        select = joins.scope.unqualified_select(select)
        return self._plan_block(SelectBlock(select, source, FROM, columns))

    def _plan_table(self, table: TableRef) -> ViewRelation:
        match table:
            case BaseTable():
                relation = self._tables.plan_read(self._plan, table.name.lower())
            case DerivedTable():
                if not self._sql.is_valid(table.query):
                    refuse("a LATERAL subquery", "use a JOIN, or a subquery in the select list")
                relation = self.plan_query(table.query)
            case NoTable():
                return self._plan_single_row()
            case ValuesList():
                row = self._plan_single_row()
                query = f"SELECT t.* FROM ({row.query}), ({self._sql.rows_text(table)}) AS t"
                return self._plan.with_query(row, query)
            case TableFunction():
                refuse(f"{table.call.written_name}() as a table", "read a topic")
            case _:
                refuse(f"{duckdb_type_of(table)}() as a table", "read a topic")
        if not table.column_aliases:
            return relation
        renamed = self._plan.renamed(relation, relation.query, table.column_aliases)
        new_names = dict(zip(relation.columns, renamed.columns, strict=True))
        return attrs.evolve(renamed, keys=renamed_keys(relation.keys, new_names))

    def _plan_single_row(self) -> ViewRelation:
        """Plan a table of one row. An aggregate of no rows has that row from the start."""
        nothing = self._tables.without_rows()
        select = self._sql.parse_select("SELECT count(*) FROM t")
        block = SelectBlock(select, nothing, FROM, {"__count": BIGINT})
        row = plan_grouping(self._plan, GroupedSelect(self._sql, block, "constant rows"))
        return attrs.evolve(row, can_retract=False)

    def _needs_step(self, tree: SyntaxTree) -> bool:
        """Return whether an expression can change without its row, because it has a subquery or reads the clock."""
        return bool(self._placeholders.calls_in(tree)) or self._clocks.is_read_by(tree)

    def _plan_block(self, block: SelectBlock) -> ViewRelation:
        """Plan the clauses of a SELECT that come after FROM."""
        block = self._plan_where(block)
        if is_grouped(block.select, self._sql.aggregates):
            return self._plan_grouped(block)
        block = self._with_subquery_columns(block)
        if contains(block.select, WindowCall):
            return WindowedSelect(self._plan, block).plan_windows()
        select = with_stars_excluding(block.select, block.source.hidden)
        query = self._sql.select_text(select, block.alias, block.source.query)
        result = self._plan.renamed(block.source, query, block.columns)
        keys = selected_keys(block.select.items, block.source, block.alias, result.columns)
        return attrs.evolve(result, keys=keys)

    def _plan_where(self, block: SelectBlock) -> SelectBlock:
        """Move a WHERE clause that needs steps of its own into the block's source. Any other stays in the SELECT."""
        where = block.expand_aliases(block.select.where)
        if not self._needs_step(where):
            return block
        plain_conditions = []
        clock_conditions = []
        subquery_conditions = []
        for condition in conjuncts(where):
            if self._clocks.is_read_by(condition):
                clock_conditions.append(condition)
            elif self._placeholders.calls_in(condition):
                subquery_conditions.append(condition)
            else:
                plain_conditions.append(condition)
        # The cheaper conditions come first, so that the steps of the others store fewer rows.
        source = block.source
        if plain := all_of(plain_conditions):
            source = self._plan.filtered(source, block.alias, self._sql.text(plain))
        for condition in clock_conditions:
            source, comparison = self._subqueries.as_columns(source, block.alias, condition)
            source = self._clocks.filtered(source, block.alias, comparison)
        for condition in subquery_conditions:
            source = self._subqueries.filtered(source, block.alias, condition)
        return attrs.evolve(block, select=attrs.evolve(block.select, where=None), source=source)

    def _with_subquery_columns(self, block: SelectBlock) -> SelectBlock:
        """Return a SELECT that reads the values of its subqueries from hidden columns of its source."""
        if not self._placeholders.calls_in(block.select):
            return block
        source = block.source
        if where := block.expand_aliases(block.select.where):
            source = self._plan.filtered(source, block.alias, self._sql.text(where))
        select = block.with_independent_items().select
        select = attrs.evolve(select, where=None, qualify=block.expand_aliases(select.qualify))
        source, select = self._subqueries.as_columns(source, block.alias, select)
        return attrs.evolve(block, select=select, source=source)

    def _plan_grouped(self, block: SelectBlock) -> ViewRelation:
        grouped = GroupedSelect(self._sql, block)
        if not self._needs_step(block.select) and not contains(block.select, WindowCall):
            return plan_grouping(self._plan, grouped)
        # A subquery may belong before the grouping, as in sum((SELECT …)), or after it, as in HAVING. A window
        # always comes after it.
        inner_select, outer_select = grouped.in_two_stages()
        inner = self._with_subquery_columns(block.with_select(inner_select))
        inner_query = self._sql.select_text(inner.select, inner.alias, inner.source.query)
        inner = attrs.evolve(inner, columns=self._sql.columns_over(inner_query, inner.source.stored))
        groups = plan_grouping(self._plan, GroupedSelect(self._sql, inner))
        return self._plan_block(SelectBlock(outer_select, groups, FROM, block.columns))


def _type_names(columns: Columns) -> list[str]:
    return [str(kind) for kind in columns.values()]
