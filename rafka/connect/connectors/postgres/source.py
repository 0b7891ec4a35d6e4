"""The source `postgres`: a snapshot, then changes by logical replication.

The position stored in the Kafka cluster is authoritative. It is confirmed to the replication slot after each
commit, so the slot is never ahead of it. It is split into several streams, so that only the first has to be written
with every batch:

- "wal" says how far the log and the snapshots have been read.
- "server" identifies the server whose log that is.
- "catalogue" describes the tables, so that `comparison.py` can detect changes to them.
- "default_truncate" has the pipeline's default for the setting `truncate`.

An LSN is an offset in the log. `snapshots.due` has the unfinished snapshots. To "open a window" is to read a chunk of
one, and to hold it back until a "watermark" message arrives through the log. A batch "renews" a table before its rows
are read again, and "sweeps" it to delete the rows that have not come again.
"""

import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager
from typing import Any, Literal

import attrs
import psycopg
from psycopg import sql

from rafka.connect.batches import SourceBatch
from rafka.connect.connector import SourceConnector
from rafka.connect.connectors.postgres.capture import TableCapture
from rafka.connect.connectors.postgres.comparison import SnapshotOrder
from rafka.connect.connectors.postgres.connection import (
    DEFAULT_ZONE,
    NO_TRANSACTION_LIMIT,
    reading_options,
    sorted_error,
)
from rafka.connect.connectors.postgres.debezium_keys import DebeziumKeys, key_difference
from rafka.connect.connectors.postgres.decoding import WalDecoder
from rafka.connect.connectors.postgres.layouts import table_records
from rafka.connect.connectors.postgres.lock_guard import PostgresLockGuard
from rafka.connect.connectors.postgres.replication import WalStream, lsn_of, lsn_text
from rafka.connect.connectors.postgres.server import (
    OtherLog,
    blockers,
    check_server,
    end_of_log,
    find_slot,
    identify,
)
from rafka.connect.connectors.postgres.settings import PostgresSourceSettings
from rafka.connect.connectors.postgres.snapshots import TableSnapshots
from rafka.connect.connectors.postgres.tables import TableCatalogue
from rafka.connect.connectors.sql.snapshots import GoneRows
from rafka.connect.errors import FatalError, RetriableError, rebuild_advice
from rafka.connect.migrations import DEFAULT_TRUNCATE, default_truncate, postgres_catalogue
from rafka.connect.positions import CATALOGUE
from rafka.connect.records import ConnectRecord, SourcePositions
from rafka.core.backoff import Backoff

WAL = "wal"
SERVER = "server"
UNSEEN_S = 0.001
"""The first pause while a change waits for queries to see its transaction."""


@contextmanager
def _sorted_errors() -> Iterator[None]:
    try:
        yield
    except psycopg.Error as error:
        raise sorted_error(error) from error


