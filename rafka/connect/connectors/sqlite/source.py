"""The source `sqlite`, which polls a table for rows with a higher value in a "cursor" column.

That misses no rows, because SQLite has one writer at a time: rows become visible in the order of a rising column.

The position also has the table's "identity": digests of some rows, which reveal that the table was recreated.

A rebuild reads the whole table again. Its first batch names the table in `renewed_tables`, so the worker marks all
further rows with a new "generation". Its last batch names it in `swept_tables`, so the worker deletes the topic's rows
that lack this mark, which are gone from the table.
"""

import math
import sqlite3
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from datetime import timedelta
from enum import Enum, auto
from pathlib import Path
from typing import Any

import attrs

from rafka.connect.batches import SourceBatch
from rafka.connect.connector import SourceConnector
from rafka.connect.connectors.sql.changes import topic_of_table
from rafka.connect.connectors.sqlite.database import SqliteDatabase, inode_of, is_passing
from rafka.connect.connectors.sqlite.witnesses import OrderedTable, RowPlace, TableIdentity, place_of
from rafka.connect.errors import FatalError, RetriableError, UnexplainedError
from rafka.connect.positions import position_in, split_position
from rafka.connect.records import ConnectRecord, SourcePositions
from rafka.connect.settings import check_range, suggestion

BATCH_BYTES = 8 << 20
REBUILDING = "rebuilding"
"""The entry among the positions that exists while the table is read again for a rebuild."""
STEP_ROWS = 32
"""The most rows that are fetched between two checks of a batch's size."""


@attrs.frozen(kw_only=True)
class SqliteSourceSettings:
    """The settings of the source `sqlite`."""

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


class _Phase(Enum):
    """What the source is doing. A rebuild passes through all three phases, in this order."""

    REBUILD_REQUESTED = auto()
    """The next batch has no rows, and makes the worker begin a new generation."""
    REBUILDING = auto()
    """The table is read from its start. The first query without rows ends this phase, and asks for the sweep."""
    FOLLOWING = auto()
    """New rows are read as they appear."""


