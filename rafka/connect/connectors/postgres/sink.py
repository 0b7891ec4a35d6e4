"""The sink `postgres`. Values are bound as text of no type, so the server reads each as its column's type."""

from collections.abc import Sequence
from typing import Any

import attrs
import psycopg

from rafka.connect.connectors.postgres.connection import PostgresAccess, is_passing, quoted
from rafka.connect.connectors.sql.database import ColumnKind, SqlDatabase, TableShape, UpsertSettings
from rafka.connect.connectors.sql.sink import UpsertSink
from rafka.connect.pipeline.fields import text_of_field
from rafka.connect.records import to_json

NAME_BYTES_MAX = 63
TYPES: dict[ColumnKind, str] = {
    "bool": "boolean",
    "integer": "bigint",
    "float": "double precision",
    "decimal": "numeric",
    "json": "jsonb",
    "binary": "bytea",
}
ROW_FAULTS = ("21", "22", "23", "44", "54000", "P0001")
"""By SQLSTATE: a key twice in a statement, bad data, a constraint, a view's check, a size, a trigger's RAISE."""
SHAPE = """
SELECT a.attname,
       CASE WHEN a.attgenerated <> '' THEN 'generated'
            WHEN t.typcategory = 'A' THEN 'array'
            WHEN t.typoutput::text IN ('int2out', 'int4out', 'int8out') THEN 'integer'
            WHEN t.typoutput::text IN ('json_out', 'jsonb_out') THEN 'json'
            WHEN t.typoutput::text = 'byteaout' THEN 'binary'
            ELSE 'text' END,
       array_position(k.conkey, a.attnum)
FROM pg_attribute a JOIN pg_type t ON t.oid = a.atttypid
LEFT JOIN pg_constraint k ON k.conrelid = a.attrelid AND k.contype = 'p'
WHERE a.attrelid = to_regclass(%s) AND a.attnum > 0 AND NOT a.attisdropped ORDER BY a.attnum
"""


@attrs.frozen(kw_only=True, slots=False)
class PostgresSinkSettings(PostgresAccess, UpsertSettings):
    schema: str = "public"
    """The schema of the tables, and of rafka_offsets."""


def _array(items: list[Any]) -> str:
    def element(item: Any) -> str:
        if item is None or isinstance(item, list):
            return "NULL" if item is None else _array(item)
        return '"' + text_of_field(item).replace("\\", "\\\\").replace('"', '\\"') + '"'

    return "{" + ",".join(map(element, items)) + "}"


class PostgresDatabase:
    """A SqlDatabase."""

    def __init__(self, connection: psycopg.Connection[Any], schema: str) -> None:
        self._connection, self._schema = connection, schema

    def execute(self, statement: str, parameters: Sequence[object] = ()) -> Any:
        return self._connection.execute(statement, parameters)

    def quoted(self, name: str) -> str:
        return quoted(name).replace("%", "%%")

    def table(self, name: str) -> str:
        return f"{self.quoted(self._schema)}.{self.quoted(name)}"

    def is_name(self, name: str) -> bool:
        is_system = name in ("tableoid", "xmin", "cmin", "xmax", "cmax", "ctid")
        return name.isprintable() and 0 < len(name.encode()) <= NAME_BYTES_MAX and not is_system

    def describe(self, name: str) -> TableShape | None:
        rows = self.execute(SHAPE, [f"{quoted(self._schema)}.{quoted(name)}"]).fetchall()
        key = tuple(row[0] for row in sorted((row for row in rows if row[2]), key=lambda row: row[2]))
        return TableShape({column: kind for column, kind, _ in rows}, key) if rows else None

    def column_type(self, kind: ColumnKind, *, is_key: bool) -> str:
        del is_key
        return TYPES.get(kind, "text")

    def before_values(self) -> str:
        return "OVERRIDING SYSTEM VALUE"

    def on_conflict(self, key: Sequence[str], others: Sequence[str]) -> str:
        updates = ", ".join(f"{name} = excluded.{name}" for name in map(self.quoted, others))
        return f"ON CONFLICT ({', '.join(map(self.quoted, key))}) DO {f'UPDATE SET {updates}' if others else 'NOTHING'}"

    def begin(self) -> None:
        """A worker that freezes in its transaction must not hold the offsets' rows for ever."""
        self._connection.execute(
            "BEGIN; SET CONSTRAINTS ALL IMMEDIATE; SET LOCAL idle_in_transaction_session_timeout = '2min';"
            " SELECT set_config('synchronous_commit', 'on', true) WHERE current_setting('synchronous_commit') = 'off'"
        )

    def bound(self, content: Any, kind: ColumnKind) -> object:
        if kind == "json":
            return to_json(content)
        if kind == "array" and isinstance(content, list):
            return _array(content)
        return content if kind == "binary" and isinstance(content, bytes) else text_of_field(content)

    def refusal(self, error: Exception) -> str:
        if isinstance(error, psycopg.Error) and (error.sqlstate or "").startswith(ROW_FAULTS):
            return error.diag.message_primary or str(error)
        return str(error) if isinstance(error, psycopg.DataError | UnicodeEncodeError) else ""

    def close(self) -> None:
        self._connection.close()


class PostgresSink(UpsertSink):
    settings: PostgresSinkSettings
    errors: type[Exception] = psycopg.Error

    def connect(self) -> SqlDatabase:
        return PostgresDatabase(self.settings.connect(self.context.pipeline), self.settings.schema)

    def is_retriable(self, error: Exception) -> bool:
        return is_passing(error)
