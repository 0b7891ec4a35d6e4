"""Schedules the snapshots of PostgreSQL tables, whose chunks `scans.py` reads.

The first snapshot reads the state at the slot's creation, before any change. Any later snapshot, and the rest of an
interrupted first one, is interleaved with the changes, as `sql/snapshots.py` describes. A watermark is a logical
message that the source writes to the log.

A row is emitted after the rows that it refers to, so that a copy with the same foreign keys accepts it.

The base class keeps `due`, which has the progress of each unfinished snapshot. Its first entry is read next.
"""

from collections.abc import Mapping
from typing import Any
from uuid import uuid4

from rafka.connect.batches import SourceBatch
from rafka.connect.connectors.postgres.capture import TableCapture
from rafka.connect.connectors.postgres.comparison import SnapshotOrder
from rafka.connect.connectors.postgres.reading import (
    QueryView,
)
from rafka.connect.connectors.postgres.scans import PART, PostgresChunk, PostgresScan
from rafka.connect.connectors.postgres.settings import PostgresSourceSettings
from rafka.connect.connectors.sql.snapshots import ChunkedSnapshots, GoneRows

WATERMARK = b"watermark "


def _table_label(entry: str) -> str:
    return entry.partition(PART)[0]


class TableSnapshots(ChunkedSnapshots[str, list[str], bytes]):
    """The unfinished snapshots of a PostgreSQL source. `saved` is its stored position in the log.

    An entry is a table's label, followed by PART and an oid for a single partition.
    """

    def __init__(
        self, capture: TableCapture, settings: PostgresSourceSettings, pipeline: str, saved: Mapping[str, Any]
    ) -> None:
        super().__init__(
            dict(saved.get("snapshot", {})), saved.get("gone_rows", {}), settings.selection.topic_of
        )
        self.capture = capture
        self._settings = settings
        self.prefix = f"rafka.{pipeline}"
        """The prefix of this pipeline's logical messages in the log."""
        self.unseen_xids: list[int] = list(saved.get("unseen", ()))
        """The transactions that the log has delivered, and that queries may not see yet."""
        self._scan: PostgresScan | None = None

    def request(self, order: SnapshotOrder) -> None:
        """Begin a snapshot, or begin it again."""
        table, part, is_altered, gone_rows = order
        if part is None:
            self._forget(table.label)
        if part is None and table.key:
            self.begin(
                table.label, gone_rows if self._settings.deletes_gone_rows else None, is_altered=is_altered
            )
            return
        for partition in [part] if part else table.leaves:  # a ctid is unique only within one partition
            self.begin(f"{table.label}{PART}{partition.oid}", is_altered=is_altered)

    def request_repairs(self) -> None:
        """Begin a snapshot of each table that also deletes the rows that are gone."""
        for table in self.capture.tables.values():
            self.request(SnapshotOrder(table, gone_rows=GoneRows.DELETE_LAST))

    def fit(self, keys: dict[int, tuple[str, ...]]) -> None:
        """Drop the snapshots of tables that are no longer read, and restart those whose key differs from `keys`."""
        for label in dict.fromkeys(_table_label(entry) for entry in self.due):
            table = self.capture.tables.get(label)
            if table is None:
                self._forget(label)
            elif keys.get(table.oid, table.key) != table.key:
                self.request(SnapshotOrder(table))

    def _forget(self, label: str) -> None:
        for entry in [entry for entry in self.due if _table_label(entry) == label]:
            self.cancel(entry)

    def _label(self, entry: str) -> str:
        return entry

    def _start(self) -> list[str]:
        return []

    def _column_names(self, entry: str) -> list[str]:
        return [column.name for column in self.capture.publication.columns(self.capture.tables[entry])]

    def _waits_for_barrier(self, entry: str) -> bool:
        return bool(self.capture.tables[_table_label(entry)].key)

    def _abandon(self, entry: str) -> None:
        super()._abandon(entry)
        if self._scan is not None and self._scan.entry == entry:
            self._scan = None

    def _next_chunk(self, entry: str) -> PostgresChunk:
        if self._scan is None or self._scan.entry != entry:
            self._scan = PostgresScan(self.capture, self._settings, entry)
        return self._scan.chunk(self.due[entry])

    def _read_chunk(self, entry: str) -> PostgresChunk | None:
        return None if self.unseen_xids else self._next_chunk(entry)

    def read_directly(self, batch: SourceBatch) -> PostgresChunk:
        """Return the next chunk for a batch, without a watermark. This is valid only before any changes are read."""
        entry = next(iter(self.due))
        chunk = self._next_chunk(entry)
        self.advance(entry, chunk, batch)
        return chunk

    def forget_seen(self) -> None:
        """Remove the transactions that queries now see from `unseen_xids`."""
        if self.unseen_xids:
            view = QueryView(self.capture.catalogue)
            self.unseen_xids = [xid for xid in set(self.unseen_xids) if not view.sees(xid)]

    def _new_watermark(self) -> bytes:
        watermark = WATERMARK + uuid4().hex.encode()
        self.capture.catalogue.rows(
            "SELECT pg_logical_emit_message(true, %s::text, %s::bytea)", self.prefix, watermark
        )
        return watermark
