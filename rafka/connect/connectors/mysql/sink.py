"""The sink `mysql`. Its session is strict, so the server refuses what it would otherwise cut off."""

from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any

import attrs
import pymysql

from rafka.connect.connectors.mysql.connection import MysqlAccess, error_code, is_passing, quoted
from rafka.connect.connectors.sql.database import ColumnKind, SqlDatabase, TableShape, UpsertSettings
from rafka.connect.connectors.sql.sink import UpsertSink
from rafka.connect.errors import FatalError
from rafka.connect.pipeline.fields import number_of, text_of_field
from rafka.connect.records import to_json

TYPES: dict[ColumnKind, str] = {
    "bool": "BOOLEAN",
    "integer": "BIGINT",
    "float": "DOUBLE",
    "decimal": "DECIMAL(65, 30)",
    "json": "JSON",
    "binary": "LONGBLOB",
}
KINDS: dict[str, ColumnKind] = {
    "int": "integer",
    "bit": "integer",
    "blob": "binary",
    "binary": "binary",
    "json": "json",
    "datetime": "time",
    "timestamp": "time",
}
"""By the end of a type's name."""
ROW_FAULTS = (
    1048,
    1062,
    1264,
    1265,
    1292,
    1364,
    1366,
    1367,
    1406,
    1411,
    1451,
    1452,
    1644,
    1690,
    3140,
    3157,
    3819,
    4025,
)
"""A null, a duplicate, a value that does not fit, a foreign key, a trigger's SIGNAL, bad JSON, a CHECK."""
WHERE = "WHERE table_schema = DATABASE() AND table_name = %s"


@attrs.frozen(kw_only=True, slots=False)
class MysqlSinkSettings(MysqlAccess, UpsertSettings):
    pass


class MysqlDatabase:
    """A SqlDatabase."""

    def __init__(self, access: MysqlAccess) -> None:
        self._connection = pymysql.connect(**access.options())
        is_mariadb = "MariaDB" in self.execute("SELECT VERSION()").fetchone()[0]
        self._exact = "utf8mb4_nopad_bin" if is_mariadb else "utf8mb4_0900_bin"
        """The collation in which letter case and trailing spaces count."""

    def execute(self, statement: str, parameters: Sequence[object] = ()) -> Any:
        cursor = self._connection.cursor()
        cursor.execute(statement, tuple(parameters))
        return cursor

    def quoted(self, name: str) -> str:
        return quoted(name)

    table = quoted

    def is_name(self, name: str) -> bool:
        return 0 < len(name) <= 64 and name.isprintable() and name[-1] != " " and max(name) <= "\uffff"

    def describe(self, name: str) -> TableShape | None:
        if not (
            table := self.execute(f"SELECT engine FROM information_schema.tables {WHERE}", [name]).fetchone()
        ):
            return None
        if table[0] in ("MyISAM", "MEMORY", "Aria", "CSV", "ARCHIVE"):
            raise FatalError(f"the table {name} uses {table[0]}, which has no transactions: make it InnoDB")
        rows = self.execute(
            f"SELECT column_name, data_type, generation_expression FROM information_schema.columns {WHERE}",
            [name],
        )
        columns: dict[str, ColumnKind] = {
            column: "generated"
            if expression
            else next((KINDS[end] for end in KINDS if declared.endswith(end)), "text")
            for column, declared, expression in rows
        }
        key = self.execute(
            f"SELECT column_name FROM information_schema.statistics {WHERE} AND index_name = 'PRIMARY'"
            " ORDER BY seq_in_index",
            [name],
        )
        return TableShape(columns, tuple(column for (column,) in key))

    def column_type(self, kind: ColumnKind, *, is_key: bool) -> str:
        if is_key and kind in ("text", "json", "binary"):
            return "VARBINARY(255)" if kind == "binary" else f"VARCHAR(255) COLLATE {self._exact}"
        return TYPES.get(kind, "LONGTEXT CHARACTER SET utf8mb4")

    def before_values(self) -> str:
        return ""

    def on_conflict(self, key: Sequence[str], others: Sequence[str]) -> str:
        updates = [f"{name} = VALUES({name})" for name in map(quoted, others)]
        return f"ON DUPLICATE KEY UPDATE {', '.join(updates) or f'{quoted(key[0])} = {quoted(key[0])}'}"

    def begin(self) -> None:
        self.execute("BEGIN")

    def bound(self, content: Any, kind: ColumnKind) -> object:
        """Bind text to text columns, and numbers to numbers: MySQL compares a mixture as floats."""
        if kind == "json":
            return to_json(content)
        if kind == "integer":
            return content if isinstance(content, int) else int(number_of(content))
        if kind == "time" and isinstance(content, str):
            with suppress(ValueError):
                if (moment := datetime.fromisoformat(content)).tzinfo is not None:
                    return moment.astimezone(UTC).replace(tzinfo=None)
        return content if kind == "binary" and isinstance(content, bytes) else text_of_field(content)

    def refusal(self, error: Exception) -> str:
        if isinstance(error, UnicodeEncodeError):
            return str(error)
        return str(error.args[1]) if error_code(error) in ROW_FAULTS else ""

    def close(self) -> None:
        with suppress(pymysql.Error):
            self._connection.close()


class MysqlSink(UpsertSink):
    settings: MysqlSinkSettings
    errors: type[Exception] = pymysql.Error
    batch_bytes = 4 << 20
    """MariaDB's packets have at most 16 MiB by default."""

    def connect(self) -> SqlDatabase:
        return MysqlDatabase(self.settings)

    def is_retriable(self, error: Exception) -> bool:
        return is_passing(error)
