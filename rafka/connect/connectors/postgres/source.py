"""The source `postgres`: a snapshot, then changes by logical replication.

The position in the cluster is the truth. The slot is told of it after each commit, and so is never ahead of it.
"""

import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from typing import Any

import psycopg
from psycopg import sql

from rafka.connect.connector import SourceConnector
from rafka.connect.connectors.postgres.connection import is_passing, reading_options
from rafka.connect.connectors.postgres.decoding import WalDecoder
from rafka.connect.connectors.postgres.pgoutput import parse_message
from rafka.connect.connectors.postgres.replication import WalKeepalive, WalStream, lsn_of, lsn_text
from rafka.connect.connectors.postgres.settings import PostgresSourceSettings
from rafka.connect.connectors.postgres.snapshots import TableSnapshots
from rafka.connect.connectors.postgres.tables import CapturedTable, TableCatalogue
from rafka.connect.errors import FatalError, RetriableError
from rafka.connect.records import SourceBatch, SourcePositions

STREAM = "wal"
BATCH_RECORDS = 2000
BATCH_BYTES = 8 << 20
ANEW = "to begin anew with a snapshot, give the pipeline a new name"
SLOT = "SELECT confirmed_flush_lsn::text, wal_status, database, plugin FROM pg_replication_slots WHERE slot_name = %s"


@contextmanager
def _refusals() -> Iterator[None]:
    try:
        yield
    except psycopg.Error as error:
        if is_passing(error):
            raise
        raise FatalError(f"the database refuses: {' '.join(str(error).split())}") from error


