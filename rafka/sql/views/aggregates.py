"""The aggregate functions that can be computed from partial results, without storing a group's rows."""

from collections.abc import Callable
from typing import NamedTuple

from duckdb.sqltypes import DuckDBPyType

from rafka.sql.carriers import FLOATING, INTEGERS

_OWN_MERGE = frozenset({"min", "max", "bool_and", "bool_or", "bit_and", "bit_or", "bit_xor", "any_value"})
"""The functions that merge their own partial results: the minimum of minima is the minimum."""
_EXTREMES = {
    "arg_min": "min",
    "argmin": "min",
    "min_by": "min",
    "arg_max": "max",
    "argmax": "max",
    "max_by": "max",
}


class PartialAggregate(NamedTuple):
    """The SQL expressions that compute an aggregate in three stages. {0} and {1} stand for the partial results."""

    parts: list[str]
    """Compute the partial results from a batch of rows."""
    merges: list[str]
    """Merge several partial results into one, with an expression for each part."""
    finish: str
    """Computes the aggregate's value from the merged row."""


def partial_aggregate(
    name: str, arguments: list[str], test: str, type_of: Callable[[str], DuckDBPyType], *, can_retract: bool
) -> PartialAggregate | None:
    """Return how to compute an aggregate call from partial results, or None if it needs all rows.

    `test` is the condition of the call's FILTER. If rows can be retracted, only counts and exact sums qualify,
    because they can be subtracted again without a rounding error.
    """

    def call(function: str, *operands: str, only: str = test) -> str:
        return f"{function}({', '.join(operands)}) FILTER (WHERE {only})"

    if name in ("count", "count_star"):
        return PartialAggregate([call(name, *arguments)], ["sum({0})"], "coalesce(any_value({0}), 0)")
    if name in ("sum", "avg", "mean") and len(arguments) == 1:
        kind = type_of(arguments[0]).id
        if kind in INTEGERS or kind == "decimal" or (kind in FLOATING and not can_retract):
            result = "{0}" if name == "sum" else "{0}::DOUBLE / {1}"
            parts = [call("sum", *arguments), call("count", *arguments)]
            return PartialAggregate(
                parts, ["sum({0})", "sum({1})"], f"any_value(if({{1}} > 0, {result}, NULL))"
            )
    if can_retract:
        return None
    if name in _OWN_MERGE and len(arguments) == 1:
        return PartialAggregate([call(name, *arguments)], [f"{name}({{0}})"], "any_value({0})")
    if name in _EXTREMES and len(arguments) == 2:
        bound = call(_EXTREMES[name], arguments[1], only=f"({test}) AND ({arguments[0]}) IS NOT NULL")
        merges = [f"{name}({{0}}, {{1}})", f"{_EXTREMES[name]}({{1}})"]
        return PartialAggregate([call(name, *arguments), bound], merges, "any_value({0})")
    return None
