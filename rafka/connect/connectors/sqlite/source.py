"""The source `sqlite`. SQLite has one writer at a time, so rows become visible in the order of a rising column."""

import math
import sqlite3
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import timedelta
from pathlib import Path
from typing import Any

import attrs

from rafka.connect.connector import SourceConnector
from rafka.connect.connectors.sql.changes import topic_of_table
from rafka.connect.connectors.sqlite.database import SqliteDatabase, is_passing
from rafka.connect.errors import FatalError
from rafka.connect.records import ConnectRecord, SourceBatch, SourcePositions
from rafka.connect.settings import check_range, suggestion


@attrs.frozen(kw_only=True)
class SqliteSourceSettings:
    path: Path
    """The database. It is only read."""
    table: str
    cursor: str | None = None
    """A column that rises with each insert and update. By default the rowid, which shows only inserts."""
    follow: bool = True
    """Whether to wait for more rows, instead of ending."""
    every: timedelta = timedelta(seconds=0.5)
    """The pause after a query that found nothing."""
    batch_rows: int = 2000

    def __attrs_post_init__(self) -> None:
        check_range("batch_rows", self.batch_rows, 1, 100_000)


class SqliteSource(SourceConnector):
    """Its position is the last row's cursor, followed by its key, which orders rows of equal cursors."""

    settings: SqliteSourceSettings
    _database: SqliteDatabase | None = None

    @contextmanager
    def _connection(self) -> Iterator[SqliteDatabase]:
        try:
            self._database = self._database or SqliteDatabase(self.settings.path, "ro")
            yield self._database
        except sqlite3.Error as error:
            if is_passing(error):
                raise
            hint = "; set cursor" if "_rowid_" in str(error) else ""
            raise FatalError(f"{self.settings.path}: {error}{hint}") from error

    def check(self) -> None:
        table, cursor = self.settings.table, self.settings.cursor
        with self._connection() as database:
            if (shape := database.describe(table)) is None:
                names = [
                    name
                    for (name,) in database.execute("SELECT name FROM sqlite_schema WHERE type = 'table'")
                ]
                raise FatalError(f"there is no table {table}; {suggestion(table, names)}")
        if cursor is not None and cursor.casefold() not in map(str.casefold, shape.columns):
            raise FatalError(f"the table {table} has no column {cursor}; {suggestion(cursor, shape.columns)}")
        self._key = shape.key
        ties = [f"t.{database.quoted(name)}" for name in shape.key] or ["t._rowid_"]
        self._order = ["t._rowid_"] if cursor is None else [f"t.{database.quoted(cursor)}", *ties]

    def open(self, positions: SourcePositions) -> None:
        self.check()
        self._stream = f"{self.settings.table} by {self.settings.cursor or 'rowid'}"
        stored = positions.get(self._stream, [])
        self._after = [bytes.fromhex(one["hex"]) if isinstance(one, dict) else one for one in stored]

    def poll(self, timeout_s: float) -> SourceBatch | None:
        del timeout_s
        order, width = ", ".join(self._order), len(self._order)
        beyond = (
            f"({order}) > ({', '.join(['%s'] * width)})" if self._after else f"{self._order[0]} IS NOT NULL"
        )
        with self._connection() as database:
            cursor = database.execute(
                f"SELECT {order}, t.* FROM {database.table(self.settings.table)} t WHERE {beyond}"
                f" ORDER BY {order} LIMIT %s",
                [*self._after, self.settings.batch_rows],
            )
            rows = cursor.fetchall()
        if not rows:
            if not self.settings.follow:
                return SourceBatch(is_last=True)
            self.context.stopping.wait(self.settings.every.total_seconds())
            return None
        names = [column[0] for column in cursor.description[width:]]
        self._after = list(rows[-1][:width])
        position = [{"hex": one.hex()} if isinstance(one, bytes) else one for one in self._after]
        return SourceBatch([self._record(names, row[width:]) for row in rows], {self._stream: position})

    def _record(self, names: list[str], row: tuple[Any, ...]) -> ConnectRecord:
        finite = (str(one) if isinstance(one, float) and math.isinf(one) else one for one in row)
        fields = dict(zip(names, finite, strict=True))
        return ConnectRecord(
            fields,
            {name: fields.get(name) for name in self._key} or None,
            topic_of_table(self.settings.table),
        )

    def is_retriable(self, error: Exception) -> bool:
        return is_passing(error)

    def close(self) -> None:
        if self._database is not None:
            self._database.close()
