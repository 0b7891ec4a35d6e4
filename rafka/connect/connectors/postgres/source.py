"""The source `postgres`: a snapshot, then changes by logical replication.

The position stored in the Kafka cluster is authoritative. It is confirmed to the replication slot after each
commit, so the slot is never ahead of it. It is split into several streams, so that only the first has to be written
with every batch:

- "wal" says how far the log and the snapshots have been read.
- "server" identifies the server whose log that is.
- "catalogue" describes the tables, so that `capture.py` can detect changes to them.
- "default_truncate" has the pipeline's default for the setting `truncate`.
"""

import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from typing import Any

import attrs
import psycopg
from psycopg import sql

from rafka.connect.connector import SourceConnector
from rafka.connect.connectors.postgres.capture import SnapshotOrder, TableCapture
from rafka.connect.connectors.postgres.connection import NO_TRANSACTION_LIMIT, reading_options, sorted_error
from rafka.connect.connectors.postgres.decoding import WalDecoder
from rafka.connect.connectors.postgres.lock_guard import PostgresLockGuard
from rafka.connect.connectors.postgres.replication import WalStream, lsn_of, lsn_text
from rafka.connect.connectors.postgres.server import (
    ANEW,
    blockers,
    check_server,
    end_of_log,
    find_slot,
    identify,
)
from rafka.connect.connectors.postgres.settings import PostgresSourceSettings
from rafka.connect.connectors.postgres.snapshots import TableSnapshots
from rafka.connect.connectors.postgres.tables import TableCatalogue
from rafka.connect.errors import FatalError, RetriableError
from rafka.connect.older_releases import capture_defaults, snapshot_entries
from rafka.connect.records import SourceBatch, SourcePositions
from rafka.core.backoff import Backoff

