"""Turns the events of MySQL's binary log into records, and tracks the position after each event.

A GTID (global transaction id) event begins each transaction. A TABLE_MAP event describes a table's columns, and the
row events after it refer to it by a table id. An XA transaction is logged in two parts: its changes when it is
prepared, and its outcome later, under the same XID.

A "gap" is a place where changes may be missing. A "view" is a snapshot's transaction, which sees the tables as of one
"point" of the log. The "anchor" is the event by which the source recognises this log after a restart.
"""

from collections import deque
from collections.abc import Mapping
from typing import Any

import attrs

from rafka.connect.batches import SourceBatch
from rafka.connect.connectors.mysql import binlog
from rafka.connect.connectors.mysql.binlog import BinlogEvent
from rafka.connect.connectors.mysql.capture import MysqlCapture
from rafka.connect.connectors.mysql.envelopes import envelope_source
from rafka.connect.connectors.mysql.gtids import Gtid, GtidSet
from rafka.connect.connectors.mysql.rollbacks import RollbackFilter
from rafka.connect.connectors.mysql.row_events import MappedTable, MappedTables, RowPair
from rafka.connect.connectors.mysql.server import LogAnchor
from rafka.connect.connectors.mysql.statements import StatementEffects, TableName, effects_of
from rafka.connect.connectors.mysql.table_maps import (
    ID_BYTES,
    ROW_EVENTS,
    UnreadableRows,
    mapped_name,
)
from rafka.connect.connectors.mysql.xa import PREPARED_BYTES_MAX, HeldEvents, StoredEvents, restored_events
from rafka.connect.connectors.sql.changes import (
    times_of,
)
from rafka.connect.connectors.sql.chunks import BATCH_BYTES, CELL_BYTES, NEARLY_FULL_BYTES
from rafka.connect.connectors.sql.gaps import gap_id
from rafka.connect.errors import FatalError, RejectedRecord
from rafka.connect.migrations import unfiltered_transactions
from rafka.connect.records import ConnectRecord

OPERATIONS = {"insert": "c", "update": "u", "delete": "d"}
"""Debezium's code for each operation."""
STANDALONE, PREPARED_XA = 1, 64
"""Flags of MariaDB's GTID event."""
USES_TEMPORARY_TABLE = 4
"""A flag of a statement's event."""
SEQUENCE_COLUMN = "next_not_cached_value"
"""MariaDB logs a sequence as a table that begins with it."""


@attrs.define
class _Group:
    """The transaction that is being read. MySQL calls the events of one GTID a group."""

    gtid: Gtid
    name: str
    """The text of its GTID."""
    has_end: bool
    """Whether a COMMIT or a similar event will end it. Otherwise it consists of a single statement."""
    held: HeldEvents | None
    """For an XA transaction, the selected tables' events, held back until the outcome is known. Otherwise None."""
    xid: str = ""
    seen: dict[str, int] = attrs.field(factory=dict)
    """The number of its changes so far, by table."""

    @property
    def has_changes(self) -> bool:
        return bool(self.seen or (self.held and self.held.events))


