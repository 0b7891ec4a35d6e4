"""Snapshots of MySQL tables. Each reads from a "view": a consistent read at a known point of the binary log.

The source reads the log up to that point, then the view, and then the log again, so no key ever goes back in time.
After an interruption, a new view continues after the last key. Nothing is written to the database.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from typing import Any

import pymysql
from pymysql.cursors import SSCursor

from rafka.connect.connectors.mysql.binlog import hang_up
from rafka.connect.connectors.mysql.capture import MysqlCapture, ScanPlace
from rafka.connect.connectors.mysql.connection import error_code
from rafka.connect.connectors.mysql.decoding import SOURCE_TYPE, envelope_source
from rafka.connect.connectors.mysql.gtids import GtidSet
from rafka.connect.connectors.mysql.server import NO_SUCH_TABLE, MysqlTable, quoted
from rafka.connect.connectors.mysql.statements import TableName
from rafka.connect.connectors.mysql.values import INTEGER_BYTES, PACKED_BYTES, MysqlColumn, RowFinisher
from rafka.connect.connectors.sql.changes import TableRecords, TableRow
from rafka.connect.connectors.sql.chunks import BATCH_BYTES, CELL_BYTES
from rafka.connect.errors import RetriableError
from rafka.connect.records import ConnectRecord
from rafka.formats.strict_json import without_space

SESSION = """
SET time_zone = '+00:00', sql_mode = 'ALLOW_INVALID_DATES', character_set_results = binary, net_write_timeout = 3600,
    max_sort_length = 8192, sql_select_limit = 18446744073709551615, wait_timeout = 31536000
"""
LOCK_WAIT_S = 1
"""The longest that the application's writes queue behind a lock which itself waits."""
LOCK_TIMEOUT, DEFINITION_CHANGED = 1205, 1412
ALL_ROWS = 2**63 - 1


def _selected(column: MysqlColumn) -> tuple[str, Callable[[bytes], Any] | None]:
    """Return the SQL expression that selects a column losslessly, and the function that makes its raw form."""
    name, kind = quoted(column.name), column.type
    if kind in INTEGER_BYTES or kind == "year":
        return name, int
    if kind == "bit":
        return f"CAST({name} AS UNSIGNED)", int
    if kind in ("float", "double"):
        return f"CAST({name} AS DOUBLE)", float
    if kind == "decimal":  # the cast removes ZEROFILL's zeros
        return f"CAST({name} AS DECIMAL({column.size}, {column.scale}))", bytes.decode
    if kind in PACKED_BYTES:
        return f"CAST({name} AS BINARY({PACKED_BYTES[kind]}))", None
    if kind == "json" and column.charset == "binary":
        return name, lambda data: without_space(data.decode("latin-1")).encode("latin-1")
    return name, bytes.decode if kind in ("date", "time", "datetime", "timestamp") else None


def _ordered(column: MysqlColumn) -> str:
    """Return the expression for a key's column that compares as the index does."""
    if column.type in ("enum", "set"):
        return f"CAST({quoted(column.name)} AS UNSIGNED)"
    return quoted(column.name) if column.type in PACKED_BYTES else _selected(column)[0]


def _literal(column: MysqlColumn, data: bytes) -> str:
    """Return a key column's value, as the server has sent it, as an SQL literal that compares exactly."""
    if column.type in ("char", "varchar", "text", "binary", "varbinary", "blob"):
        return f"_{column.charset} X'{data.hex()}'"
    if column.type in ("date", "time", "datetime", "timestamp", *PACKED_BYTES):
        return f"'{data.decode()}'"
    # Without an exponent, the server would read the literal as a DECIMAL.
    needs_exponent = column.type in ("float", "double") and b"e" not in data
    return data.decode() + ("e0" if needs_exponent else "")


def _following(key: Sequence[MysqlColumn], after: Sequence[str]) -> str:
    """Return the condition for the rows after a key. It is spelled out, since a row comparison uses no index."""
    name = _ordered(key[0]) if key[0].type == "set" else quoted(key[0].name)
    rest = f" OR {name} = {after[0]} AND ({_following(key[1:], after[1:])})" if key[1:] else ""
    return f"{name} > {after[0]}{rest}"


def _query(name: TableName, table: MysqlTable, key: Sequence[MysqlColumn], progress: ScanPlace) -> str:
    """Return the query for the rest of a table. It selects all columns, and then the key's columns once more.

    A table without a key is read in storage order, which stays the same as long as the table does not change.
    """
    columns = [_selected(column)[0] for column in table.columns] + list(map(_ordered, key))
    query = f"SELECT {', '.join(columns)} FROM {quoted(*name)}"
    if not key:
        return f"{query} USE INDEX () LIMIT {progress.rows}, {ALL_ROWS}"
    condition = _following(key, progress.after) if progress.after else "TRUE"
    return f"{query} WHERE {condition} ORDER BY {', '.join(quoted(column.name) for column in key)}"


