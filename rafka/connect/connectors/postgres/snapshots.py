"""Snapshots of tables, in chunks by primary key.

The first snapshot reads the state at the slot's creation, before any change. Any other, and the rest of a first one
that was interrupted, runs beside the changes, in the manner of Netflix's DBLog: a chunk is read, and a watermark is
written to the log. Until the watermark arrives, each change removes its row from the chunk, since the change carries
that row. The rest is then as new as the log, so no key ever goes back in time.
"""

from collections import deque
from collections.abc import Mapping
from typing import Any
from uuid import uuid4

import attrs

from rafka.connect.connectors.postgres.tables import CapturedTable, RowChunk, TableCatalogue
from rafka.connect.records import to_json

WATERMARK = b"watermark "
XID_MASK = 0xFFFF_FFFF


def key_of_row(table: CapturedTable, row: Mapping[str, Any]) -> dict[str, Any]:
    """Return the fields of a row's key."""
    return {name: row[name] for name in table.key}


@attrs.define
class _Window:
    table: CapturedTable
    rows: dict[str, dict[str, Any]]
    last: list[str] | None
    watermark: bytes


@attrs.define
class TableSnapshots:
    """due: by table, the key after which its snapshot goes on; prefix: that of this pipeline's notes in the log."""

    catalogue: TableCatalogue
    tables: Mapping[str, CapturedTable]
    due: dict[str, list[str]]
    chunk_rows: int
    prefix: str
    streamed_xids: deque[int] = attrs.field(factory=lambda: deque(maxlen=10_000))
    _window: _Window | None = None

    def _next(self) -> tuple[CapturedTable, RowChunk]:
        label, after = next(iter(self.due.items()))
        table = self.tables[label]
        return table, self.catalogue.chunk(
            table, after if len(after) == len(table.key) else [], self.chunk_rows
        )

    def _move(self, table: CapturedTable, last: list[str] | None) -> None:
        if last is None:
            del self.due[table.label]
        else:
            self.due[table.label] = last

    def read_directly(self) -> tuple[CapturedTable, list[dict[str, Any]]]:
        """Return the next rows, while no changes are read."""
        table, chunk = self._next()
        self._move(table, chunk.last)
        return table, chunk.rows

    def request(self, label: str) -> None:
        """Begin a table's snapshot, or begin it again."""
        self.due[label] = []
        if self._window is not None and self._window.table.label == label:
            self._window = None

    def open_window(self) -> None:
        """Read the next chunk and write its watermark, unless one is on its way."""
        if not self.due or self._window is not None or not self.sees_streamed():
            return
        table, chunk = self._next()
        rows = {to_json(key_of_row(table, row)): row for row in chunk.rows}
        self._window = _Window(table, rows, chunk.last, WATERMARK + uuid4().hex.encode())
        self.catalogue.rows(
            "SELECT pg_logical_emit_message(true, %s::text, %s::bytea)", self.prefix, self._window.watermark
        )

    def sees_streamed(self) -> bool:
        """Whether queries see all the transactions that the log has delivered; if so, their ids are forgotten.

        A commit is in the log before queries see it: for a long time, if it waits for a synchronous standby.
        """
        ((snapshot,),) = self.catalogue.rows("SELECT pg_current_snapshot()::text")
        _, limit, running = snapshot.split(":")
        unseen = {int(xid) & XID_MASK for xid in running.split(",") if xid}
        if any(xid in unseen or (xid - int(limit)) & XID_MASK < 1 << 31 for xid in self.streamed_xids):
            return False
        self.streamed_xids.clear()
        return True

    def supersede(self, table: CapturedTable, key: Mapping[str, Any]) -> dict[str, Any]:
        """Remove a changed row from the chunk, and return it; nothing if it is not there."""
        window = self._window
        return window.rows.pop(to_json(key), {}) if window is not None and window.table is table else {}

    def truncated(self, table: CapturedTable) -> None:
        if self._window is not None and self._window.table is table:
            self._window.rows.clear()

    def close_window(self, watermark: bytes) -> tuple[CapturedTable, list[dict[str, Any]]] | None:
        """Return what is left of the chunk; None for the watermark of an earlier life."""
        window = self._window
        if window is None or window.watermark != watermark:
            return None
        self._window = None
        self._move(window.table, window.last)
        return window.table, list(window.rows.values())
