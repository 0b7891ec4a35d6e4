"""The messages of the log as records, and the position after each."""

import time
from collections.abc import Callable, Iterable
from typing import Any, NamedTuple

from rafka.connect.connectors.postgres.pgoutput import (
    Toasted,
    WalBegin,
    WalChange,
    WalCommit,
    WalMessage,
    WalNote,
    WalRelation,
    WalTruncate,
    WalTuple,
)
from rafka.connect.connectors.postgres.settings import PostgresSourceSettings
from rafka.connect.connectors.postgres.snapshots import WATERMARK, TableSnapshots, key_of_row
from rafka.connect.connectors.postgres.tables import CapturedTable
from rafka.connect.connectors.postgres.values import ValueReader
from rafka.connect.connectors.sql.changes import ChangedRow, records_of
from rafka.connect.errors import FatalError
from rafka.connect.records import ConnectRecord

PLACEHOLDER = "__debezium_unavailable_value"


class _Layout(NamedTuple):
    """A captured table's columns at this point of the log."""

    table: CapturedTable
    readers: dict[str, ValueReader]
    key: tuple[str, ...]
    has_whole_old_rows: bool

    def row(self, values: WalTuple) -> dict[str, Any]:
        """Return the fields, without the unchanged large ones."""
        return {
            name: None if data is None else read(data.decode())
            for (name, read), data in zip(self.readers.items(), values, strict=True)
            if data is not Toasted.UNCHANGED
        }