class SnapshotView:
    """A read-only transaction that shows the tables as they were after exactly the transactions in `point`."""

    point: GtidSet

    def __init__(self, capture: MysqlCapture) -> None:
        self._capture, self._server = capture, capture.server
        self._connection = capture.settings.connect(init_command=SESSION, use_unicode=False, conv={})
        self._chunks: Iterator[list[ConnectRecord]] = iter(())

    def _run(self, statement: str) -> Sequence[Any]:
        cursor = self._connection.cursor()
        cursor.execute(statement)
        return list(cursor.fetchall())

    def _begin(self) -> None:
        self._run(f"SET {'max_statement_time' if self._server.is_mariadb else 'max_execution_time'} = 0")
        self._run("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
        self._run("START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY")
        self._run("SAVEPOINT begun")

    def open(self) -> None:
        """Start the transaction, and determine `point`.

        MariaDB reports a transaction's position in the log. MySQL does not, so there the tables are locked briefly.
        """
        capture, server = self._capture, self._server
        existing = server.tables()
        capture.due = {table: progress for table, progress in capture.due.items() if table in existing}
        if server.is_mariadb:
            self._begin()
            status = {
                name.lower(): content for name, content in self._run("SHOW STATUS LIKE 'binlog_snapshot_%'")
            }
            file, offset = status[b"binlog_snapshot_file"], status[b"binlog_snapshot_position"]
            self.point = server.gtids_before(file.decode(), int(offset))
            return
        with closing(capture.settings.connect()) as locking:
            try:
                if capture.due and not capture.context.is_dry_run:
                    locking.query(f"SET lock_wait_timeout = {LOCK_WAIT_S}")
                    locking.query(
                        "LOCK TABLES " + ", ".join(f"{quoted(*table)} READ" for table in capture.due)
                    )
            except pymysql.Error as error:
                if error_code(error) in (LOCK_TIMEOUT, *NO_SUCH_TABLE):
                    raise RetriableError(
                        "the snapshot waits for transactions that write to its tables"
                    ) from error
                raise
            self._begin()
            self.point = server.executed()

    def read(self) -> list[ConnectRecord]:
        """Return the next rows of the first table that is due, and note how far it has come."""
        try:
            if (records := next(self._chunks, None)) is None:
                self._chunks = self._scan(next(iter(self._capture.due)))
                records = next(self._chunks)
        except pymysql.Error as error:
            if error_code(error) in (DEFINITION_CHANGED, *NO_SUCH_TABLE):
                raise RetriableError(f"a table has changed before its snapshot: {error.args[1]}") from error
            raise
        return records

    def _scan(self, name: TableName) -> Iterator[list[ConnectRecord]]:
        """Yield the remaining rows of a table in chunks, and update its progress in `capture.due` before each."""
        capture, settings = self._capture, self._capture.settings
        self._run("ROLLBACK TO begun")  # releases the previous table's metadata lock
        self._run(f"SELECT 1 FROM {quoted(*name)} LIMIT 0")  # takes this table's, which blocks ALTER TABLE
        table = self._server.describe(name)
        assert table is not None
        if capture.due[name].rows and list(capture.due[name].key) != table.key:
            capture.restart(name, "its key has changed")
        key = [column for key_name in table.key for column in table.columns if column.name == key_name]
        finisher = RowFinisher(table.columns, self._server.dialect.charsets, settings)
        records = TableRecords(capture.label(name), finisher.types, table.key, settings.format, SOURCE_TYPE)
        converters = [
            (index, step) for index, column in enumerate(table.columns) if (step := _selected(column)[1])
        ]
        cursor, width = self._connection.cursor(SSCursor), len(table.columns)
        cursor.execute(_query(name, table, key, capture.due[name]))
        while name in capture.due:
            rows: list[TableRow] = []
            room = BATCH_BYTES
            while room > 0 and len(rows) < settings.chunk_rows and (texts := cursor.fetchone()):
                room -= sum(map(len, filter(None, texts))) + CELL_BYTES * width
                raw = list(texts[:width])
                for index, step in converters:
                    if raw[index] is not None:
                        raw[index] = step(raw[index])
                rows.append(finisher.row(raw))
            if texts:
                after = list(map(_literal, key, texts[width:]))
                capture.due[name] = ScanPlace(capture.due[name].rows + len(rows), table.key, after)
            else:
                del capture.due[name]
            yield records.of_snapshot(rows, envelope_source(capture.context.pipeline, name))

    def close(self) -> None:
        hang_up(self._connection)
