"""The source `mysql`: a snapshot, then changes from the binary log of MySQL or MariaDB.

The server keeps no state for the source. The position is stored as several entries, so that only the first has to be
written with every batch:

- "binlog" has the GTIDs (global transaction ids) that were read, and identifies their server and log.
- "snapshots" has the unfinished snapshots, and "gone_rows" says which of them also delete rows.
- "requests" has the setting `requested_snapshots`, as far as it has been followed.
- "table/…" has the definition of one table.
- "selection" has the settings that chose the tables, by which newly selected tables are recognised.
- "default_truncate" has the pipeline's default for the setting `truncate`.

A "view" is a transaction that sees the tables as of a known point in the log. A snapshot is read from a view, or in
chunks between the changes (`snapshots.py`). An "anchor" is one event of the log, by which that log is recognised.

While a chunk's "window" is open, the chunk is held back until the log has been read up to `snapshots.awaited`.
A batch "renews" a table before its rows are read again, and "sweeps" it to delete the rows that have not come again.
"""

import ssl
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any, ClassVar, Literal

import attrs
import pymysql

from rafka.connect.batches import SourceBatch
from rafka.connect.connector import SourceConnector
from rafka.connect.connectors.mysql.binlog import UNAVAILABLE, BinlogStream
from rafka.connect.connectors.mysql.capture import MysqlCapture
from rafka.connect.connectors.mysql.connection import error_code, sorted_error
from rafka.connect.connectors.mysql.decoding import BinlogDecoder
from rafka.connect.connectors.mysql.envelopes import envelope_source, table_records
from rafka.connect.connectors.mysql.rollbacks import RollbackFilter
from rafka.connect.connectors.mysql.scans import MysqlChunk
from rafka.connect.connectors.mysql.server import LogAnchor, MysqlServer, MysqlTable, file_order, quoted
from rafka.connect.connectors.mysql.settings import MysqlSourceSettings
from rafka.connect.connectors.mysql.snapshots import MysqlSnapshots
from rafka.connect.connectors.mysql.statements import TableName
from rafka.connect.connectors.mysql.values import RowFinisher
from rafka.connect.connectors.sql.gaps import gap_id
from rafka.connect.connectors.sql.selection import TableSelection
from rafka.connect.connectors.sql.snapshots import GoneRows
from rafka.connect.errors import ConnectionBroken, FatalError, RetriableError, UnexplainedError
from rafka.connect.migrations import DEFAULT_TRUNCATE, default_truncate
from rafka.connect.positions import position_in, split_position
from rafka.connect.records import ConnectRecord, SourcePositions
from rafka.connect.settings import suggestion

BINLOG = "binlog"
SNAPSHOTS = "snapshots"
SELECTION = "selection"
GONE_ROWS = "gone_rows"
REQUESTS = "requests"
STALL_S = 10.0
"""How long a snapshot waits for the log before the source looks for the reason."""
ROLE_EVERY_S = 2.0
"""How often the server is asked for its role, since a switchover makes a primary a replica without a restart."""


@contextmanager
def _translated_errors() -> Iterator[None]:
    try:
        yield
    except EOFError as error:
        raise ConnectionBroken("the server has stopped sending its binary log") from error
    except pymysql.Error as error:
        if error_code(error) == UNAVAILABLE:  # the next `open` tells whether that is a gap
            raise UnexplainedError(f"the server does not send its binary log: {error.args[1]}") from error
        raise sorted_error(error) from error


