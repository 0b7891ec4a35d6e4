"""The snapshots of the source `mysql`. They write nothing to the database.

Most run in chunks beside the log, as `sql/snapshots.py` describes. A watermark is the set of transactions that the
server has executed after a chunk was read.

Two kinds read from a "view" instead, which is one transaction at a known point of the log: the first snapshot, which
shows all tables as of one moment, and that of a table without a key, which has no order to be cut into chunks by.
The source reads the log exactly up to that point, then the view, and then the log again.

The base class keeps `due`, which has the progress of each unfinished snapshot. Its first table is read next.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

import attrs

from rafka.connect.batches import SourceBatch
from rafka.connect.connector import ConnectorContext
from rafka.connect.connectors.mysql.gtids import GtidSet
from rafka.connect.connectors.mysql.scans import MysqlChunk, ScanPlace, TableScanner
from rafka.connect.connectors.mysql.server import MysqlServer
from rafka.connect.connectors.mysql.settings import MysqlSourceSettings
from rafka.connect.connectors.mysql.statements import TableName
from rafka.connect.connectors.sql.snapshots import ChunkedSnapshots, GoneRows


@attrs.define
class SnapshotView:
    """A transaction that shows `tables` as they were after exactly the transactions in `point`."""

    tables: frozenset[TableName]
    point: GtidSet
    chunks: Iterator[MysqlChunk] = iter(())
    """The rest of the table that is being read."""


class MysqlSnapshots(ChunkedSnapshots[TableName, ScanPlace, GtidSet]):
    """The unfinished snapshots of a MySQL source. `saved` and `gone_rows` come from its position."""

    def __init__(
        self,
        server: MysqlServer,
        settings: MysqlSourceSettings,
        context: ConnectorContext,
        saved: Sequence[Any],
        gone_rows: Mapping[str, str],
    ) -> None:
        self._server = server
        self._settings = settings
        self._context = context
        super().__init__(
            {(schema, name): ScanPlace(*progress) for schema, name, *progress in saved},
            gone_rows,
            settings.selection.topic_of,
        )
        self.view: SnapshotView | None = None
        self._scanner: TableScanner | None = None
        self._keyless: set[TableName] = set()
        """The tables that were found to have no key."""

    def saved(self) -> list[Any]:
        """Return the unfinished snapshots in the form in which the position stores them."""
        return [
            [*table, progress.rows, list(progress.key), list(progress.after)]
            for table, progress in self.due.items()
        ]

    def request(self, table: TableName, gone_rows: GoneRows | None = None) -> None:
        """Begin a snapshot, or begin it again. It waits until the log has been read up to the present."""
        if self.view is not None:
            self.close()
        self._keyless.discard(table)
        self.begin(table, gone_rows, is_altered=True)

    def restart(self, table: TableName, reason: str) -> None:
        """Go back to a table's first row. An open view stays valid."""
        self._context.log(
            f"the snapshot of {self._label(table)} begins again and repeats rows, since {reason}"
        )
        self.begin(table)

    def _label(self, entry: TableName) -> str:
        return self._settings.selection.label(*entry)

    def _start(self) -> ScanPlace:
        return ScanPlace()

    def _column_names(self, entry: TableName) -> list[str]:
        table = self._server.describe(entry)
        return [column.name for column in table.columns] if table else []

    def _new_watermark(self) -> GtidSet:
        return self._server.executed()

    def _connected(self) -> TableScanner:
        if self._scanner is None:
            self._scanner = TableScanner(self._server, self._settings, self._context)
        return self._scanner

    def _read_chunk(self, entry: TableName) -> MysqlChunk | None:
        if entry in self._keyless:
            return None
        table = self._server.describe(entry)
        if table is None:
            self.cancel(entry)
        elif not table.key:
            self._keyless.add(entry)
        else:
            return self._connected().read_chunk(entry, self.due[entry])
        return None

    @property
    def needs_view(self) -> bool:
        return self.view is None and next(iter(self.due), None) in self._keyless

    def open_view(self, tables: Sequence[TableName]) -> SnapshotView:
        """Open a view for some tables that are due. The snapshots of those that no longer exist are cancelled."""
        existing = self._server.tables()
        for table in tables:
            if table not in existing:
                self.cancel(table)
        tables = [table for table in tables if table in existing]
        self.view = SnapshotView(frozenset(tables), self._connected().begin_at_known_point(tables))
        return self.view

    def read_view(self, batch: SourceBatch) -> MysqlChunk:
        """Return the view's next chunk for a batch. The log must have been read exactly up to the view's point."""
        view = self.view
        table = next(iter(self.due))
        assert view is not None
        chunk = next(view.chunks, None)
        if chunk is None:
            view.chunks = self._connected().scan(table, self.due[table])
            chunk = next(view.chunks)
        self.advance(table, chunk, batch)
        self.close_if_idle()
        return chunk

    def close_if_idle(self) -> None:
        """Close the connections if no snapshot is due, or if the view lacks the next table."""
        if not self.due or (self.view is not None and next(iter(self.due)) not in self.view.tables):
            self.close()

    def close(self) -> None:
        """End the view, and close the connections. The next read opens new ones."""
        if self._scanner is not None:
            self._scanner.close()
        self._scanner = self.view = None