class BinlogDecoder:
    """Decodes a stream of events into batches of records.

    A transaction may span several batches, so the position has these parts:

    - "gtids" is the set `done` of finished transactions.
    - "partial" counts, by GTID and table, the changes of an unfinished transaction that are already in batches.
      They are skipped when the transaction is read again.
    - "unfiltered" lists the transactions in "partial" whose counts include changes that were rolled back. The
      RollbackFilter must leave those in.
    - "prepared" has, by XID, the events of the XA transactions that await their outcome, or None if they were too
      large to store.
    """

    def __init__(
        self, capture: MysqlCapture, done: GtidSet, anchor: LogAnchor, saved: Mapping[str, Any]
    ) -> None:
        self._capture = capture
        self.done = done
        self.anchor = anchor
        self._partial = {gtid: dict(counts) for gtid, counts in saved.get("partial", {}).items()}
        self.unfiltered = unfiltered_transactions(saved)
        self._prepared: dict[str, StoredEvents | None] = dict(saved.get("prepared", {}))
        self._ops = {OPERATIONS[operation] for operation in capture.settings.wanted}
        self._group: _Group | None = None
        self._waiting: deque[BinlogEvent] = deque()
        """The events of a committed XA transaction, which are processed before any more from the stream."""
        self._maps: dict[bytes, tuple[TableName, bytes] | None] = {}
        """The current transaction's TABLE_MAP events by table id; None for a table that is not selected."""
        self._layouts = MappedTables(capture)
        """The parsed TABLE_MAP events. A "layout" decodes one table's rows, and makes their records."""
        self._file = ""
        self._remaining_bytes = 0
        """The bytes that the current batch may still take."""

    @property
    def is_between_transactions(self) -> bool:
        return self._group is None and not self._partial

    def saved(self) -> dict[str, Any]:
        partial = {gtid: dict(counts) for gtid, counts in self._partial.items()}
        return {
            "gtids": str(self.done),
            "partial": partial,
            "unfiltered": [gtid for gtid in self.unfiltered if gtid in partial],
            "prepared": dict(self._prepared),
        }

    def is_visible(self) -> bool:
        """Return whether queries see all changes that have been decoded."""
        return self._capture.server.shows([str(self.done), *self._partial], self.anchor)

    def take(self, events: RollbackFilter, batch: SourceBatch, timeout_s: float) -> None:
        """Add records until the batch is full or deletes a table's rows, or the log is quiet or at a view's point.

        A batch that continues a transaction ends with it, so that one of any two batches completes a cut.
        """
        is_continuation = not self.is_between_transactions
        self._remaining_bytes = BATCH_BYTES
        snapshots = self._capture.snapshots
        while self._remaining_bytes > 0 and not batch.swept_tables:
            event = self._waiting.popleft() if self._waiting else events.read(timeout_s)
            if event is None:
                return
            timeout_s = 0
            self._file = events.stream.file
            self._remaining_bytes -= len(event.body) + CELL_BYTES
            self._dispatch(event, batch)
            if self._group is None:
                if not self._partial and (is_continuation or self._remaining_bytes < NEARLY_FULL_BYTES):
                    return
                if snapshots.view and self.done.covers(snapshots.view.point):
                    return

    def _gap(self, what: str, tables: list[TableName] | None = None) -> None:
        """Handle a gap in the current transaction. All gaps of one transaction have the same id."""
        self._capture.gap(what, gap_id(*self.anchor), tables)

    def _dispatch(self, event: BinlogEvent, batch: SourceBatch) -> None:
        event_type = event.kind
        if event_type in ROW_EVENTS or event_type == binlog.PARTIAL_UPDATE:
            if mapped := self._maps[event.body[:ID_BYTES]]:
                self._on_rows(event, *mapped, batch)
        elif event_type == binlog.TABLE_MAP:
            self._on_table_map(event)
        elif event_type in binlog.GTIDS:
            self._begin(event)
        elif event_type == binlog.XID:
            self._end()
        elif event_type in (binlog.QUERY, binlog.COMPRESSED_QUERY, binlog.LOAD_QUERY):
            self._on_statement(event, batch)
        elif event_type == binlog.XA_PREPARE:
            self._prepare_xa(event)
        elif event_type == binlog.FORMAT:
            self._layouts.begin_file(event)
        elif event_type == binlog.ANONYMOUS_GTID:
            raise FatalError(
                f"{self._file} has a transaction without a GTID: the server needs gtid_mode = 'ON'"
            )
        elif event_type not in binlog.WITHOUT_CHANGES and not event.flags & binlog.IGNORABLE:
            if event_type == binlog.INCIDENT:
                self._gap(f"{self._file} has an incident, by which the server says that changes are missing")
            else:
                self._gap(f"{self._file} has an unknown event ({event_type})")
            if self._group and not self._group.has_end:
                self._end()

    def _begin(self, event: BinlogEvent) -> None:
        # MySQL's GTID event has no such flags. There, a later BEGIN or XA START shows that the group has an end.
        flags = event.body[12] if event.kind == binlog.MARIADB_GTID else STANDALONE
        held = HeldEvents() if flags & PREPARED_XA else None
        gtid = binlog.gtid_of(event)
        self._group = _Group(gtid, str(gtid), not flags & STANDALONE, held)
        self.anchor = LogAnchor(self._file, event.offset, event.fingerprint)
        self._maps.clear()

    def _end(self) -> None:
        assert self._group is not None
        self.done.add(self._group.gtid)
        self._partial.pop(self._group.name, None)
        if self._group.held is None:
            self._prepared.pop(self._group.xid, None)
        self._group = None

    def _on_statement(self, event: BinlogEvent, batch: SourceBatch) -> None:
        group = self._group
        database, text = binlog.statement_of(event)
        assert group is not None
        if text == "BEGIN":
            group.has_end = True
        elif text.startswith("XA START"):
            group.has_end = True
            group.held = HeldEvents()
        elif text.startswith("XA END"):
            group.xid = text.split()[2]
        elif text.startswith(("XA COMMIT", "XA ROLLBACK")):
            self._resolve_xa(event, text.split()[2], is_committed=text.startswith("XA COMMIT"))
        else:
            if text.startswith("ROLLBACK") and group.has_changes:
                self._gap(
                    f"the transaction {group.gtid} has logged changes and then undone some,"
                    " as one does that also writes to a table without transactions"
                )
            elif text != "COMMIT" and not text.startswith("SAVEPOINT"):
                effects = effects_of(database, text, folds_case=self._capture.server.folds_case)
                self._follow_statement(event, effects, batch)
            if text in ("COMMIT", "ROLLBACK") or not group.has_end:
                self._end()

    def _follow_statement(self, event: BinlogEvent, effects: StatementEffects, batch: SourceBatch) -> None:
        """Handle a statement such as TRUNCATE or ALTER TABLE, which may change rows without logging them."""
        group = self._group
        assert group is not None
        if event.flags & USES_TEMPORARY_TABLE and effects.cleared and not effects.is_creation:
            # The truncated table may be a temporary one of the same name, so only a snapshot can tell.
            effects = effects._replace(cleared=(), filled=effects.cleared)
        statement = f"the transaction {group.gtid}"
        if self._capture.may_write_selected(effects):
            self._gap(f"a session with another binlog_format than ROW has logged {statement} as a statement")
        # CREATE TABLE … SELECT is followed by its rows. If some were delivered, it has been handled before.
        if not (effects.is_creation and group.name in self._partial):
            self._capture.follow(effects, statement, batch)
        self._layouts.clear()

    def _prepare_xa(self, event: BinlogEvent) -> None:
        group = self._group
        assert group is not None
        assert group.held is not None
        held = group.held.stored()
        if event.body[0]:  # XA COMMIT … ONE PHASE
            group.held = None
            self._replay_xa(event, held)
        else:
            self._prepared[group.xid] = held
            self._end()

    def _resolve_xa(self, event: BinlogEvent, xid: str, *, is_committed: bool) -> None:
        assert self._group is not None
        self._group.xid = xid
        self._replay_xa(event, self._prepared.get(xid) if is_committed else [])

    def _replay_xa(self, event: BinlogEvent, held: StoredEvents | None) -> None:
        """Replay a committed XA transaction's events at this point of the log. None means that they are unknown."""
        assert self._group is not None
        if held is None:
            self._gap(
                f"the XA transaction that {self._group.gtid} commits was prepared before the source's position,"
                f" or has more than {PREPARED_BYTES_MAX >> 10} KiB of changes"
            )
        else:
            self._waiting.extend(restored_events(held))
        # A made-up XID (commit) event ends the transaction after the replayed events.
        self._waiting.append(event._replace(kind=binlog.XID))

    def _hold_if_xa(self, event: BinlogEvent) -> bool:
        """Keep an event if it belongs to an XA transaction; return whether it does."""
        group = self._group
        assert group is not None
        if group.held is not None:
            group.held.add(event)
        return group.held is not None

    def _on_table_map(self, event: BinlogEvent) -> None:
        table = mapped_name(event.body)[:2]
        number = event.body[:ID_BYTES]
        self._maps[number] = None
        if event.body in self._layouts or self._capture.selects(table):
            self._maps[number] = (table, event.body)
            self._hold_if_xa(event)

    def _on_rows(self, event: BinlogEvent, table: TableName, body: bytes, batch: SourceBatch) -> None:
        capture = self._capture
        group = self._group
        op = ROW_EVENTS.get(event.kind, "u")
        assert group is not None
        due = capture.snapshots.due  # the progress of each unfinished snapshot, by table
        if self._hold_if_xa(event):
            return
        if op not in self._ops and table not in due:
            return
        try:
            layout = self._layouts.get(table, body)
            images = list(layout.map.images(event))
        except UnreadableRows as error:
            self._gap(
                f"a change of {capture.label(table)} in {group.gtid} cannot be read, as {error}", [table]
            )
            return
        if layout.map.columns[0].name == SEQUENCE_COLUMN:
            return
        is_in_keyless_snapshot = table in due and not layout.map.key
        if is_in_keyless_snapshot and due[table].rows:
            capture.snapshots.restart(table, "it has no key, and has changed meanwhile")
        if op not in self._ops:
            return
        if is_in_keyless_snapshot and capture.settings.format != "outbox":
            return  # without a key, nothing would tell this change from the snapshot's row
        self._remaining_bytes -= CELL_BYTES * len(images) * len(layout.map.columns)
        self._add_changes(event, table, layout, layout.row_pairs(op, images), batch)

    def _add_changes(
        self,
        event: BinlogEvent,
        table: TableName,
        layout: MappedTable,
        pairs: list[RowPair],
        batch: SourceBatch,
    ) -> None:
        label = self._capture.label(table)
        op = ROW_EVENTS[event.kind]
        source = self._envelope_source(event, table)
        supersede = self._capture.snapshots.supersede
        first_new = self._count_changes(label, len(pairs))
        for number, (before, after) in enumerate(pairs[first_new:], first_new):
            # A snapshot that is being read must leave out its own version of these rows.
            if before:
                supersede(table, before)
            if after:
                supersede(table, after)
            row_source = source | {"row": number} if source else {}
            try:
                layout.add_change(op, before, after, row_source, batch)
            except RejectedRecord as error:
                batch.reject(ConnectRecord({"before": before, "after": after}, topic=label), str(error))

    def _count_changes(self, label: str, count: int) -> int:
        """Count an event's changes in the position. Return how many to skip, since they were delivered before."""
        group = self._group
        assert group is not None
        delivered_by_table = self._partial.setdefault(group.name, {})
        delivered = delivered_by_table.get(label, 0)
        seen_before = group.seen.get(label, 0)
        group.seen[label] = seen_before + count
        delivered_by_table[label] = max(delivered, seen_before + count)
        return max(0, delivered - seen_before)

    def _envelope_source(self, event: BinlogEvent, table: TableName) -> dict[str, Any]:
        """Return the field `source` of Debezium's envelope, or nothing in the other formats."""
        if self._capture.settings.format != "debezium":
            return {}
        assert self._group is not None
        return {
            **envelope_source(self._capture.context.pipeline, table),
            **times_of(event.time_s * 10**9),
            "snapshot": "false",
            "server_id": event.server_id,
            "gtid": self._group.name,
            "file": self._file,
            "pos": event.offset,
        }
