"""Writes the SQL that computes the keys by which rows are grouped and sorted.

For `GROUP BY customer, city`, a row's partition key is a text such as `[7,"Oslo"]`. Both kinds of keys are stored, so
their form must not change.
"""

from collections.abc import Collection, Sequence

from duckdb.sqltypes import DuckDBPyType

from rafka.sql.carriers import FLOATING, INTEGERS, parts_of, with_scalars
from rafka.sql.columns import literal
from rafka.sql.views.steps import WHOLE
from rafka.sql.views.syntax import refuse


def partition_key(parts: Sequence[tuple[str, DuckDBPyType]]) -> str:
    """Return the SQL that combines expressions, each given with its type, into a JSON array."""
    if not parts:
        return literal(WHOLE)
    cells = ", ".join(_canonical(expression, kind) for expression, kind in parts)
    return f"json_array({cells})::VARCHAR"


def sort_key(orders: Sequence[tuple[str, DuckDBPyType, str]]) -> str | None:
    """Return the SQL for bytes that sort as ORDER BY does, or None if a type has no such bytes.

    Each order is an expression, its type and a direction such as "ASC NULLS LAST".
    """
    cells = []
    for expression, kind, direction in orders:
        if _has_nested(kind, {"interval"}):
            return None
        value = f"normalized_interval({expression})" if kind.id == "interval" else expression
        cells.append(f"{value}, {literal(direction)}")
    # Without the empty text at its end, DuckDB would return a short key as an integer.
    return f"create_sort_key({', '.join(cells)}, '', 'ASC NULLS LAST')"


def _canonical(expression: str, kind: DuckDBPyType) -> str:
    """Return an expression whose text is the same for equal values, such as 0.0 and -0.0."""
    if kind.id in FLOATING:
        signless = f"WHEN isnan({expression}) THEN 'nan' WHEN {expression} = 0 THEN '0.0'"
        return f"CASE {signless} ELSE ({expression})::VARCHAR END"
    if kind.id == "interval":
        return f"normalized_interval({expression})::VARCHAR"
    if _has_nested(kind, {*FLOATING, "interval"}):
        refuse(f"a key of the type {kind}", "use its fields")
    if kind.id in INTEGERS or kind.id == "boolean":
        return expression
    text_type = with_scalars(kind, lambda _: "VARCHAR")
    return f"CAST({expression} AS {text_type})"


def _has_nested(kind: DuckDBPyType, type_ids: Collection[str]) -> bool:
    """Return whether a list, struct or map may contain one of some scalar types, at any depth.

    A field with "?" in its name counts too. The form of existing views' state depends on that.
    """
    if not parts_of(kind):
        return False
    marked_type = with_scalars(kind, lambda scalar: "?" if scalar.id in type_ids else "")
    return "?" in marked_type
