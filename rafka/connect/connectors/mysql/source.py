"""The source `mysql`: a snapshot, then changes from the binary log of MySQL or MariaDB.

A snapshot reads from a "view": a transaction that sees the tables as of a known set of GTIDs (global transaction
ids). The log is read exactly up to that set before the view's rows are emitted.

The server keeps no state for the source. The position is stored as three entries, so that only the first has to be
written with every batch:

- "binlog" has the GTIDs that were read, and identifies the server and the log that they came from.
- "snapshots" has the unfinished snapshots.
- "selection" has the settings that chose the tables, by which newly selected tables are recognised.
"""

import ssl
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any, ClassVar

import pymysql

from rafka.connect.connector import SourceConnector
from rafka.connect.connectors.mysql.binlog import UNAVAILABLE, BinlogStream
from rafka.connect.connectors.mysql.capture import MysqlCapture
from rafka.connect.connectors.mysql.connection import error_code, sorted_error
from rafka.connect.connectors.mysql.decoding import BinlogDecoder
from rafka.connect.connectors.mysql.gtids import GtidSet
from rafka.connect.connectors.mysql.server import LogAnchor, MysqlServer, quoted
from rafka.connect.connectors.mysql.settings import MysqlSourceSettings
from rafka.connect.connectors.mysql.snapshots import SnapshotView
from rafka.connect.connectors.mysql.statements import TableName
from rafka.connect.connectors.sql.selection import TableSelection
from rafka.connect.errors import ConnectionBroken, FatalError, UnexplainedError
from rafka.connect.positions import position_in, split_position
from rafka.connect.records import SourceBatch, SourcePositions