class WalDecoder:
    """A transaction may span batches, so a position also counts the messages that were taken of an unfinished one.

    lsn: all transactions that committed before it are done. partial: the next one's commit_lsn, and that count.
    """

    def __init__(
        self,
        settings: PostgresSourceSettings,
        pipeline: str,
        snapshots: TableSnapshots,
        lsn: int,
        partial: tuple[int, int] | None,
        log: Callable[[str], None],
    ) -> None:
        self._settings, self._pipeline, self._snapshots, self._log = settings, pipeline, snapshots, log
        self.lsn, self.partial = lsn, partial
        self._layouts: dict[int, _Layout | None] = {}
        self._transaction: WalBegin | None = None
        self._seen = 0

    def idle_until(self, sent_lsn: int) -> None:
        """Move on over log that holds nothing for this source."""
        if self._transaction is None and self.partial is None:
            self.lsn = max(self.lsn, sent_lsn)

    def take(self, message: WalMessage) -> list[ConnectRecord]:
        """Return the records of a message. Raises FatalError."""
        match message:
            case WalBegin():
                self._transaction, self._seen = message, 0
                self._snapshots.streamed_xids.append(message.xid)
            case WalCommit():
                self.lsn, self.partial, self._transaction = message.end_lsn, None, None
            case WalRelation():
                self._layouts[message.oid] = self._layout(message)
            case _ if not self._is_new():
                pass
            case WalChange():
                if (layout := self._layouts[message.oid]) is not None:
                    return [
                        one
                        for row in self._changed(layout, message)
                        for one in records_of(row, self._settings.format)
                    ]
            case WalTruncate():
                self._truncated(layout.table for oid in message.oids if (layout := self._layouts[oid]))
            case WalNote():
                return self._noted(message)
        return []

    def _is_new(self) -> bool:
        assert self._transaction is not None
        self._seen += 1
        here = (self._transaction.commit_lsn, self._seen)
        if self.partial is not None and here <= self.partial:
            return False
        self.partial = here
        return True

    def _layout(self, relation: WalRelation) -> _Layout | None:
        catalogue, name = self._snapshots.catalogue, (relation.schema, relation.name)
        tables = self._snapshots.tables.values()
        table = next(
            (one for one in tables if one.oid == relation.oid or (one.schema, one.name) == name), None
        )
        if table is None:
            return None
        readers = {column.name: catalogue.readers[column.type_oid] for column in relation.columns}
        marked = tuple(column.name for column in relation.columns if column.is_identity)
        earlier, table.key = table.key, catalogue.key_of(table.oid) or table.key
        if relation.identity == "d" and marked:
            key = table.key if set(table.key) == set(marked) else marked
        else:
            key = next((one for one in (table.key, earlier) if readers.keys() >= set(one)), ())
        if not key or not (relation.identity == "f" or set(key) <= set(marked)):
            raise FatalError(
                f"changes of {table.label} in the log lack its key: rename the pipeline to begin anew"
            )
        return _Layout(table, readers, key, relation.identity == "f")

    def _changed(self, layout: _Layout, change: WalChange) -> list[ChangedRow]:
        """Return a change; for an update of the key, a deletion and a creation."""
        table, source = layout.table, self._source(layout.table, is_snapshot=False)
        before = None if change.old is None else layout.row(change.old)
        old_key = None if before is None else {name: before[name] for name in layout.key}
        if self._settings.format == "outbox" and change.op != "c":
            return []
        if change.new is None:
            self._snapshots.supersede(table, old_key or {})
            return [ChangedRow(table.topic, "d", old_key, before, None, source)]
        values = change.new
        if change.old is not None:
            olds = zip(layout.readers, values, change.old, strict=True)
            values = [
                old if new is Toasted.UNCHANGED and (layout.has_whole_old_rows or name in layout.key) else new
                for name, new, old in olds
            ]
        after = layout.row(values)
        key = {name: after[name] for name in layout.key}
        is_moved = old_key is not None and old_key != key
        known = self._snapshots.supersede(table, key)
        if old_key is not None and is_moved:
            known = self._snapshots.supersede(table, old_key) | known
        if len(after) < len(values):
            after = self._completed(layout, values, known | after, is_needed=is_moved)
        if is_moved:
            return [
                ChangedRow(table.topic, "d", old_key, before, None, source),
                ChangedRow(table.topic, "c", key, None, after, source),
            ]
        return [
            ChangedRow(
                table.topic, change.op, key, before if layout.has_whole_old_rows else None, after, source
            )
        ]

    def _completed(
        self, layout: _Layout, values: WalTuple, row: dict[str, Any], *, is_needed: bool
    ) -> dict[str, Any]:
        """Supply the unchanged large values. is_needed: no earlier record of this key has them."""
        missing = [name for name in layout.readers if name not in row]
        if missing and (is_needed or self._settings.toast == "read"):
            texts = dict(zip(layout.readers, values, strict=True))
            key = {name: data.decode() for name in layout.key if isinstance(data := texts[name], bytes)}
            present = self._snapshots.catalogue.present(layout.table, key, missing)
            row |= {
                name: None if text is None else layout.readers[name](text) for name, text in present.items()
            }
        if self._settings.toast == "placeholder":
            return {name: row.get(name, PLACEHOLDER) for name in layout.readers}
        return {name: row[name] for name in layout.readers if name in row}

    def _truncated(self, tables: Iterable[CapturedTable]) -> None:
        for table in tables:
            if self._settings.truncate == "stop":
                raise FatalError(f'{table.label} was truncated: empty its copies, then set truncate = "skip"')
            self._snapshots.truncated(table)
            self._log(f"{table.label} was truncated; its topic keeps the rows")

    def _noted(self, note: WalNote) -> list[ConnectRecord]:
        if note.prefix != self._snapshots.prefix.encode():
            return []
        if note.content.startswith(WATERMARK):
            closed = self._snapshots.close_window(note.content)
            return [] if closed is None else self.snapshot_records(*closed)
        word, _, label = note.content.decode(errors="replace").partition(" ")
        label = label.removeprefix("public.")
        if word == "snapshot" and label in self._snapshots.tables:
            self._log(f"a snapshot of {label} begins")
            self._snapshots.request(label)
        else:
            self._log(
                f"a note in the log is ignored: expected 'snapshot' and one of {', '.join(self._snapshots.tables)}"
            )
        return []

    def snapshot_records(self, table: CapturedTable, rows: list[dict[str, Any]]) -> list[ConnectRecord]:
        """Return the records of rows that a snapshot has read."""
        source, topic = self._source(table, is_snapshot=True), table.topic
        changes = (ChangedRow(topic, "r", key_of_row(table, row), None, row, source) for row in rows)
        return [one for change in changes for one in records_of(change, self._settings.format)]

    def _source(self, table: CapturedTable, *, is_snapshot: bool) -> dict[str, Any]:
        begun = None if is_snapshot else self._transaction
        return {
            "connector": "postgresql",
            "name": self._pipeline,
            "ts_ms": begun.time_ms if begun else time.time_ns() // 1_000_000,
            "snapshot": "false" if begun else "incremental" if self._transaction else "true",
            "db": self._settings.database,
            "schema": table.schema,
            "table": table.name,
            "txId": begun.xid if begun else None,
            "lsn": begun.commit_lsn if begun else self.lsn,
        }