class PostgresSource(SourceConnector):
    """Change data capture from PostgreSQL. It uses an ordinary connection and a replication connection."""

    settings: PostgresSourceSettings
    _connections: ExitStack | None = None
    _guard: PostgresLockGuard | None = None
    """Interrupts the first snapshot if the application has to wait for its locks."""
    _debezium_keys: DebeziumKeys | None = None
    """It outlasts the stored description of the tables, which a rebuild on another server discards."""

    # `_connect` sets these, for `check` too.
    _catalogue: TableCatalogue
    _stream: WalStream
    _slot: str
    _capture: TableCapture

    # `open` sets these.
    _default_truncate: Literal["delete", "skip"]
    _stored: dict[str, Any]
    """The positions as the last batch has left them, so that only changed ones are stored again."""
    _server: dict[str, Any]
    """The identity of the server whose log the position belongs to."""
    _first_lsn: int
    """The LSN at which this instance began to read."""
    _decoder: WalDecoder
    _snapshots: TableSnapshots
    _is_in_first_snapshot: bool
    """Whether snapshots are read without watermarks, which is possible before any changes are read."""
    _heartbeat_at: float
    """When the tables are next compared with the catalogue, and the position is committed even without records."""
    _pause_s: float
    """The next pause of `_read_log`, which grows from UNSEEN_S while the same wait lasts."""
    _logged_blockers = ""
    """The transactions for which the creation of the slot was last reported to wait."""
    _declared: Mapping[str, Any] | None = None
    """The description of the tables at the last `take_blank_rows`."""

    @classmethod
    def record_names(cls, settings: PostgresSourceSettings) -> list[str] | None:
        return settings.selection.record_names(settings.format)

    def marks_rows(self) -> bool:
        return self.settings.deletes_gone_rows

    def _connect(self, known: Mapping[str, Any]) -> None:
        settings = self.settings
        pipeline = self.context.pipeline
        self._connections = ExitStack()
        plain = self._connections.enter_context(
            closing(settings.connect(pipeline, options=reading_options()))
        )
        self._catalogue = TableCatalogue(plain)
        self._catalogue.zone = "".join(zone for (zone,) in self._catalogue.rows(DEFAULT_ZONE))
        if settings.debezium:
            self._debezium_keys = self._debezium_keys or DebeziumKeys(known.get("tables") or {})
            self._catalogue.key_of = self._debezium_keys.key_of
        check_server(self._catalogue, settings, self.context.log)
        replicating = settings.connect(pipeline, options=reading_options(), replication="database")
        self._stream = self._connections.enter_context(closing(WalStream(replicating)))
        for connection in (plain, replicating):
            connection.execute(NO_TRANSACTION_LIMIT)
            connection.execute("SET TimeZone = 'UTC'")
        self._slot = settings.slot_of(pipeline)
        publication = settings.publication or self._slot
        self._capture = TableCapture(self._catalogue, settings, publication, known, self.context)

    @_sorted_errors()
    def check(self) -> None:
        self._connect({})
        find_slot(self._catalogue, self.settings, self._slot, self.context.pipeline)
        self._capture.check()
        if self._catalogue.setting("max_slot_wal_keep_size") == "-1":
            self.context.log(
                "max_slot_wal_keep_size has no limit, so a stopped pipeline can fill the server's disk"
            )

    @_sorted_errors()
    def open(self, positions: SourcePositions) -> None:
        self._default_truncate = default_truncate(positions)
        self.settings = attrs.evolve(self.settings, truncate=self.settings.truncate or self._default_truncate)
        settings = self.settings
        self._stored = dict(positions)
        wal = positions.get(WAL, {})
        self._connect(postgres_catalogue(positions.get(CATALOGUE), wal))
        # An unfinished transaction: its commit LSN, and the number of its messages that were delivered.
        partial = tuple(wal["partial"]) if wal.get("partial") else None
        reached_lsn = partial[0] if partial else self._stored_lsn()
        self._server = identify(
            self._catalogue, self._stream, positions.get(SERVER, {}), reached_lsn, self.context.pipeline
        )
        self._snapshots = TableSnapshots(self._capture, settings, self.context.pipeline, wal)
        self._is_in_first_snapshot = self.context.is_dry_run
        self._heartbeat_at = 0.0
        self._pause_s = UNSEEN_S
        if self.context.is_dry_run:
            self._capture.check()
            for table in self._capture.tables.values():
                self._snapshots.request(SnapshotOrder(table))
            lsn = 0
        else:
            if settings.debezium and not positions:
                self._require_debezium_keys()
            lsn = self._attach(wal)
        self._first_lsn = lsn
        if partial and partial[0] < lsn:  # the rest of that transaction was lost with the slot
            partial = None
        self._decoder = WalDecoder(settings, self.context, self._snapshots, lsn, partial, wal.get("commit"))

    def _require_debezium_keys(self) -> None:
        """Keep a new pipeline from mixing other keys into Debezium's topics. Raises FatalError."""
        self._capture.check()
        for table in self._capture.tables.values():
            if difference := key_difference(table):
                raise FatalError(f"{difference}; or name the table in exclude")

    def open_for_rebuild(self, positions: SourcePositions) -> None:
        self.settings = attrs.evolve(self.settings, gaps="snapshot")
        try:
            self.open(positions)
        except OtherLog:
            stored_default = self._default_truncate
            self.close()
            self.open(
                {stream: at for stream, at in positions.items() if stream not in (WAL, SERVER, CATALOGUE)}
            )
            self._default_truncate = stored_default
        if self._is_in_first_snapshot:  # only a snapshot beside the log can delete rows
            self._end_first_snapshot()
        for table in self._capture.tables.values():
            if table.key:
                self._snapshots.request(SnapshotOrder(table, gone_rows=GoneRows.DELETE_LAST))

    def is_between_transactions(self) -> bool:
        return self._decoder.is_between_transactions

    def is_reading_tables(self) -> bool:
        return bool(self._snapshots.due)

    @_sorted_errors()
    def take_blank_rows(self) -> Sequence[ConnectRecord]:
        capture = self._capture
        if self._declared is capture.known or self.settings.debezium or self.settings.format != "rows":
            return ()
        earlier = (self._declared or {}).get("tables", {})
        self._declared = capture.known
        return [
            row
            for label, table in capture.tables.items()
            if label not in earlier or earlier[label] != capture.known["tables"][label]
            for row in table_records(
                self._catalogue, table.oid, label, capture.row_reader(table), table.key, self.settings
            ).blank_rows()
        ]

    def table_keys(self) -> dict[str, Sequence[str]]:
        topic_of = self.settings.selection.topic_of
        return {topic_of(label): table.key for label, table in self._capture.tables.items()}

    @_sorted_errors()
    def progress_check(self) -> Callable[[SourcePositions], bool]:
        ((flushed,),) = self._catalogue.rows("SELECT pg_current_wal_flush_lsn()::text")

        def is_reached(positions: SourcePositions) -> bool:
            wal = positions.get(WAL, {})
            return not wal.get("snapshot") and lsn_of(wal.get("lsn", "0/0")) >= lsn_of(flushed)

        return is_reached

    def _attach(self, wal: Mapping[str, Any]) -> int:
        """Create or verify the publication and the slot, and return the LSN from which to read."""
        name = self._slot
        failover = self.settings.failover
        slot = find_slot(self._catalogue, self.settings, name, self.context.pipeline)
        if slot is None:
            return self._create_slot(has_position=bool(wal))
        lsn = lsn_of(wal["lsn"]) if wal else slot.confirmed_lsn
        if lsn < slot.confirmed_lsn:
            self._report_lost_log(
                f"something else has read from the slot {name}, or a restore or a failover of the Kafka cluster has"
                " set the pipeline's position back",
                "unless this is a drill, in which production still uses the slot, ",
            )
        if failover and not slot.allows_failover:
            self._stream.allow_failover(name)
        self._follow_tables(has_slot=True)
        if lsn < slot.confirmed_lsn:
            self._snapshots.request_repairs()
        return max(lsn, slot.confirmed_lsn)

    def _create_slot(self, *, has_position: bool) -> int:
        """Create the slot, and return its first LSN. With a stored position, the slot replaces one that was lost."""
        if has_position:
            self._report_lost_log(f"the replication slot {self._slot} is gone")
        self._follow_tables(has_slot=False)
        lsn, snapshot = self._stream.create_slot(
            self._slot, self._await_slot, failover=self.settings.failover
        )
        if has_position:
            self._snapshots.request_repairs()
        else:
            self._read_as_of(snapshot)
        return lsn

    def _report_lost_log(self, event: str, condition: str = "") -> None:
        """Report that the slot lacks the stored position. Raises FatalError unless `gaps` is "snapshot"."""
        if self.settings.gaps != "snapshot":
            advice = condition + rebuild_advice(self.context.pipeline)
            raise FatalError(f'{event}, and changes may be lost: {advice}. Or set gaps = "snapshot"')
        self.context.report_gap(f"{event}, and changes may be lost; a snapshot of all tables follows")

    def _await_slot(self) -> None:
        if self.context.stopping.is_set():
            raise RetriableError("stopped while the replication slot was being created")
        awaited = blockers(self._catalogue, self._stream.pid)
        if awaited and awaited != self._logged_blockers:
            self._logged_blockers = awaited
            self.context.log(f"creating the replication slot waits for a transaction to end: {awaited}")

    def _follow_tables(self, *, has_slot: bool) -> bool:
        """Compare the tables with the catalogue, and begin the needed snapshots. Return whether any differed."""
        capture = self._capture
        earlier = capture.known
        keys = {oid: table_keys[0] for oid, table_keys in capture.keys.items() if table_keys}
        orders = capture.follow(has_slot=has_slot)
        self._snapshots.fit(keys)
        for order in orders:
            if earlier:
                self.context.log(f"a snapshot of {(order.partition or order.table).label} begins")
            self._snapshots.request(order)
        self._heartbeat_at = time.monotonic() + self.settings.heartbeat.total_seconds()
        return capture.known != earlier

    def _read_as_of(self, snapshot: str) -> None:
        """Start a transaction on the slot's exported snapshot, for the first snapshot of the tables.

        Each table is locked at once, because an ALTER TABLE that rewrites it would make it look empty to this
        snapshot. If the application has to wait for these locks, the guard interrupts the snapshot.
        """
        connection = self._catalogue.connection
        connection.execute("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY")
        connection.execute(sql.SQL("SET TRANSACTION SNAPSHOT {}").format(snapshot))
        self._stream.release_snapshot()
        if self.settings.interrupt_snapshot:
            # A connection pooler replaces the process id in the handshake.
            ((pid,),) = self._catalogue.rows("SELECT pg_backend_pid()")
            self._guard = PostgresLockGuard(self.settings, self.context, pid)
            self._guard.start()
        for table in self._capture.tables.values():
            connection.execute(f"SELECT FROM {table.target} LIMIT 0")
        self._is_in_first_snapshot = True

    @_sorted_errors()
    def poll(self, timeout_s: float) -> SourceBatch | None:
        decoder = self._decoder
        snapshots = self._snapshots
        batch = SourceBatch()
        if self._is_in_first_snapshot and snapshots.due:
            decoder.add_snapshot(snapshots.read_directly(batch), batch)
            return self._with_positions(batch)
        if self.context.is_dry_run:
            return SourceBatch(is_last=True)
        if self._is_in_first_snapshot:
            self._end_first_snapshot()
        if not self._stream.is_started:
            self._stream.start(self._slot, self._capture.publication.name, decoder.lsn)
            self.acknowledge(SourceBatch())
        snapshots.open_window(batch)
        if batch.renewed_tables:
            return self._with_positions(batch)
        must_commit = self._read_log(batch, timeout_s)
        must_commit |= self._stored.get(CATALOGUE) != self._capture.known
        # The changes of a rewritten table do not fit its earlier records, so its snapshot must begin with this batch.
        described, decoder.described = decoder.described, set()
        if time.monotonic() >= self._heartbeat_at or (described and self._capture.has_rewritten(described)):
            must_commit = True
            if self._follow_tables(has_slot=True):
                decoder.forget_layouts()
        has_news = batch.record_count or batch.rejected or batch.swept_tables or self._has_unsaved_snapshots()
        return self._with_positions(batch) if has_news or must_commit else None

    @_sorted_errors()
    def _end_first_snapshot(self) -> None:
        self._catalogue.connection.execute("COMMIT")
        self._is_in_first_snapshot = False
        self._close_guard()

    def _read_log(self, batch: SourceBatch, timeout_s: float) -> bool:
        """Add the next changes to a batch. Return whether the server waits for the position to be confirmed."""
        decoder = self._decoder
        if decoder.waiting:
            self._stream.keep_alive()
        else:
            decoder.waiting.extend(self._stream.read(timeout_s))
        wants_reply = decoder.take(batch)
        self._snapshots.forget_seen()
        is_stalled = bool(decoder.waiting) and not batch.record_count
        if not is_stalled:
            self._pause_s = UNSEEN_S
            return wants_reply
        # The next change waits until queries see its transaction, whose commit may wait for our confirmation.
        self.context.stopping.wait(self._pause_s)
        self._pause_s = Backoff(UNSEEN_S, timeout_s).after(self._pause_s)
        return wants_reply or decoder.lsn != self._stored_lsn()

    def _stored_lsn(self) -> int:
        return lsn_of(self._stored.get(WAL, {}).get("lsn", "0/0"))

    def _has_unsaved_snapshots(self) -> bool:
        wal = self._stored.get(WAL, {})
        snapshots = self._snapshots
        return (snapshots.due, snapshots.gone_rows) != (wal.get("snapshot"), wal.get("gone_rows"))

    def _with_positions(self, batch: SourceBatch) -> SourceBatch:
        wal = {
            "lsn": lsn_text(self._decoder.lsn),
            "partial": self._decoder.partial and list(self._decoder.partial),
            "commit": self._decoder.last_commit,
            "snapshot": dict(self._snapshots.due),
            "gone_rows": dict(self._snapshots.gone_rows),
            "unseen": list(self._snapshots.unseen_xids),
        }
        positions = {
            WAL: wal,
            SERVER: self._server,
            CATALOGUE: self._capture.known,
            DEFAULT_TRUNCATE: self._default_truncate,
        }
        for stream, position in positions.items():
            if position != self._stored.get(stream):
                batch.positions[stream] = self._stored[stream] = position
        return batch

    @_sorted_errors()
    def acknowledge(self, batch: SourceBatch) -> None:
        del batch
        # After a gap the stored position is behind the slot's. Confirming it could set the slot back, and hide the gap.
        self._stream.confirm(max(self._first_lsn, self._stored_lsn()))

    @_sorted_errors()
    def lag(self) -> Mapping[str, int]:
        return {"bytes": max(0, end_of_log(self._catalogue) - self._decoder.lsn)}

    def _close_guard(self) -> None:
        if self._guard is not None:
            self._guard.close()
        self._guard = None

    def close(self) -> None:
        self._close_guard()
        if self._connections is not None:
            self._connections.close()