BINLOG, SNAPSHOTS, SELECTION = "binlog", "snapshots", "selection"
DAY_S = 86_400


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
    """Change data capture from MySQL or MariaDB. Each poll reads either from a snapshot or from the log."""

    settings: MysqlSourceSettings
    retriable: ClassVar[tuple[type[Exception], ...]] = (ConnectionError, TimeoutError, ssl.SSLEOFError)
    _server: MysqlServer
    _stream: BinlogStream | None = None
    _view: SnapshotView | None = None
    _goal: GtidSet | None = None
    """How far the log is read before a view is opened, so that the server need not keep that view for long."""
    _failure: FatalError | None = None
    """An error that the next poll raises, after the records before it have been committed."""

    def _connect(self, earlier: TableSelection | None) -> list[TableName]:
        self._server = MysqlServer(self.settings)
        self._server.introduce()
        self._capture = MysqlCapture(self._server, self.settings, self.context)
        return self._capture.find(earlier)

    @_translated_errors()
    def check(self) -> None:
        tables = self._connect(None)
        self._server.anchor()
        for table in tables:
            self._server.rows(f"SELECT * FROM {quoted(*table)} LIMIT 0")
        if not self._server.is_mariadb and self.settings.snapshot:
            self._server.check_locking({schema for schema, _ in tables})
        if 0 < (seconds := self._server.retention_s()) < DAY_S:
            self.context.log(
                f"binlog_expire_logs_seconds is {seconds}, so a longer stop or snapshot loses changes"
            )

    @_translated_errors()
    def open(self, positions: SourcePositions) -> None:
        self._stored = dict(positions)
        self._heartbeat_at = 0.0
        earlier = TableSelection(*positions[SELECTION]) if SELECTION in positions else None
        tables, capture = self._connect(earlier), self._capture
        capture.restore(positions.get(SNAPSHOTS) or ())
        if self.settings.snapshot or self.context.is_dry_run:
            capture.request(table for table in tables if earlier is None or earlier.rank(*table) is None)
        if BINLOG in positions and self._resume(*split_position(positions[BINLOG])):
            return
        anchor = self._server.anchor()
        point = self._open_view().point if capture.due else self._server.executed()
        self._decoder = BinlogDecoder(capture, point, anchor, {})

    def _resume(self, identity: Mapping[str, Any], saved: Mapping[str, Any]) -> bool:
        """Resume from a stored position. Return False if there is a gap, so that the source starts at the present."""
        server, capture = self._server, self._capture
        is_same_server, anchor = identity["server"] == server.identity, LogAnchor(*identity["anchor"])
        if not is_same_server:
            for table in [
                table for table, progress in capture.due.items() if progress.rows and not progress.key
            ]:
                capture.restart(table, "it has no key, and this is another server")
        if reason := self._gap(identity, saved, anchor if is_same_server else None):
            capture.gap(reason)
            capture.request(list(capture.due))
            return False
        if not is_same_server:
            anchor = server.anchor()
            self.context.log(f"the server {server.identity} has taken over from {identity['server']}")
        self._decoder = BinlogDecoder(capture, server.gtids(saved["gtids"]), anchor, saved)
        return True

    def _gap(self, identity: Mapping[str, Any], saved: Mapping[str, Any], anchor: LogAnchor | None) -> str:
        """Return why the log does not continue after the saved transactions, or "" if it does."""
        server, gtids = self._server, saved["gtids"]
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

    def _open_view(self) -> SnapshotView:
        self._view = SnapshotView(self._capture)
        self._view.open()
        return self._view

    def _close_view(self) -> None:
        if self._view is not None:
            self._view.close()
        self._view = self._goal = None

    def _close_stream(self) -> None:
        if self._stream is not None:
            self._stream.close()
        self._stream = None

    def _ready_view(self) -> SnapshotView | None:
        """Return the view from which the snapshots go on, if the log is read exactly up to its point."""
        decoder = self._decoder
        if self._capture.due and self._view is None and decoder.is_between_transactions:
            self._goal = self._goal or self._server.executed()
            if decoder.done.covers(self._goal) and not self._open_view().point.covers(decoder.done):
                self._close_view()  # the log has a transaction that queries do not see yet
        if not self._capture.due:
            self._close_view()
        return self._view if self._view and decoder.done.covers(self._view.point) else None

    @_translated_errors()
    def poll(self, timeout_s: float) -> SourceBatch | None:
        if self._failure is not None:
            raise self._failure
        batch = SourceBatch()
        if view := self._ready_view():
            self._close_stream()
            batch.records = view.read()
        elif self.context.is_dry_run:
            return SourceBatch(is_last=True)
        elif BINLOG in self._stored:
            self._read_log(batch, timeout_s)
        return self._with_positions(batch)

    def _read_log(self, batch: SourceBatch, timeout_s: float) -> None:
        if self._stream is None:
            self._stream = BinlogStream(self.settings)
            self._stream.start_after(self._decoder.done, self._server_id)
        requests = self._capture.requests
        try:
            self._decoder.take(self._stream, batch, timeout_s, self._view.point if self._view else self._goal)
        except FatalError as error:
            self._failure = error
            self._heartbeat_at = 0.0  # so that the position before the failure is committed at once
        if self._capture.requests != requests:
            self._close_view()

    def _with_positions(self, batch: SourceBatch) -> SourceBatch | None:
        """Add the changed positions to a batch. Return None if there is nothing to commit yet.

        If only the log position has moved, it is committed at most once per heartbeat.
        """
        settings, server, anchor = self.settings, self._server, self._decoder.anchor
        identity = {"server": server.identity, "mariadb": server.is_mariadb, "anchor": list(anchor)}
        positions = {
            BINLOG: position_in(identity, self._decoder.saved()),
            SNAPSHOTS: self._capture.saved(),
            SELECTION: [list(settings.tables), list(settings.exclude), settings.database],
        }
        batch.positions = {
            name: position for name, position in positions.items() if position != self._stored.get(name)
        }
        is_due = batch.positions and (
            batch.positions.keys() != {BINLOG} or time.monotonic() >= self._heartbeat_at
        )
        if not (batch.records or batch.rejected or is_due):
            return None
        self._stored |= batch.positions
        self._heartbeat_at = time.monotonic() + settings.heartbeat.total_seconds()
        return batch

    @_translated_errors()
    def lag(self) -> Mapping[str, int]:
        files, stream = self._server.files(), self._stream
        if stream is None or stream.file not in files:
            return {}
        return {
            "bytes": max(0, sum(size for file, size in files.items() if file >= stream.file) - stream.offset)
        }

    def close(self) -> None:
        self._close_view()
        self._close_stream()
        if hasattr(self, "_server"):
            self._server.close()
