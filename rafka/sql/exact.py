"""The exact arithmetic that DuckDB lacks: `exact_divide`, `exact_avg`, and the sum of intervals.

`exact_divide(a, b, 2)` is what `round(a / b, 2)` is in PostgreSQL: a decimal that is rounded once, with halves away
from zero. DuckDB's own `decimal_division` rounds halves to even, and refuses most operands with 38 digits, which
all decimal columns have here.

All three are expanded in the syntax tree. The two aggregates become sums and counts of numbers, which a view maintains
without storing the rows.
"""

from collections.abc import Callable
from typing import Any

from rafka.core.errors import RafkaError

_ARGUMENTS = {"exact_divide": "a, b", "exact_avg": "x"}
PLACES_MAX = 18
EXACT_MACROS = """
CREATE MACRO __digits(number) AS replace(split_part(number, 'e', 1), '.', '');
CREATE MACRO __scale(number) AS
    length(split_part(split_part(number, 'e', 1), '.', 2)) - coalesce(try_cast(split_part(number, 'e', 2) AS INT), 0);
CREATE MACRO __shifted(number, zeros) AS (__digits(number) || repeat('0', greatest(zeros, 0)))::HUGEINT;
CREATE MACRO __rounded(dividend, divisor) AS (dividend + sign(dividend) * (abs(divisor) // 2)) // divisor;
CREATE MACRO __long_division(dividend, divisor, zeros) AS [list_reduce(
        list_transform(range(zeros), lambda __i: {whole: 0::HUGEINT, rest: 0::HUGEINT}),
        lambda __q, __i: {whole: 10 * __q.whole + 10 * __q.rest // divisor, rest: 10 * __q.rest % divisor},
        {whole: dividend // divisor, rest: dividend % divisor})]
    .list_transform(lambda __q: __q.whole + __rounded(__q.rest, divisor))[1];
CREATE MACRO __exact_quotient(dividend, divisor, places) AS [{a: dividend::VARCHAR, b: divisor::VARCHAR}]
    .list_transform(lambda __t: {a: __t.a, b: __t.b, shift: places + __scale(__t.b) - __scale(__t.a)})
    .list_transform(lambda __t: {
        a: __t.a, b: __shifted(__t.b, -__t.shift), shift: __t.shift,
        zeros: least(__t.shift, 37 - length(ltrim(__digits(__t.a), '-0')))})
    .list_transform(lambda __t: {
        a: __shifted(__t.a, __t.zeros), b: __t.b, missing: __t.shift - greatest(__t.zeros, 0)})
    .list_transform(lambda __t: CASE
        WHEN __t.missing > 0 THEN __long_division(__t.a, __t.b, __t.missing)
        ELSE __rounded(__t.a, __t.b) END)[1]::DECIMAL(38, 0);
CREATE MACRO __months(span) AS 12 * year(span) + month(span);
CREATE MACRO __microseconds(span) AS (60 * hour(span) + minute(span)) * 60000000 + microsecond(span);
CREATE MACRO __interval(months, days, microseconds) AS
    to_months(months::INTEGER) + to_days(days::INTEGER) + to_microseconds(microseconds::BIGINT);
CREATE MACRO __interval_quotient(span, divisor) AS
    [{months: __months(span) / divisor, days: day(span) / divisor, rest: __microseconds(span) / divisor}]
    .list_transform(lambda __q: {whole: __q, days: round_even(30e6 * (__q.months - trunc(__q.months)), 0) / 1e6})
    .list_transform(lambda __q: {whole: __q.whole, days: trunc(__q.days), seconds: round_even(
        1e6 * (86400 * (__q.whole.days - trunc(__q.whole.days) + __q.days - trunc(__q.days))), 0) / 1e6})
    .list_transform(lambda __q: __interval(
        trunc(__q.whole.months),
        trunc(__q.whole.days) + __q.days + trunc(__q.seconds / 86400),
        round_even(__q.whole.rest + 1e6 * (__q.seconds - 86400 * trunc(__q.seconds / 86400)), 0)))[1]
"""
"""`__exact_quotient` is the rounded quotient times 10^places. A macro cannot see its operands' scales, so it reads them
from their texts. The lambdas keep the operands from being repeated, which would multiply the size of nested calls.
The zeros that do not fit behind the dividend in 128 bits are brought down one by one, as in a division by hand.

`__interval_quotient` turns the fraction of a month into days, and that of a day into time, with PostgreSQL's rounding.
"""


def is_exact_call(node: dict[str, Any]) -> bool:
    """Return whether a node calls `exact_divide` or `exact_avg`."""
    return node.get("function_name", "").lower() in _ARGUMENTS


def expand_exact_call(call: dict[str, Any], parse: Callable[[str], dict[str, Any]]) -> None:
    """Replace a call in DuckDB's syntax tree. `parse` returns the node of an expression. Raises RafkaError."""
    name = call["function_name"].lower()
    usage = f"write {name}({_ARGUMENTS[name]}, places), with a number of places from 0 to {PLACES_MAX}"
    match name, call["arguments"]:
        case "exact_divide", [dividend, divisor, last] if call["class"] == "FUNCTION":
            operands = [dividend, divisor]
        case "exact_avg", [value, last]:
            operands = [_aggregate(call, function, value) for function in ("sum", "count")]
        case _:
            raise RafkaError(usage)
    literal = last["expression"].get("literal", {})
    if literal.get("kind") != "INTEGER" or not 0 <= (places := int(literal["text"])) <= PLACES_MAX:
        raise RafkaError(usage)
    product = parse(f"__exact_quotient(0, 0, {places}) * {10**-places:.{places}f}")
    product["arguments"][0]["expression"]["arguments"][:2] = operands
    replace_node(call, product)


def expand_interval_sum(call: dict[str, Any], parse: Callable[[str], dict[str, Any]]) -> None:
    """Replace `sum(interval)` with separate sums of the months, the days and the rest, as PostgreSQL keeps them."""
    total = parse("__interval(__months(0), day(0), __microseconds(0))")
    for part in total["arguments"]:
        part["expression"]["arguments"] = call["arguments"]
    total["arguments"] = [_aggregate(call, "sum", part) for part in total["arguments"]]
    replace_node(call, total)


def named(function: str) -> dict[str, Any]:
    """Return the fields of a call's node that name its function."""
    return {"function_name": function, "qualified_name": {"path": [function]}}


def _aggregate(call: dict[str, Any], function: str, argument: dict[str, Any]) -> dict[str, Any]:
    """Return an argument that calls another aggregate function with the DISTINCT, FILTER and OVER of `call`."""
    return {"name": "", "expression": call | named(function) | {"arguments": [argument], "alias": ""}}


def replace_node(call: dict[str, Any], expression: dict[str, Any]) -> None:
    """Put an expression in the place of a call, under the call's alias."""
    expression["alias"] = call["alias"]
    call.clear()
    call.update(expression)