WAL, SERVER, CATALOGUE = "wal", "server", "catalogue"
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

    def adds_table_headers(self) -> bool:
        return self._defaults.has_table_headers

    def marks_rows(self) -> bool:
        return self.settings.deletes_gone_rows

    def _connect(self, known: Mapping[str, Any]) -> None:
        settings, pipeline = self.settings, self.context.pipeline
        self._connections = ExitStack()
        plain = self._connections.enter_context(
            closing(settings.connect(pipeline, options=reading_options()))
        )
        self._catalogue = TableCatalogue(plain)
        check_server(self._catalogue, settings, self.context.log)
        replicating = settings.connect(pipeline, options=reading_options(), replication="database")
        self._stream = self._connections.enter_context(closing(WalStream(replicating)))
        for connection in (plain, replicating):
            connection.execute(NO_TRANSACTION_LIMIT)
        self._slot = settings.slot_of(pipeline)
        publication = settings.publication or self._slot
        self._capture = TableCapture(self._catalogue, settings, publication, known, self.context)

    @_sorted_errors()
    def check(self) -> None:
        self._connect({})
        find_slot(self._catalogue, self.settings, self._slot)
        self._capture.check()
        if self._catalogue.setting("max_slot_wal_keep_size") == "-1":
            self.context.log(
                "max_slot_wal_keep_size has no limit, so a stopped pipeline can fill the server's disk"
            )

    @_sorted_errors()
    def open(self, positions: SourcePositions) -> None:
        self._defaults = capture_defaults(positions)
        self.settings = attrs.evolve(
            self.settings, truncate=self.settings.truncate or self._defaults.truncate
        )
        settings, self._stored = self.settings, dict(positions)
        wal = positions.get(WAL, {})
        oids = {label: {"oid": oid} for label, oid in wal.get("tables", {}).items()}
        self._connect(positions.get(CATALOGUE) or ({"tables": oids} if oids else {}))
        partial = wal.get("partial") and tuple(wal["partial"])
        reached = partial[0] if partial else lsn_of(wal.get("lsn", "0/0"))
        self._server = identify(self._catalogue, self._stream, positions.get(SERVER, {}), reached)
        self._snapshots = TableSnapshots(self._capture, settings, self.context.pipeline, wal)
        self._is_direct = self.context.is_dry_run
        """Whether snapshots are read without watermarks, which is possible before any changes are read."""
        self._heartbeat_at = 0.0
        self._pause_s = UNSEEN_S
        if self.context.is_dry_run:
            self._capture.check()
            for table in self._capture.tables.values():
                self._snapshots.request(SnapshotOrder(table))
        lsn = self._first_lsn = 0 if self.context.is_dry_run else self._attach(wal)
        if partial and partial[0] < lsn:  # the rest of that transaction was lost with the slot
            partial = None
        self._decoder = WalDecoder(settings, self.context, self._snapshots, lsn, partial, wal.get("commit"))

    def _attach(self, wal: Mapping[str, Any]) -> int:
        """Create or verify the publication and the slot, and return the LSN from which to read."""
        name, failover = self._slot, self.settings.failover
        if (slot := find_slot(self._catalogue, self.settings, name)) is None:
            if wal:
                self._report_lost_log(f"the replication slot {name} is gone", ANEW)
            self._follow(is_read=False)
            self._awaited = ""
            lsn, snapshot = self._stream.create_slot(name, self._await_slot, failover=failover)
            if wal:
                self._snapshots.request_repairs()
            else:
                self._read_as_of(snapshot)
            return lsn
        lsn = lsn_of(wal["lsn"]) if wal else slot.confirmed_lsn
        if lsn < slot.confirmed_lsn:
            self._report_lost_log(
                f"something else has read from the slot {name}, or a restore or a failover of the Kafka cluster has"
                " set the pipeline's position back",
                f"drop the slot; {ANEW}",
            )
        if failover and not slot.allows_failover:
            self._stream.allow_failover(name)
        self._follow(is_read=True)
        if lsn < slot.confirmed_lsn:
            self._snapshots.request_repairs()
        return max(lsn, slot.confirmed_lsn)

    def _report_lost_log(self, event: str, advice: str) -> None:
        """Report that the slot lacks the stored position. Raises FatalError unless `gaps` is "snapshot"."""
        if self.settings.gaps != "snapshot":
            raise FatalError(f'{event}, and changes may be lost: {advice}. Or set gaps = "snapshot"')
        self.context.report_gap(f"{event}, and changes may be lost; a snapshot of all tables follows")

    def _await_slot(self) -> None:
        if self.context.stopping.is_set():
            raise RetriableError("stopped while the replication slot was being created")
        if (awaited := blockers(self._catalogue, self._stream.pid)) and awaited != self._awaited:
            self._awaited = awaited
            self.context.log(f"creating the replication slot waits for a transaction to end: {awaited}")

    def _follow(self, *, is_read: bool) -> bool:
        """Compare the tables with the catalogue, and begin the needed snapshots. Return whether any differed."""
        capture = self._capture
        earlier, keys = (
            capture.known,
            {oid: table_keys[0] for oid, table_keys in capture.keys.items() if table_keys},
        )
        orders = capture.follow(is_read=is_read)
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
        self._is_direct = True

    @_sorted_errors()
    def poll(self, timeout_s: float) -> SourceBatch | None:
        decoder, snapshots, batch = self._decoder, self._snapshots, SourceBatch()
        if self._is_direct and snapshots.due:
            batch.records.extend(decoder.snapshot_records(snapshots.read_directly(batch)))
            return self._positioned(batch)
        if self.context.is_dry_run:
            return SourceBatch(is_last=True)
        if self._is_direct:
            self._catalogue.connection.execute("COMMIT")
            self._is_direct = False
            self._close_guard()
        if not self._stream.is_started:
            self._stream.start(self._slot, self._capture.publication.name, decoder.lsn)
            self.acknowledge(SourceBatch())
        snapshots.open_window(batch)
        if batch.renewed_tables:
            return self._positioned(batch)
        if decoder.waiting:
            self._stream.keep_alive()
        else:
            decoder.waiting.extend(self._stream.read(timeout_s))
        is_due = decoder.take(batch) or self._stored.get(CATALOGUE) != self._capture.known
        snapshots.forget_seen()
        if decoder.waiting and not batch.records:
            is_due |= decoder.lsn != lsn_of(
                self._stored.get(WAL, {}).get("lsn", "0/0")
            )  # a commit may wait for that
            self.context.stopping.wait(self._pause_s)
            self._pause_s = Backoff(UNSEEN_S, timeout_s).after(self._pause_s)
        else:
            self._pause_s = UNSEEN_S
        if time.monotonic() >= self._heartbeat_at:
            is_due = True
            if self._follow(is_read=True):
                decoder.forget_layouts()
        has_news = batch.records or batch.rejected or batch.swept_tables or self._has_unsaved_snapshots()
        return self._positioned(batch) if has_news or is_due else None

    def _has_unsaved_snapshots(self) -> bool:
        wal, snapshots = self._stored.get(WAL, {}), self._snapshots
        return (snapshots.due, snapshots.gone_rows) != (wal.get("snapshot"), wal.get("gone_rows"))

    def _positioned(self, batch: SourceBatch) -> SourceBatch:
        wal = {
            "lsn": lsn_text(self._decoder.lsn),
            "partial": self._decoder.partial and list(self._decoder.partial),
            "commit": self._decoder.last_commit,
            "snapshot": dict(self._snapshots.due),
            "gone_rows": dict(self._snapshots.gone_rows),
            "unseen": list(self._snapshots.unseen_xids),
            **snapshot_entries(self._snapshots.finished_tables()),
        }
        positions = {
            WAL: wal,
            SERVER: self._server,
            CATALOGUE: self._capture.known,
            **self._defaults.positions,
        }
        for stream, position in positions.items():
            if position != self._stored.get(stream):
                batch.positions[stream] = self._stored[stream] = position
        return batch

    @_sorted_errors()
    def acknowledge(self, batch: SourceBatch) -> None:
        del batch
        # After a gap the stored position is behind the slot's. Confirming it could set the slot back, and hide the gap.
        self._stream.confirm(max(self._first_lsn, lsn_of(self._stored.get(WAL, {}).get("lsn", "0/0"))))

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
