"""The rewrites that make DuckDB compute a node of a query as the database does."""

import json
from collections.abc import Callable
from decimal import Decimal
from string import ascii_lowercase, ascii_uppercase
from typing import Any

import attrs

from rafka.sql.columns import literal
from rafka.sql.exact import named
from rafka.sql.views.binder import SqlBinder
from rafka.sql.views.nodes import (
    CallArgument,
    Cast,
    Collate,
    DistinctClause,
    Expression,
    FunctionCall,
    QueryModifier,
    QueryNode,
    SortOrder,
    WindowCall,
)
from rafka.sql.views.syntax import integer_constant

Repair = Callable[[SqlBinder, Any], Any]
"""Returns the replacement of a node whose children have been repaired."""
ASCII_LOWER = f"translate({{0}}, '{ascii_uppercase}', '{ascii_lowercase}')"
ASCII_UPPER = f"translate({{0}}, '{ascii_lowercase}', '{ascii_uppercase}')"
_JSON_NUMBERS = "('BIGINT', 'UBIGINT', 'DOUBLE')"


def from_operands(template: str) -> Repair:
    """Return the repair that fills the arguments of a call, or the value of a cast, into a template."""

    def repair(sql: SqlBinder, node: FunctionCall | Cast) -> Any:
        operands = [node.value] if isinstance(node, Cast) else node.arguments
        return sql.parse_expression(template.format(*map(sql.text, operands)))

    return repair


def wrapped(template: str) -> Repair:
    """Return the repair that fills a whole expression into a template."""
    return lambda sql, node: sql.parse_expression(template.format(sql.text(node)))


def cast_to(type_name: str) -> Repair:
    """Return the repair that casts a whole expression."""
    return wrapped(f"CAST({{}} AS {type_name})")


def renamed(function: str, *numbers: int) -> Repair:
    """Return the repair that calls another function, with the same clauses and some further arguments."""

    def repair(_sql: SqlBinder, call: FunctionCall | WindowCall) -> Any:
        more = [
            CallArgument(expression=integer_constant(number), other_fields={"name": ""}) for number in numbers
        ]
        return attrs.evolve(
            call,
            written_name=function,
            written_arguments=[*call.written_arguments, *more],
            other_fields=call.other_fields | named(function) | {"schema": ""},
        )

    return repair


def with_value(cast: Cast, value: Expression) -> Cast:
    """Return the same cast of another value."""
    return attrs.evolve(cast, value=value)


def extreme_by(key: str) -> Repair:
    """Return the repair of `min` or `max` that compares the values by the template of a sort key."""

    def repair(sql: SqlBinder, call: FunctionCall | WindowCall) -> Any:
        (value,) = call.written_arguments
        sort_key = attrs.evolve(value, expression=wrapped(key)(sql, value.expression))
        return renamed(f"arg_{call.name}")(sql, attrs.evolve(call, written_arguments=[value, sort_key]))

    return repair


def interval_average(sql: SqlBinder, call: FunctionCall | WindowCall) -> Any:
    """Divide the sum of intervals by their count as PostgreSQL does."""
    total, count = (sql.text(renamed(function)(sql, call)) for function in ("sum", "count"))
    return sql.parse_expression(f"__interval_quotient({total}, {count})")


def sorted_as_floats(sql: SqlBinder, call: FunctionCall) -> FunctionCall:
    """Have `percentile_cont` interpolate between floats, which are the only numbers that PostgreSQL's takes."""
    (order,) = call.orders or []
    floats = wrapped("CAST({} AS DOUBLE)")(sql, order.expression)
    return attrs.evolve(call, orders=[attrs.evolve(order, expression=floats)])


def sorted_outside(sql: SqlBinder, query: QueryNode) -> QueryNode:
    """Move the ORDER BY and LIMIT of a query to a SELECT around it, which can sort by any expression."""
    inner: list[QueryModifier] = [
        modifier for modifier in query.modifiers if isinstance(modifier, DistinctClause)
    ]
    select = sql.parse_select(f"SELECT * FROM ({sql.query_text(attrs.evolve(query, modifiers=inner))})")
    return attrs.evolve(select, modifiers=[modifier for modifier in query.modifiers if modifier not in inner])


