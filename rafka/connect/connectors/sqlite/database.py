"""A SQLite file, and its dialect."""

import sqlite3
from collections.abc import Sequence
from functools import lru_cache
from pathlib import Path
from typing import Any, Literal

from rafka.connect.connectors.sql.database import ColumnKind, TableShape
from rafka.connect.pipeline.fields import text_of_field

BUSY_S = 5.0
PASSING = (
    sqlite3.SQLITE_BUSY,
    sqlite3.SQLITE_LOCKED,
    sqlite3.SQLITE_FULL,
    sqlite3.SQLITE_IOERR,
    sqlite3.SQLITE_CANTOPEN,
)
TYPES: dict[ColumnKind, str] = {"bool": "BOOLEAN", "integer": "BIGINT", "float": "REAL", "binary": "BLOB"}


def is_passing(error: Exception) -> bool:
    """Whether the file is locked, missing, or on a disk that has trouble."""
    return getattr(error, "sqlite_errorcode", 0) & 0xFF in PASSING


@lru_cache(256)
def _with_question_marks(statement: str) -> str:
    return "%".join(part.replace("%s", "?") for part in statement.split("%%"))


class SqliteDatabase:
    """A SqlDatabase."""

    def __init__(self, path: Path, mode: Literal["ro", "rw", "rwc"]) -> None:
        try:
            self._connection = sqlite3.connect(
                f"{path.absolute().as_uri()}?mode={mode}", BUSY_S, isolation_level=None, uri=True
            )
        except sqlite3.OperationalError as error:
            error.args = (f"{path}: {error}",)
            raise
        self._connection.text_factory = lambda data: data.decode(errors="replace")

    def execute(self, statement: str, parameters: Sequence[object] = ()) -> sqlite3.Cursor:
        return self._connection.execute(_with_question_marks(statement), parameters)

    def quoted(self, name: str) -> str:
        return '"' + name.replace('"', '""').replace("%", "%%") + '"'

    table = quoted

    def is_name(self, name: str) -> bool:
        return bool(name) and name.isprintable() and not name.lower().startswith("sqlite_")

    def describe(self, name: str) -> TableShape | None:
        rows = self.execute(
            "SELECT name, upper(type), pk, hidden FROM pragma_table_xinfo(%s)", [name]
        ).fetchall()
        columns: dict[str, ColumnKind] = {
            column: "generated" if hidden else "binary" if declared == "BLOB" else "text"
            for column, declared, _, hidden in rows
        }
        key = tuple(row[0] for row in sorted(rows, key=lambda row: row[2]) if row[2])
        return TableShape(columns, key) if rows else None

    def column_type(self, kind: ColumnKind, *, is_key: bool) -> str:
        return TYPES.get(kind, "TEXT") + " NOT NULL" * is_key

    def before_values(self) -> str:
        return ""

    def on_conflict(self, key: Sequence[str], others: Sequence[str]) -> str:
        updates = ", ".join(f"{name} = excluded.{name}" for name in map(self.quoted, others))
        return f"ON CONFLICT ({', '.join(map(self.quoted, key))}) DO {f'UPDATE SET {updates}' if others else 'NOTHING'}"

    def begin(self) -> None:
        self.execute("BEGIN IMMEDIATE")

    def bound(self, content: Any, kind: ColumnKind) -> object:
        del kind
        is_native = isinstance(content, float | bytes) or (
            isinstance(content, int) and content.bit_length() < 64
        )
        return content if is_native else text_of_field(content)

    def refusal(self, error: Exception) -> str:
        is_row = isinstance(error, sqlite3.IntegrityError | sqlite3.DataError | UnicodeEncodeError)
        return str(error) if is_row and self._connection.in_transaction else ""

    def close(self) -> None:
        self._connection.close()