class PostgresSource(SourceConnector):
    settings: PostgresSourceSettings
    _connections: ExitStack | None = None

    @_refusals()
    def check(self) -> None:
        settings, pipeline = self.settings, self.context.pipeline
        self._connections = ExitStack()
        plain = self._connections.enter_context(
            closing(settings.connect(pipeline, options=reading_options()))
        )
        self._catalogue = TableCatalogue(plain, decimals_are_numbers=settings.decimals == "number")
        self._catalogue.check_server()
        self._tables = {table.label: table for table in map(self._catalogue.find, settings.tables)}
        replicating = settings.connect(pipeline, options=reading_options(), replication="database")
        self._stream = self._connections.enter_context(closing(WalStream(replicating)))

    @_refusals()
    def open(self, positions: SourcePositions) -> None:
        self.check()
        settings, pipeline = self.settings, self.context.pipeline
        self._slot = settings.slot_of(pipeline)
        self._publication = settings.publication or self._slot
        self._stored: dict[str, Any] = positions.get(STREAM, {})
        self._is_direct = self.context.is_dry_run
        unpublished = self._catalogue.unpublished(self._publication, list(self._tables.values()))
        lsn = 0 if self.context.is_dry_run else self._attach(unpublished)
        due = {
            label: after for label, after in self._stored.get("snapshot", {}).items() if label in self._tables
        }
        for label, table in self._tables.items():
            is_new = table in unpublished or self._stored.get("tables", {}).get(label) != table.oid
            if is_new and (settings.snapshot or self.context.is_dry_run):
                due[label] = []
        self._snapshots = TableSnapshots(
            self._catalogue, self._tables, due, settings.chunk_rows, f"rafka.{pipeline}"
        )
        partial = self._stored.get("partial")
        self._decoder = WalDecoder(
            settings, pipeline, self._snapshots, lsn, partial and tuple(partial), self.context.log
        )
        self._heartbeat_at = 0.0

    def _attach(self, unpublished: list[CapturedTable]) -> int:
        """Make the publication and the slot, or check them. Return the position."""
        catalogue, name = self._catalogue, self._slot
        slot = next(iter(catalogue.rows(SLOT, name)), None)
        if slot is None and self._stored:
            raise FatalError(f"the replication slot {name} is gone, and changes may be lost: {ANEW}")
        if slot is not None and slot[2:] != (self.settings.database, "pgoutput"):
            raise FatalError(f"the replication slot {name} has another database or plug-in: set slot")
        if slot is not None and slot[1] == "lost":
            raise FatalError(
                f"PostgreSQL has removed log that the slot {name} still needed: drop the slot; {ANEW}"
            )
        if unpublished:
            catalogue.publish(self._publication, unpublished)
        if slot is None:
            lsn, snapshot = self._stream.create_slot(name)
            self._read_as_of(snapshot)
            return lsn
        if slot[0] is None:
            raise RetriableError(f"the replication slot {name} is still being created")
        lsn = lsn_of(self._stored.get("lsn", slot[0]))
        if lsn < lsn_of(slot[0]):
            raise FatalError(f"something else has read from the slot {name}, and changes may be lost: {ANEW}")
        if lsn > self._end_of_log():
            raise FatalError(f"the database is older than what was read of it, as after a restore: {ANEW}")
        return lsn

    def _read_as_of(self, snapshot: str) -> None:
        """The locks keep out the ALTER TABLE that would make a table look empty to this snapshot."""
        connection = self._catalogue.connection
        connection.execute("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY")
        connection.execute(sql.SQL("SET TRANSACTION SNAPSHOT {}").format(snapshot))
        connection.execute(
            f"LOCK TABLE {', '.join(one.target for one in self._tables.values())} IN ACCESS SHARE MODE"
        )
        self._is_direct = True

    def _end_of_log(self) -> int:
        return lsn_of(self._catalogue.rows("SELECT pg_current_wal_insert_lsn()::text")[0][0])

    @_refusals()
    def poll(self, timeout_s: float) -> SourceBatch | None:
        if self._is_direct and self._snapshots.due:
            return self._batch(SourceBatch(self._decoder.snapshot_records(*self._snapshots.read_directly())))
        if self.context.is_dry_run:
            return SourceBatch(is_last=True)
        if self._is_direct:
            self._catalogue.connection.execute("COMMIT")
            self._is_direct = False
        if not self._stream.is_started:
            self._stream.start(self._slot, self._publication, self._decoder.lsn)
            self._stream.confirm(lsn_of(self._stored.get("lsn", "0/0")))
        self._snapshots.open_window()
        batch, is_asked = self._changes(timeout_s)
        is_due = time.monotonic() >= self._heartbeat_at
        if is_due:
            self._heartbeat_at = time.monotonic() + self.settings.heartbeat.total_seconds()
            self._snapshots.sees_streamed()  # before the ids wrap around
            if missing := self._catalogue.unpublished(self._publication, list(self._tables.values())):
                raise RetriableError(
                    f"the table {missing[0].label} was dropped, renamed or taken out of its publication"
                )
        has_news = batch.records or self._snapshots.due != self._stored.get("snapshot")
        return self._batch(batch) if has_news or is_due or is_asked else None

    def _changes(self, timeout_s: float) -> tuple[SourceBatch, bool]:
        """Read what has arrived. Also return whether the server has asked for the position, as it does to shut down."""
        batch, deadline = SourceBatch(), time.monotonic() + timeout_s
        size = self._catalogue.reread_bytes = 0
        while (
            len(batch.records) < BATCH_RECORDS
            and size + self._catalogue.reread_bytes < BATCH_BYTES
            and (left_s := deadline - time.monotonic()) > 0
        ):
            data = self._stream.read(0 if batch.records else left_s)
            if isinstance(data, WalKeepalive):
                self._decoder.idle_until(data.sent_lsn)
                if data.wants_reply:
                    return batch, True
            elif data is None:
                if batch.records:
                    break
            elif (message := parse_message(data)) is not None:
                batch.records += self._decoder.take(message)
                size += len(data)
        return batch, False

    def _batch(self, batch: SourceBatch) -> SourceBatch:
        position = {
            "lsn": lsn_text(self._decoder.lsn),
            "partial": self._decoder.partial and list(self._decoder.partial),
            "snapshot": dict(self._snapshots.due),
            "tables": {label: table.oid for label, table in self._tables.items()},
        }
        if position != self._stored:
            batch.positions[STREAM] = self._stored = position
        return batch

    @_refusals()
    def acknowledge(self, batch: SourceBatch) -> None:
        del batch
        self._stream.confirm(lsn_of(self._stored["lsn"]))

    @_refusals()
    def lag(self) -> Mapping[str, int]:
        return {"bytes": max(0, self._end_of_log() - self._decoder.lsn)}

    def is_retriable(self, error: Exception) -> bool:
        return is_passing(error)

    def close(self) -> None:
        if self._connections is not None:
            self._connections.close()