def nulls_first(_sql: SqlBinder, order: SortOrder) -> SortOrder:
    """Sort NULLs first, which PostgreSQL does for DESC, and MySQL for ASC."""
    return attrs.evolve(order, null_order="NULLS FIRST")


def ordered_by_value(sql: SqlBinder, call: FunctionCall) -> FunctionCall:
    """Give an aggregate such as `array_agg` an order, which a view needs, and which the databases leave open."""
    ordered = sql.parse_expression(f"list(0 ORDER BY {sql.text(call.arguments[0])})")
    assert isinstance(ordered, FunctionCall)
    return attrs.evolve(call, orders=ordered.orders)


def without_collation(_sql: SqlBinder, node: Collate) -> Any:
    """Drop a COLLATE that asks for DuckDB's own order, since not every step of a view can take one."""
    return node.other_fields["child"]


def as_sort_key(sql: SqlBinder, node: Collate) -> Any:
    """Replace `x COLLATE en` with a text whose bytes sort in that order, by which a view can store its rows."""
    text, language = sql.text(node.other_fields["child"]), literal(node.other_fields["collation"])
    return sql.parse_expression(f"icu_sort_key({text}, {language})")


def null_for_null(sql: SqlBinder, call: FunctionCall) -> Any:
    """Make a call NULL if any of its arguments is."""
    tests = " AND ".join(f"{sql.text(argument)} IS NOT NULL" for argument in call.arguments)
    return sql.parse_expression(f"CASE WHEN {tests} THEN {sql.text(call)} END")


def json_containment(document_index: int, pattern: str) -> Repair | None:
    """Return the repair of PostgreSQL's `document @> pattern`, or None if the pattern is no JSON.

    DuckDB's `json_contains` would also find the pattern deep inside the document.
    """
    try:
        wanted = json.loads(pattern, parse_float=Decimal)
    except ValueError:
        return None

    def repair(sql: SqlBinder, call: FunctionCall) -> Any:
        document = sql.text(call.arguments[document_index])
        test = _contains(document, wanted, 0)
        if not isinstance(wanted, dict | list):  # only at the top does an array contain its bare elements
            test += f" OR {_contains(document, [wanted], 0)}"
        return sql.parse_expression(f"CASE WHEN {document} IS NOT NULL THEN coalesce({test}, false) END")

    return repair


def _contains(document: str, wanted: Any, depth: int) -> str:
    """Return a condition that is true if a JSON value contains `wanted`, and otherwise false or NULL."""
    kind, text = f"json_type({document})", f"json_extract_string({document}, '$')"
    if isinstance(wanted, dict):
        tests = [f"{kind} = 'OBJECT'"]
        for name, inner in wanted.items():
            pointer = literal("/" + name.replace("~", "~0").replace("/", "~1"))
            tests.append(_contains(f"json_extract({document}, {pointer})", inner, depth))
    elif isinstance(wanted, list):
        tests = [f"{kind} = 'ARRAY'"]
        element = f"__element{depth}"
        for inner in wanted:
            matches = f"lambda {element}: {_contains(element, inner, depth + 1)}"
            tests.append(f"len(list_filter(json_extract({document}, '$[*]'), {matches})) > 0")
    elif wanted is None:
        tests = [f"{kind} = 'NULL'"]
    elif isinstance(wanted, bool):
        tests = [f"{kind} = 'BOOLEAN'", f"{text} = '{str(wanted).lower()}'"]
    elif isinstance(wanted, str):
        tests = [f"{kind} = 'VARCHAR'", f"{text} = {literal(wanted)}"]
    else:
        # A float alone would take neighbouring large integers for equal, and a decimal alone rounds tiny numbers.
        tests = [f"{kind} IN {_JSON_NUMBERS}"] + [
            f"try_cast({text} AS {number}) IS NOT DISTINCT FROM try_cast('{wanted}' AS {number})"
            for number in ("DOUBLE", "DECIMAL(38, 16)")
        ]
    return f"({' AND '.join(tests)})"
