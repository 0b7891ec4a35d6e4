"""Turns the messages of PostgreSQL's logical replication into records, and tracks the position after each message.

A position is an LSN: a byte offset in the write-ahead log. The operations have Debezium's letters: "c" for an
insert, "u" for an update and "d" for a delete. Each change also "supersedes" its row in a snapshot that is being
read at the same time (see `snapshots.py`).

An update does not repeat a large (TOASTed) value that it has not changed. Depending on the setting `toast`, the
decoder reads such values from the table, leaves them out, or writes Debezium's placeholder.
"""

import time
from collections import deque
from collections.abc import Iterator
from typing import Any

from rafka.common.formats.table_header import PARTIAL_HEADER
from rafka.connect.batches import SourceBatch
from rafka.connect.connector import ConnectorContext
from rafka.connect.connectors.postgres.comparison import SnapshotOrder
from rafka.connect.connectors.postgres.large_values import IncompleteUpdate, LargeValueReader
from rafka.connect.connectors.postgres.layouts import TableLayout, UpdatedRow, layout_of
from rafka.connect.connectors.postgres.pgoutput import (
    UNCHANGED,
    WalBegin,
    WalChange,
    WalCommit,
    WalKeepalive,
    WalMessage,
    WalNote,
    WalRelation,
    WalTruncate,
)
from rafka.connect.connectors.postgres.reading import QueryView
from rafka.connect.connectors.postgres.scans import PostgresChunk
from rafka.connect.connectors.postgres.server import keyless_log_error
from rafka.connect.connectors.postgres.settings import PostgresSourceSettings
from rafka.connect.connectors.postgres.snapshots import WATERMARK, TableSnapshots
from rafka.connect.connectors.sql.changes import TableRow
from rafka.connect.connectors.sql.chunks import BATCH_BYTES, CELL_BYTES, NEARLY_FULL_BYTES
from rafka.connect.connectors.sql.snapshots import GoneRows, delete_all_rows
from rafka.connect.errors import RejectedRecord
from rafka.connect.records import ConnectRecord, RecordHeaders
from rafka.speedups import hot

PLACEHOLDER = "__debezium_unavailable_value"
OPERATIONS = {"insert": "c", "update": "u", "delete": "d"}


