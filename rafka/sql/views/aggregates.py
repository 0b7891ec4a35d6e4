"""The aggregate functions that can be computed without reading all rows of a group.

Some are merged from partial results. The others are "extremes", which need only the first row in some order. For
example, `avg(total)` is computed in these stages:

    parts    sum(total) AS p0, count(total) AS p1    over each batch of rows
    merges   sum(p0), sum(p1)                        over the stored partial result and the new ones
    finish   p0 / p1
"""

from collections.abc import Callable
from typing import NamedTuple

from duckdb.sqltypes import DuckDBPyType

from rafka.sql.carriers import FLOATING, INTEGERS

_OWN_MERGE = frozenset({"min", "max", "bool_and", "bool_or", "bit_and", "bit_or", "bit_xor", "any_value"})
"""The functions that merge their own partial results: the minimum of minima is the minimum."""
_ARG_EXTREMES = {
    "arg_min": "min",
    "argmin": "min",
    "min_by": "min",
    "arg_max": "max",
    "argmax": "max",
    "max_by": "max",
}
"""The functions that return their first argument from the row with the least or greatest second argument."""
_DIRECTIONS = {"min": "ASC", "max": "DESC", "bool_and": "ASC", "bool_or": "DESC", "any_value": "ASC"}
"""For each extreme of one argument, the order whose first value is the result."""


class AggregateCall(NamedTuple):
    """A call of an aggregate function without DISTINCT or ORDER BY. Its parts are SQL texts."""

    name: str
    arguments: list[str]
    filter: str
    """The condition of the call's FILTER."""

    @property
    def direction(self) -> str | None:
        """For an extreme, the order of its last argument in which the first row decides the result; else None.

        A row counts only if none of the arguments is NULL.
        """
        if len(self.arguments) == 2 and self.name in _ARG_EXTREMES:
            return _DIRECTIONS[_ARG_EXTREMES[self.name]]
        return _DIRECTIONS.get(self.name) if len(self.arguments) == 1 else None


class PartialAggregate(NamedTuple):
    """The SQL expressions that compute an aggregate in three stages. {0} and {1} stand for the partial results."""

    parts: list[str]
    """Compute the partial results from a batch of rows."""
    merges: list[str]
    """Merge several partial results into one, with an expression for each part."""
    finish: str
    """Computes the aggregate's value from the merged row."""


def partial_aggregate(
    aggregate: AggregateCall, type_of: Callable[[str], DuckDBPyType], *, can_retract: bool
) -> PartialAggregate | None:
    """Return how to compute an aggregate call from partial results, or None if it needs all rows.

    If rows can be retracted, only counts and exact sums qualify, because they can be subtracted again without a
    rounding error.
    """
    name, arguments, condition = aggregate

    def call(function: str, *operands: str, where: str = condition) -> str:
        return f"{function}({', '.join(operands)}) FILTER (WHERE {where})"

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
    if name in _ARG_EXTREMES and len(arguments) == 2:
        returned, compared = arguments
        extreme = _ARG_EXTREMES[name]
        best_compared = call(extreme, compared, where=f"({condition}) AND ({returned}) IS NOT NULL")
        merges = [f"{name}({{0}}, {{1}})", f"{extreme}({{1}})"]
        return PartialAggregate([call(name, returned, compared), best_compared], merges, "any_value({0})")
    return None
