"""Rewrites a query into an equal one that needs less state, before it is checked and planned.

DuckDB parses `x = ANY (array)` as a subquery, whose plan would store every outer row. Here it becomes an expression.
And `ends IS NULL OR ends > now()` becomes a single comparison with the clock, which is what a view can follow.
"""

from collections.abc import Collection

import attrs

from rafka.sql.views.binder import SqlBinder
from rafka.sql.views.clocks import clock_calls, clock_comparisons
from rafka.sql.views.duckdb_tree import duckdb_type_of
from rafka.sql.views.nodes import (
    Expression,
    FunctionCall,
    NoTable,
    OrderClause,
    QueryNode,
    Select,
    Subquery,
    SyntaxNode,
    TreeT,
    ValuesList,
    rewritten,
)
from rafka.sql.views.syntax import all_of, calls_of, conjuncts, picks_first_rows


def has_idle_order(query: QueryNode) -> bool:
    """Return whether a query has an ORDER BY that does not decide which rows it has, and so means nothing in a view."""
    has_order = any(isinstance(modifier, OrderClause) for modifier in query.modifiers)
    return has_order and not picks_first_rows(query)


def simplified(sql: SqlBinder, columns: Collection[str], tree: TreeT) -> TreeT:
    """Return a tree without idle ORDER BY clauses, and with an expression for each comparison with a list.

    `columns` names the tables' columns in lower case.
    """

    def simplify(node: SyntaxNode) -> SyntaxNode | None:
        if isinstance(node, QueryNode) and has_idle_order(node):
            modifiers = [modifier for modifier in node.modifiers if not isinstance(modifier, OrderClause)]
            return simplified(sql, columns, attrs.evolve(node, modifiers=modifiers))
        if isinstance(node, Subquery) and node.kind == "ANY" and (elements := list_in(sql, node.query)):
            assert node.operand is not None
            operand = sql.text(simplified(sql, columns, node.operand))
            comparison = _any_element(operand, node.operator, sql.text(simplified(sql, columns, elements)))
            return sql.parse_expression(comparison).with_alias(node.alias)
        if isinstance(node, Select):
            where, having = (_without_clock_in_or(sql, columns, part) for part in (node.where, node.having))
            if where is not node.where or having is not node.having:
                return simplified(sql, columns, attrs.evolve(node, where=where, having=having))
        return None

    return rewritten(tree, SyntaxNode, simplify)


def _without_clock_in_or(
    sql: SqlBinder, columns: Collection[str], condition: Expression | None
) -> Expression | None:
    """Return a condition without the ORs that have one comparison with the clock. It is the same if it has none."""
    parts = conjuncts(condition)
    merged = [_merged_with_clock(sql, columns, part) or part for part in parts]
    return condition if merged == parts else all_of(merged)


def _merged_with_clock(sql: SqlBinder, columns: Collection[str], condition: Expression) -> Expression | None:
    """Turn `a OR x > now()` into `CASE WHEN a THEN 'infinity' ELSE x END > now()`."""
    if duckdb_type_of(condition) != "CONJUNCTION_OR":
        return None
    choices: list[Expression] = condition.other_fields["children"]
    with_clock = [choice for choice in choices if clock_calls(choice, columns)]
    if len(with_clock) != 1 or not (comparisons := clock_comparisons(with_clock[0], columns)):
        return None
    others = " OR ".join(sql.text(choice) for choice in choices if choice not in with_clock)
    tests = []
    for value, operator, threshold in comparisons:
        passing = "'infinity'" if operator.startswith(">") else "'-infinity'"
        if calls_of(threshold, ("epoch", "epoch_ms", "epoch_us")):
            passing += "::DOUBLE"
        if clock_calls(threshold, columns):
            compared = f"CASE WHEN {others} THEN {passing} ELSE {sql.text(value)} END"
            tests.append(f"{compared} {operator} {sql.text(threshold)}")
        else:
            tests.append(f"({others} OR {sql.text(value)} {operator} {sql.text(threshold)})")
    return sql.parse_expression(" AND ".join(tests))


def list_in(sql: SqlBinder, query: QueryNode) -> Expression | None:
    """Return the list whose elements are a query's rows, if it is `SELECT unnest(list)` or `VALUES` of one column."""
    if not isinstance(query, Select) or query.modifiers or query.where or query.having or query.has_group_by:
        return None
    match query.items, query.table:
        case [FunctionCall(name="unnest", arguments=[elements])], NoTable():
            return elements
        case [item], ValuesList(rows=rows) if sql.text(item) == "(*)" and len(rows[0]) == 1:
            return sql.parse_expression(f"[{', '.join(sql.text(value) for (value,) in rows)}]")
        case _:
            return None


def _any_element(operand: str, operator: str, elements: str) -> str:
    """Return `operand <operator> ANY (elements)`: true if a comparison is, else NULL if one is, else false."""
    outcome = f"CASE {operand} {operator} __element WHEN true THEN 2 WHEN false THEN 0 ELSE 1 END"
    best_outcome = f"list_max(list_transform({elements}, lambda __element: {outcome}))"
    return f"CASE coalesce({best_outcome}, 0) WHEN 2 THEN true WHEN 0 THEN false END"
