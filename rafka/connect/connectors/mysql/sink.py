"""The sink `mysql`. Its session is strict, so the server refuses what it would otherwise cut off."""

import ssl
from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Literal

import attrs
import pymysql

from rafka.connect.connectors.sql.database import ColumnKind, SqlDatabase, TableShape, UpsertSettings
from rafka.connect.connectors.sql.sink import UpsertSink
from rafka.connect.errors import FatalError
from rafka.connect.pipeline.fields import number_of, text_of_field
from rafka.connect.records import to_json
from rafka.connect.settings import check_host, check_range
from rafka.core.config.security.secret import Secret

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
PASSING = (
    1021,
    1040,
    1050,
    1053,
    1060,
    1114,
    1158,
    1159,
    1160,
    1161,
    1203,
    1205,
    1213,
    1290,
    1317,
    1927,
    4031,
)
"""A full disk or table, too many connections, a shutdown, the network, a lock, a deadlock, a read-only server, a killed
query or connection, and a table or a column that another worker has just created."""
CLIENT_ERRORS = (2002, 2003, 2006, 2013, 2055)


@attrs.frozen(kw_only=True, slots=False)
class MysqlSinkSettings(UpsertSettings):
    host: str = "127.0.0.1"
    port: int = 3306
    database: str
    user: str
    password: Secret | None = None
    sslmode: Literal["prefer", "require", "verify-full"] = "prefer"
    sslrootcert: Path | None = None
    """The certificate of the authority that the server's must come from."""

    def __attrs_post_init__(self) -> None:
        check_host(self.host)
        check_range("port", self.port, 1, 65_535)

    def options(self) -> dict[str, Any]:
        """Return the arguments of `pymysql.connect`."""
        tls: dict[str, Any] = {}
        if self.sslmode != "prefer":
            tls["ssl"] = context = ssl.create_default_context(cafile=self.sslrootcert)
            if self.sslmode == "require":
                context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        return tls | {
            "host": self.host,
            "port": self.port,
            "database": self.database,
            "user": self.user,
            "password": (self.password.reveal() if self.password else "").encode(),
            "charset": "utf8mb4",
            "autocommit": True,
            "connect_timeout": 10,
            "read_timeout": 240,
            "write_timeout": 240,
            "init_command": "SET time_zone = '+00:00', sql_mode = 'STRICT_ALL_TABLES,NO_AUTO_VALUE_ON_ZERO'",
        }


def error_code(error: Exception) -> int:
    """Return the number of an error of PyMySQL; else 0."""
    return (
        error.args[0]
        if isinstance(error, pymysql.Error) and error.args and isinstance(error.args[0], int)
        else 0
    )


def is_passing(error: Exception) -> bool:
    """Whether waiting may cure an error."""
    is_lost = isinstance(error, pymysql.InterfaceError | ConnectionError | TimeoutError | ssl.SSLEOFError)
    return is_lost or error_code(error) in (*PASSING, *CLIENT_ERRORS)


def quoted(name: str) -> str:
    """Return an identifier for a statement with parameters."""
    return "`" + name.replace("`", "``").replace("%", "%%") + "`"


class MysqlDatabase:
    """A SqlDatabase."""

    def __init__(self, settings: MysqlSinkSettings) -> None:
        self._connection = pymysql.connect(**settings.options())
        self._is_mariadb = "MariaDB" in self.execute("SELECT VERSION()").fetchone()[0]
        self._exact = "utf8mb4_nopad_bin" if self._is_mariadb else "utf8mb4_0900_bin"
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
        for column in self._checked_as_json(name, columns):
            columns[column] = "json"
        indexes: dict[str, list[str]] = {}
        for index, column in self.execute(
            f"SELECT index_name, column_name FROM information_schema.statistics {WHERE} AND non_unique = 0"
            " ORDER BY seq_in_index",
            [name],
        ):
            indexes.setdefault(index, []).append(column)
        return TableShape(columns, tuple(indexes.get("PRIMARY", ())), list(map(set, indexes.values())))

    def _checked_as_json(self, table: str, columns: Mapping[str, ColumnKind]) -> list[str]:
        """Return the columns of MariaDB's type JSON, which it describes as text with a check."""
        if not self._is_mariadb:
            return []
        rows = self.execute(
            "SELECT check_clause FROM information_schema.check_constraints"
            " WHERE constraint_schema = DATABASE() AND table_name = %s",
            [table],
        )
        clauses = {clause for (clause,) in rows}
        texts = (name for name, kind in columns.items() if kind == "text")
        return [name for name in texts if f"json_valid(`{name.replace('`', '``')}`)" in clauses]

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