class MysqlSource(SourceConnector):
    """Change data capture from MySQL or MariaDB."""

    settings: MysqlSourceSettings
    retriable: ClassVar[tuple[type[Exception], ...]] = (ConnectionError, TimeoutError, ssl.SSLEOFError)
    _server: MysqlServer
    _snapshots: MysqlSnapshots
    _events: RollbackFilter | None = None
    _failure: FatalError | None = None
    """An error that the next poll raises, after the records before it have been committed."""
    _awaited: object = None
    """The point of the log that a snapshot waits for."""
    _stalled_at = 0.0
    """When `_check_stall` next looks for the reason, if the snapshot still waits for that point."""
    _role_due = 0.0

    # `open` sets the other fields.
    _default_truncate: Literal["delete", "skip"]
    _capture: MysqlCapture
    _decoder: BinlogDecoder
    """Its `done` has the transactions that have been read from the log."""
    _stored: dict[str, Any]
    """The entries of the position as they were at `open`, or as the last batch has left them."""
    _heartbeat_at: float
    """The time from which a move of the log position alone is worth a commit."""
    _undeclared: Mapping[TableName, MysqlTable]
    """The tables for `take_blank_rows`."""

    @classmethod
    def record_names(cls, settings: MysqlSourceSettings) -> list[str] | None:
        return settings.selection.record_names(settings.format)

    def marks_rows(self) -> bool:
        return self.settings.deletes_gone_rows

    def _connect(
        self, positions: SourcePositions, earlier: TableSelection | None
    ) -> dict[TableName, MysqlTable]:
        self._server = server = MysqlServer(self.settings)
        server.introduce()
        self._snapshots = MysqlSnapshots(
            server, self.settings, self.context, positions.get(SNAPSHOTS) or (), positions.get(GONE_ROWS, {})
        )
        self._capture = MysqlCapture(server, self.settings, self.context, self._snapshots)
        return self._capture.find(earlier)

    @_translated_errors()
    def check(self) -> None:
        tables = self._connect({}, None)
        self._requested_tables(tables, {})
        self._server.anchor()
        for table in tables:
            self._server.rows(f"SELECT * FROM {quoted(*table)} LIMIT 0")
        if not self._server.is_mariadb and self.settings.snapshot:
            self._server.check_locking({schema for schema, _ in tables})
        self._check_retention()

    def _check_retention(self) -> None:
        if warning := self._server.retention_warning():
            self.context.log(warning)

    @_translated_errors()
    def open(self, positions: SourcePositions) -> None:
        self._default_truncate = default_truncate(positions)
        self.settings = attrs.evolve(self.settings, truncate=self.settings.truncate or self._default_truncate)
        self._stored = dict(positions)
        self._heartbeat_at = 0.0
        earlier = TableSelection(*positions[SELECTION]) if SELECTION in positions else None
        tables = self._undeclared = self._connect(positions, earlier)
        self._schedule_snapshots(positions, tables, earlier)
        has_position = BINLOG in positions
        if has_position:
            identity, saved = split_position(positions[BINLOG])
            if self._resume(identity, saved):
                return
        self._start_at_present(is_first_start=not has_position)

    @_translated_errors()
    def open_for_rebuild(self, positions: SourcePositions) -> None:
        self.settings = attrs.evolve(self.settings, gaps="snapshot")
        self.open(positions)
        for name, table in self._capture.find(self.settings.selection).items():
            if table.key:
                self._capture.read_again(name, table)

    def take_blank_rows(self) -> Sequence[ConnectRecord]:
        tables, self._undeclared = self._undeclared, {}
        server, settings = self._server, self.settings
        rows = []
        if settings.format == "rows" and not settings.debezium:
            for name, table in tables.items():
                finisher = RowFinisher(
                    table.columns, table.traits, server.dialect.charsets, settings, is_in_utc=server.is_in_utc
                )
                rows += table_records(server, name, finisher, table.key, settings).blank_rows()
        return rows

    def is_between_transactions(self) -> bool:
        return self._decoder.is_between_transactions

    def is_reading_tables(self) -> bool:
        return bool(self._snapshots.due)

    @_translated_errors()
    def table_keys(self) -> dict[str, Sequence[str]]:
        tables = self._capture.find(self.settings.selection)
        topic_of = self.settings.selection.topic_of
        return {topic_of(self._capture.label(name)): table.key for name, table in tables.items()}

    @_translated_errors()
    def progress_check(self) -> Callable[[SourcePositions], bool]:
        executed = self._server.executed()

        def is_reached(positions: SourcePositions) -> bool:
            if BINLOG not in positions or positions.get(SNAPSHOTS):
                return False
            _, saved = split_position(positions[BINLOG])
            return self._server.gtids(saved["gtids"]).covers(executed)

        return is_reached

    def _schedule_snapshots(
        self,
        positions: SourcePositions,
        tables: Mapping[TableName, MysqlTable],
        earlier: TableSelection | None,
    ) -> None:
        """Request snapshots of the tables that the `earlier` selection lacks, and of those that the user asks for."""
        capture = self._capture
        snapshots = self._snapshots
        for name in [name for name in snapshots.due if not capture.selects(name)]:
            snapshots.cancel(name)
        capture.restore_definitions(positions, tables)
        if self.settings.snapshot or self.context.is_dry_run:
            for name in tables:
                if earlier is None or earlier.rank(*name) is None:
                    topic = self.settings.selection.topic_of(capture.label(name))
                    can_delete = self.settings.deletes_gone_rows and tables[name].key
                    has_old_rows = can_delete and self.context.on_first_snapshot(topic)
                    snapshots.request(name, GoneRows.DELETE_LAST if has_old_rows else None)
        for name in self._requested_tables(tables, positions.get(REQUESTS, {})):
            if BINLOG in positions:
                self.context.log(f"a snapshot of {capture.label(name)} begins, as requested")
                capture.read_again(name, tables[name])
            else:
                snapshots.request(name)

    def _start_at_present(self, *, is_first_start: bool) -> None:
        snapshots = self._snapshots
        self._check_retention()
        anchor = self._server.anchor()
        if snapshots.due and is_first_start:
            point = snapshots.open_view(list(snapshots.due)).point
        else:
            point = self._server.visible()
        self._decoder = BinlogDecoder(self._capture, point, anchor, {})

    def _requested_tables(
        self, tables: Mapping[TableName, MysqlTable], followed: Mapping[str, str]
    ) -> list[TableName]:
        """Return the tables that have a new entry in the setting `requested_snapshots`. Raises FatalError."""
        names = {self._capture.label(name): name for name in tables}
        new = [
            label for label, text in self.settings.requested_snapshots.items() if followed.get(label) != text
        ]
        if unknown := [label for label in new if label not in names]:
            raise FatalError(
                f"requested_snapshots names {unknown[0]}, which the source does not read;"
                f" {suggestion(unknown[0], names)[:500]}"
            )
        return [name for label, name in names.items() if label in new]

    def _resume(self, identity: Mapping[str, Any], saved: Mapping[str, Any]) -> bool:
        """Resume from a stored position. Return False if there is a gap, so that the source starts at the present."""
        server = self._server
        capture = self._capture
        snapshots = self._snapshots
        is_same_server = identity["server"] == server.identity
        anchor = LogAnchor(*identity["anchor"])
        if not is_same_server:
            for table, progress in list(snapshots.due.items()):
                if progress.rows and not progress.key:
                    snapshots.restart(table, "it has no key, and this is another server")
        if reason := self._gap(identity, saved, anchor if is_same_server else None):
            capture.gap(reason, gap_id(saved["gtids"], *anchor))
            for table in list(snapshots.due):
                snapshots.request(table)
            return False
        if not is_same_server:
            anchor = server.anchor()
            self.context.log(f"the server {server.identity} has taken over from {identity['server']}")
        self._decoder = BinlogDecoder(capture, server.gtids(saved["gtids"]), anchor, saved)
        return True

    def _gap(self, identity: Mapping[str, Any], saved: Mapping[str, Any], anchor: LogAnchor | None) -> str:
        """Return why the log does not continue after the saved transactions, or "" if it does.

        `anchor` is None if another server has taken over, whose log files differ.
        """
        server = self._server
        gtids = saved["gtids"]
        if identity["mariadb"] != server.is_mariadb or not all(
            server.executed().covers(server.gtids(gtid_text)) for gtid_text in (gtids, *saved["partial"])
        ):
            return (
                "the server lacks transactions that were read, so it is another one, was reset or restored,"
                " or took over before it had them all"
            )
        if anchor and not server.has(anchor):
            return "the binary log is not the one that was read, so the server is another one, or was reset"
        if not server.gtids(gtids).covers(server.purged()):
            return "the server has purged a part of its binary log that was not read"
        if not anchor and (refusal := server.refusal(server.gtids(gtids), self._server_id)):
            return f"the server is no replica of the one that was read ({refusal})"
        return ""

    @property
    def _server_id(self) -> int:
        return self.settings.server_id_of(self.context.pipeline)

    def _close_stream(self) -> None:
        if self._events is not None:
            self._events.close()
        self._events = None

    def _is_at_view(self) -> bool:
        """Open a view if the next snapshot needs one. Return whether the log is read exactly up to a view's point."""
        decoder = self._decoder
        snapshots = self._snapshots
        if snapshots.needs_view and decoder.is_between_transactions:
            view = snapshots.open_view([next(iter(snapshots.due))])
            if not view.point.covers(decoder.done):
                snapshots.close()  # the log has a transaction that queries do not see yet
        snapshots.close_if_idle()
        return snapshots.view is not None and decoder.done.covers(snapshots.view.point)

    @_translated_errors()
    def poll(self, timeout_s: float) -> SourceBatch | None:
        if self._failure is not None:
            raise self._failure
        if time.monotonic() >= self._role_due:
            self._server.check_role()
            self._role_due = time.monotonic() + ROLE_EVERY_S
        batch = SourceBatch()
        if self._is_at_view():
            self._close_stream()
            self._add_chunk(self._snapshots.read_view(batch), batch)
        elif self.context.is_dry_run:
            return SourceBatch(is_last=True)
        # Without a stored position, the first batch only commits where the log will be read from.
        elif BINLOG in self._stored:
            self._read_log_and_chunk(batch, timeout_s)
        return self._with_positions(batch)

    def _add_chunk(self, chunk: MysqlChunk, batch: SourceBatch) -> None:
        source = envelope_source(self.context.pipeline, chunk.name)
        chunk.records.add_snapshot(chunk.rows, source, batch)

    def _read_log_and_chunk(self, batch: SourceBatch, timeout_s: float) -> None:
        """Add the next changes to a batch, and the next chunk of a snapshot if the log has caught up with it."""
        decoder = self._decoder
        snapshots = self._snapshots
        if self._events is None:
            self._events = RollbackFilter(BinlogStream(self._server), decoder.unfiltered)
            self._events.stream.start_after(decoder.done, self._server_id)
        needs_chunk = snapshots.due and snapshots.view is None and snapshots.awaited is None
        if needs_chunk and decoder.is_visible():
            snapshots.open_window(batch)
            # A renewal takes effect after its batch, so the batch ends here.
            if batch.renewed_tables:
                return
        if snapshots.awaited is not None and decoder.done.covers(snapshots.awaited):
            timeout_s = 0
        try:
            decoder.take(self._events, batch, timeout_s)
        except FatalError as error:
            self._failure = error
            self._heartbeat_at = 0.0  # so that the position before the failure is committed at once
            return
        if chunk := snapshots.close_window(decoder.done.covers, batch):
            self._add_chunk(chunk, batch)
        self._check_stall()

    def _check_stall(self) -> None:
        """Notice a snapshot that waits for transactions which the log will never have. Raises RetriableError."""
        snapshots = self._snapshots
        awaited = snapshots.view.point if snapshots.view else snapshots.awaited
        if awaited is not self._awaited:
            self._awaited = awaited
            self._stalled_at = time.monotonic() + STALL_S
        elif awaited is not None and time.monotonic() >= self._stalled_at:
            self._stalled_at = time.monotonic() + 6 * STALL_S
            if not self._decoder.done.covers(self._server.purged()):
                # The next `open` handles this as a gap.
                raise RetriableError("a snapshot waits for transactions that the server lists as purged")
            self.context.log("a snapshot waits until the source has caught up with the binary log")

    def _with_positions(self, batch: SourceBatch) -> SourceBatch | None:
        """Add the changed positions to a batch. Return None if there is nothing to commit yet.

        If only the log position has moved, it is committed at most once per heartbeat.
        """
        settings = self.settings
        server = self._server
        anchor = self._decoder.anchor
        identity = {"server": server.identity, "mariadb": server.is_mariadb, "anchor": list(anchor)}
        positions = {
            BINLOG: position_in(identity, self._decoder.saved()),
            SNAPSHOTS: self._snapshots.saved(),
            GONE_ROWS: dict(self._snapshots.gone_rows),
            REQUESTS: dict(settings.requested_snapshots),
            SELECTION: [list(settings.tables), list(settings.exclude), settings.database],
            DEFAULT_TRUNCATE: self._default_truncate,
        }
        batch.positions = {
            name: position for name, position in positions.items() if position != self._stored.get(name)
        }
        batch.positions |= self._capture.changed_definitions()
        has_changes = batch.record_count or batch.rejected or batch.swept_tables
        has_other_positions = any(name != BINLOG for name in batch.positions)
        is_heartbeat_due = BINLOG in batch.positions and time.monotonic() >= self._heartbeat_at
        if not (has_changes or has_other_positions or is_heartbeat_due):
            return None
        self._stored |= batch.positions
        self._heartbeat_at = time.monotonic() + settings.heartbeat.total_seconds()
        return batch

    @_translated_errors()
    def lag(self) -> Mapping[str, int]:
        files = self._server.files()
        stream = self._events.stream if self._events else None
        if stream is None or stream.file not in files:
            return {}
        sizes = [size for file, size in files.items() if file_order(file) >= file_order(stream.file)]
        return {"bytes": max(0, sum(sizes) - stream.offset)}

    def close(self) -> None:
        if hasattr(self, "_snapshots"):
            self._snapshots.close()
        self._close_stream()
        if hasattr(self, "_server"):
            self._server.close()