@hot
class WalDecoder:
    """Decodes the messages in `waiting` into batches of records.

    All transactions that committed before `lsn` are done. A transaction may span several batches, so `partial`
    holds the commit LSN of the unfinished one, and the number of its messages that are already in batches. Those
    are skipped when the transaction is read again.
    """

    def __init__(
        self,
        settings: PostgresSourceSettings,
        context: ConnectorContext,
        snapshots: TableSnapshots,
        lsn: int,
        partial: tuple[int, int] | None,
        last_commit: int | None,
    ) -> None:
        self._settings = settings
        self._context = context
        self._snapshots = snapshots
        self._capture = snapshots.capture
        self._ops = {OPERATIONS[operation] for operation in settings.wanted}
        self._is_wrapped = settings.format == "debezium"
        self.lsn = lsn
        self.partial = partial
        self.last_commit = last_commit
        self.waiting: deque[WalMessage] = deque()
        """The messages that have arrived and have not been processed yet."""
        self.described: set[int] = set()
        """The oids of the tables that the log has described, as it does after an ALTER. The source empties it."""
        self._relations: dict[int, WalRelation] = {}
        self._layouts: dict[int, TableLayout | None] = {}
        self._transaction: WalBegin | None = None
        self._changes_in_transaction = 0
        self._message_number = 0
        """The number of messages processed so far, which is also the number of the first waiting one."""
        self._large_values = LargeValueReader(self._capture.catalogue, context.log)
        self._last_source: tuple[Any, Any, Any] = None, None, None
        """The transaction and the layout of the last change, and a copy of its envelope's `source`."""
        self._remaining_bytes = 0
        """The bytes that the batch may still take, besides those of the messages."""

    @property
    def is_between_transactions(self) -> bool:
        return self.partial is None

    def forget_layouts(self) -> None:
        self._layouts.clear()

    def _layout(self, oid: int) -> TableLayout | None:
        if oid not in self._layouts:
            self._layouts[oid] = layout_of(
                self._relations[oid],
                self._capture,
                self._capture.readers,
                self._settings,
                self._context.pipeline,
            )
        return self._layouts[oid]

    @hot
    def take(self, batch: SourceBatch) -> bool:
        """Add the records of the waiting messages, until the batch is full or one has to wait. Raises FatalError.

        A batch that continues a transaction ends with it, so that one of any two batches completes a cut.

        Returns whether the server has asked for the position, as it does before it shuts down.
        """
        waiting = self.waiting
        wants_reply = False
        is_continuation = not self.is_between_transactions
        self._remaining_bytes = BATCH_BYTES
        while waiting and self._remaining_bytes > 0:
            message: Any = waiting[0]
            # Tests of the exact class take a fraction of the time of `match`.
            if type(message) is WalChange or type(message) is WalTruncate or type(message) is WalNote:
                assert self._transaction is not None
                message_position: Any = (self._transaction.commit_lsn, self._changes_in_transaction + 1)
                if self.partial is None or message_position > self.partial:
                    if type(message) is WalChange:
                        if not self._take_change(message, batch):
                            break
                    elif type(message) is WalNote:
                        self._handle_logical_message(message, batch)
                    elif batch.record_count:
                        break  # a TRUNCATE may stop the source, so the records before it are committed first
                    elif type(message) is WalTruncate:
                        self._truncate(message, batch)
                    self.partial = message_position
                self._changes_in_transaction += 1
            elif type(message) is WalBegin:
                self._transaction = message
                self._changes_in_transaction = 0
                self._snapshots.unseen_xids.append(message.xid)
            elif type(message) is WalCommit:
                self.lsn = self.last_commit = message.end_lsn
                self.partial = self._transaction = None
                if is_continuation or self._remaining_bytes < NEARLY_FULL_BYTES:
                    self._remaining_bytes = 0
            elif type(message) is WalRelation:
                self._relations[message.oid] = message
                self.described.add(message.oid)
                self._layouts.pop(message.oid, None)
            elif type(message) is WalKeepalive:
                wants_reply |= message.wants_reply
                if self._transaction is None and self.partial is None:
                    self.lsn = max(self.lsn, message.sent_lsn)
            waiting.popleft()
            self._message_number += 1
        return wants_reply

    def _truncate(self, message: WalTruncate, batch: SourceBatch) -> None:
        for oid in message.oids:
            layout = self._layout(oid)
            if layout is not None:
                is_deleted = bool(layout.key) and self._settings.deletes_gone_rows
                event = f"{layout.label} was truncated"
                self._capture.comparison.check_key(event, layout.key)
                self._capture.comparison.lose_rows(event, is_deleted=is_deleted)
                self._snapshots.truncated(oid)
                if is_deleted:
                    delete_all_rows(batch, self._settings.selection.topic_of(layout.label))
                    # End the batch: the deletion follows it, and would remove later rows too.
                    self._remaining_bytes = 0

    @hot
    def _take_change(self, change: Any, batch: SourceBatch) -> bool:
        """Add the records of one row change. Return False if the change has to wait for the next batch."""
        op, oid, old, new, lsn = change[:]  # a plain tuple is unpacked much faster
        layout = (self._layouts.get(oid) or self._layout(oid)) if op in self._ops else None
        if layout and layout.labels and new and layout.learn_labels(new):
            del self._layouts[oid]  # so that the record's header has the enum's new order
            if layout := self._layout(oid):
                layout.learn_labels(new)  # the label may have been renamed since
        if layout is None:
            return True
        before: Any = None
        after: Any = None
        is_moved = False
        headers: RecordHeaders = ()
        if old is not None:
            if None in [old[index] for index in layout.key]:
                raise keyless_log_error(layout.label, self._context.pipeline)
            before = layout.reader.row(old)
        if new is None:
            self._snapshots.supersede(oid, before or {})
        elif op == "c" or (old is None and layout.key and UNCHANGED not in new):
            after = layout.reader.row(new)
            if layout.key:
                self._snapshots.supersede(oid, after)
        else:
            update = layout.updated(change)
            if self._must_reread(update) and not self._read_ahead():
                return False
            after = self._completed(layout, update, before)
            is_moved = update.is_moved
            if not (is_moved or layout.has_whole_old_rows):
                before = None
            if [index for index in update.missing if layout.reader.names[index] not in after]:
                headers = (PARTIAL_HEADER,)
        self._remaining_bytes -= CELL_BYTES * len(layout.reader.names)
        source = self._change_source(layout, lsn) if self._is_wrapped else {}
        try:
            if is_moved and before and after:
                layout.records.add_key_change(before, after, source, batch)
            else:
                layout.records.add_change(op, before, after, source, batch, headers)
        except RejectedRecord as error:
            batch.reject(ConnectRecord({"before": before, "after": after}, topic=layout.label), str(error))
        return True

    def _must_reread(self, update: UpdatedRow) -> bool:
        """Return whether an update's missing large values must be read from the table.

        That is always so if the key has changed, because no earlier record of the new key has them.
        """
        return bool(update.missing) and (update.is_moved or self._settings.toast == "read")

    def _completed(self, layout: TableLayout, update: UpdatedRow, before: TableRow | None) -> TableRow:
        """Return an update's row, with the unchanged large values from the table, or from a snapshot's chunk."""
        texts = update.texts
        oid = layout.relation.oid
        values_from_table = self._large_values.values.pop(self._message_number, ())
        for index, text in zip(update.missing, values_from_table, strict=False):
            texts[index] = text
            self._remaining_bytes -= len(text or "")
        after = layout.reader.row(texts)
        snapshot_row = self._snapshots.supersede(oid, after) if layout.key else {}
        if before is not None and (update.is_moved or not layout.key):
            snapshot_row = self._snapshots.supersede(oid, before) | snapshot_row
        still_missing = [layout.reader.names[index] for index in update.missing if texts[index] is None]
        for name in still_missing:
            if snapshot_row.get(name) is not None:
                after[name] = snapshot_row[name]
            elif self._settings.toast == "placeholder":
                after[name] = PLACEHOLDER
            else:
                del after[name]
        return after

    def _read_ahead(self) -> bool:
        """Read the missing large values of the first waiting update, and of some that follow, from the table.

        Returns False if the update has to wait: until queries see its transaction, the table has an older value.
        """
        if self._message_number in self._large_values.values:
            return True
        assert self._transaction is not None
        view = QueryView(self._capture.catalogue)
        if not view.sees(self._transaction.xid):
            return self._large_values.gives_up_waiting(self._transaction.xid)
        self._large_values.read_ahead(self._incomplete_updates(view))
        return True

    def _incomplete_updates(self, view: QueryView) -> Iterator[IncompleteUpdate]:
        """Yield the waiting updates that lack large values, each with its message number.

        This stops at a change of a table's columns, and at a transaction that queries do not see yet.
        """
        for number, message in enumerate(self.waiting, self._message_number):
            if isinstance(message, WalRelation):
                return
            if isinstance(message, WalBegin) and not view.sees(message.xid):
                return
            if not isinstance(message, WalChange) or message.op != "u":
                continue
            layout = self._layout(message.oid)
            if layout is not None:
                update = layout.updated(message)
                if self._must_reread(update):
                    yield IncompleteUpdate(number, layout, update)

    def _handle_logical_message(self, note: WalNote, batch: SourceBatch) -> None:
        """Handle a logical message for this pipeline: a snapshot's watermark, or a user's request for a snapshot."""
        if note.prefix != self._snapshots.prefix.encode():
            return
        if note.content.startswith(WATERMARK):
            chunk = self._snapshots.close_window(lambda watermark: watermark == note.content, batch)
            if chunk is not None:
                self.add_snapshot(chunk, batch)
            return
        word, _, label = note.content.decode(errors="replace").partition(" ")
        label = label.removeprefix("public.")
        tables = self._capture.tables
        if word == "snapshot" and label in tables:
            self._context.log(f"a snapshot of {label} begins")
            self._snapshots.request(SnapshotOrder(tables[label], gone_rows=GoneRows.DELETE_LAST))
        else:
            self._context.log(
                f"a note in the log is ignored: expected 'snapshot' and one of {', '.join(tables)}"
            )

    def add_snapshot(self, chunk: PostgresChunk, batch: SourceBatch) -> None:
        """Add the records of rows that a snapshot has read."""
        chunk.records.add_snapshot(chunk.rows, self._source(*chunk.name, None, self.lsn), batch)

    @hot
    def _change_source(self, layout: Any, lsn: Any) -> dict[str, Any]:
        """Return `_source` for a change. A table's changes in one transaction differ only in their positions."""
        transaction, last_layout, source = self._last_source
        if transaction is not self._transaction or last_layout is not layout:
            source = self._source(layout.schema, layout.name, self._transaction, lsn)
            self._last_source = self._transaction, layout, source
        else:
            source["sequence"], source["lsn"] = self._sequence(lsn), lsn
        return dict(source)

    @hot
    def _sequence(self, lsn: Any) -> str:
        return f'[null,"{lsn}"]' if self.last_commit is None else f'["{self.last_commit}","{lsn}"]'

    @hot
    def _source(self, schema: str, table: str, begun: WalBegin | None, lsn: Any) -> dict[str, Any]:
        """Return the field `source` of Debezium's envelope. `begun` is None for the rows of a snapshot."""
        if begun is not None:
            snapshot = "false"
        elif self._transaction is not None:  # a watermark in the log has released the rows
            snapshot = "incremental"
        else:
            snapshot = "true"
        time_ns: int = 1000 * begun.time_us if begun else time.time_ns()
        return {
            "connector": "postgresql",
            "name": self._context.pipeline,
            "snapshot": snapshot,
            "db": self._settings.database,
            "sequence": self._sequence(lsn),
            "schema": schema,
            "table": table,
            "ts_ms": time_ns // 1_000_000,
            "ts_us": time_ns // 1000,
            "ts_ns": time_ns,
            "txId": begun.xid if begun else None,
            "lsn": lsn,
        }