class SqliteSource(SourceConnector):
    """Reads a table in the order of its cursor column.

    The position is the last row's cursor value, followed by its key, which orders rows with equal cursor values.
    """

    settings: SqliteSourceSettings
    _database: SqliteDatabase | None = None
    _inode: int
    """The database file's inode when it was opened, which reveals that the file was replaced."""

    # Set by `check`.
    _key: Sequence[str]
    """The columns of the table's primary key."""
    _order: list[str]
    """The SQL expressions by which the rows are ordered."""
    _table: OrderedTable

    # Set by `open`.
    _phase: _Phase
    _topic: str
    _stream: str
    """The name of this table's entry among the positions."""
    _has_read = False
    """Whether an earlier run has stored a position."""
    _has_null_cursors = False
    """Whether this instance has reported such rows."""
    _after: RowPlace
    """The values of `_order` in the last row that was read."""
    _identity: TableIdentity | None
    _read_version: int | None
    """The database's data_version when it last had nothing more to read."""

    @classmethod
    def record_names(cls, settings: SqliteSourceSettings) -> list[str]:
        return [topic_of_table(settings.table)]

    @contextmanager
    def _connection(self) -> Iterator[SqliteDatabase]:
        try:
            if self._database is None:
                self._inode = inode_of(self.settings.path)
                self._database = SqliteDatabase(self.settings.path, "ro")
            yield self._database
        except sqlite3.Error as error:
            if is_passing(error):
                raise
            hint = "; set cursor" if "_rowid_" in str(error) else ""
            raise FatalError(f"{self.settings.path}: {error}{hint}") from error

    def check(self) -> None:
        table = self.settings.table
        cursor = self.settings.cursor
        with self._connection() as database:
            shape = database.describe(table)
            if shape is None:
                names = [
                    name
                    for (name,) in database.execute("SELECT name FROM sqlite_schema WHERE type = 'table'")
                ]
                # A table that was read before may just be in the middle of being recreated.
                problem = UnexplainedError if self._has_read else FatalError
                raise problem(f"there is no table {table}; {suggestion(table, names)}")
        if cursor is not None and cursor.casefold() not in map(str.casefold, shape.columns):
            raise FatalError(f"the table {table} has no column {cursor}; {suggestion(cursor, shape.columns)}")
        self._key = shape.key
        ties = [f"t.{database.quoted(name)}" for name in shape.key] or ["t._rowid_"]
        self._order = ["t._rowid_"] if cursor is None else [f"t.{database.quoted(cursor)}", *ties]
        self._table = OrderedTable(database, table, self._order, self._inode)
        # A query for no rows, which fails if the table lacks something that the order needs, such as a rowid.
        with self._connection():
            self._table.rows("1", "", [], 0)

    def open(self, positions: SourcePositions) -> None:
        self._stream = f"{self.settings.table} by {self.settings.cursor or 'rowid'}"
        self._has_read = self._stream in positions
        self.check()
        self._topic = topic_of_table(self.settings.table)
        identity, self._after = split_position(positions.get(self._stream, []))
        self._identity = None if identity is None else TableIdentity(*identity)
        self._read_version = None
        self._phase = _Phase.REBUILDING if REBUILDING in positions else _Phase.FOLLOWING

    def open_for_rebuild(self, positions: SourcePositions) -> None:
        del positions
        self.open({})
        self._phase = _Phase.REBUILD_REQUESTED

    def is_reading_tables(self) -> bool:
        return self._phase is not _Phase.FOLLOWING

    def marks_rows(self) -> bool:
        return self._phase is not _Phase.FOLLOWING

    def table_keys(self) -> dict[str, Sequence[str]]:
        return {self._topic: self._key}

    def progress_check(self) -> Callable[[SourcePositions], bool]:
        """Return a test of whether committed positions cover all rows that this source has read."""

        def is_reached(positions: SourcePositions) -> bool:
            _, after = split_position(positions.get(self._stream, []))
            with self._connection():
                return REBUILDING not in positions and not self._table.has_rows_between(after, self._after)

        return is_reached

    def poll(self, timeout_s: float) -> SourceBatch | None:
        del timeout_s
        if inode_of(self.settings.path) != self._inode:
            raise RetriableError(f"{self.settings.path} was replaced")
        if self._phase is _Phase.REBUILD_REQUESTED:
            self._phase = _Phase.REBUILDING
            return SourceBatch(positions={REBUILDING: True, self._stream: None}, renewed_tables=[self._topic])
        batch = SourceBatch()
        with self._connection() as database:
            version = database.execute("PRAGMA data_version").fetchone()[0]
            if version != self._read_version:
                database.execute("BEGIN")
                batch = self._read(database)
                database.execute("COMMIT")
                self._read_version = None if batch.records else version
        if self._phase is _Phase.REBUILDING and not batch.records:
            self._phase = _Phase.FOLLOWING
            batch.positions[REBUILDING] = None
            batch.swept_tables.append(self._topic)
        elif not batch.records:
            batch.is_last = not self.settings.follow
            if self.settings.follow:
                self.context.stopping.wait(self.settings.every.total_seconds())
        return batch if batch.positions or batch.is_last else None

    def _read(self, database: SqliteDatabase) -> SourceBatch:
        if database.describe(self.settings.table) is None:
            raise UnexplainedError(f"the table {self.settings.table} was dropped")
        position_before = (self._identity, self._after)
        if self._identity is not None:
            # If the table was recreated, this moves the position to its place in the new table, or reports a gap.
            self._after = self._table.follow(self._identity, self._after, self.context.report_gap)
        if self.settings.cursor and not self._has_null_cursors and self._table.has_rows_without_place():
            self._has_null_cursors = True
            self.context.report_gap(
                f"the table {self.settings.table} has rows that are not read, since their {self.settings.cursor} is"
                ' null (if they may wait until it is set, use gaps = "skip")'
            )
        # Each row begins with the values by which it is ordered. The table's columns follow.
        order_width = len(self._order)
        with closing(self._table.rows("t.*", ">", self._after, self.settings.batch_rows)) as cursor:
            names = [column[0] for column in cursor.description[order_width:]]
            rows = _fetch_batch(cursor)
        if rows:
            self._after = place_of(rows[-1][:order_width])
        self._identity = self._table.identity(self._after)
        batch = SourceBatch([self._record(names, row[order_width:]) for row in rows])
        if (self._identity, self._after) != position_before:
            batch.positions[self._stream] = position_in(self._identity, self._after)
        return batch

    def _record(self, names: list[str], row: tuple[Any, ...]) -> ConnectRecord:
        if math.inf in row or -math.inf in row:
            row = tuple(str(value) if value in (math.inf, -math.inf) else value for value in row)
        fields = dict(zip(names, row, strict=True))
        return ConnectRecord(fields, {name: fields.get(name) for name in self._key} or None, self._topic)

    def is_retriable(self, error: Exception) -> bool:
        return is_passing(error)

    def close(self) -> None:
        if self._database is not None:
            self._database.close()


def _fetch_batch(cursor: sqlite3.Cursor) -> list[tuple[Any, ...]]:
    """Fetch rows until they reach BATCH_BYTES. The steps begin with one row and double, in case the rows are huge."""
    rows: list[tuple[Any, ...]] = []
    size_bytes = 0
    while size_bytes < BATCH_BYTES:
        fetched = cursor.fetchmany(min(STEP_ROWS, len(rows) + 1))
        if not fetched:
            break
        rows += fetched
        size_bytes += sum([len(value) for row in fetched for value in row if type(value) in (str, bytes)])
    return rows
