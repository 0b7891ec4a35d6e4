"""Explains the errors of a query that treats a column as text, although a table header gives it another type."""

import json
import re
from collections.abc import Iterable, Mapping

import duckdb

from rafka.sql.columns import quoted
from rafka.sql.statement import nodes_of

_TYPE_FAMILY = re.compile("DECIMAL|DATE|TIMESTAMP|TIME|INTERVAL")


def cast_advice(error: duckdb.Error, types: Mapping[str, str]) -> str:
    """Return a line for each of these columns whose type an error's first line mentions."""
    mentioned = set(_TYPE_FAMILY.findall(str(error).partition("\n")[0].upper()))
    return "".join(
        f"\n{name} has the type {kind}. To use it as text, add --column {name}=VARCHAR (in a project, the view's"
        f" `columns`) for the spelling that the records have, or write {_spelled(name)}::VARCHAR for DuckDB's."
        for name, kind in sorted(types.items())
        if mentioned.intersection(_TYPE_FAMILY.findall(kind))
    )


def _spelled(name: str) -> str:
    return name if name.isidentifier() else quoted(name)


def try_literal_casts(database: duckdb.DuckDBPyConnection, query: str, tables: Iterable[str]) -> None:
    """Raise DuckDB's error if a query casts a string to a number or time that it is not, as `nullif(total, '')` does.

    This replaces the views named in `tables` with empty ones, because DuckDB cannot export a plan that reads JSON.
    """
    for table in map(quoted, tables):
        view = database.sql(f"FROM {table}")
        nulls = (
            f"NULL::{kind} AS {quoted(name)}" for name, kind in zip(view.columns, view.types, strict=True)
        )
        database.execute(f"CREATE OR REPLACE VIEW {table} AS SELECT {', '.join(nulls)} LIMIT 0")
    ((plan,),) = database.execute("SELECT json_serialize_plan(?)", [query]).fetchall()
    for node in nodes_of(json.loads(plan)):
        match node:
            case {
                "type": "OPERATOR_CAST",
                "function_data": {"try_cast": False},
                "return_type": {"id": str(kind)},
                "children": [{"value": {"type": {"id": "VARCHAR"}, "value": str(text)}}],
            } if _TYPE_FAMILY.match(kind):
                # A DECIMAL without its width would refuse large numbers.
                target = "DECIMAL(38, 0)" if kind == "DECIMAL" else kind
                database.execute(f"SELECT CAST(? AS {target})", [text]).fetchall()
