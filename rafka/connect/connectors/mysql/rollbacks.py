"""Removes from the binary log the changes that their own transaction has rolled back.

A server normally logs only committed changes. But if a transaction has also written to a non-transactional table, or
has created a temporary table, the server logs all its changes and then the ROLLBACK statement. So a transaction's
events are held back until it is known that they stay.
"""

import struct
from collections.abc import Collection, Iterator
from itertools import chain
from tempfile import TemporaryFile
from typing import IO

from rafka.connect.connectors.mysql import binlog
from rafka.connect.connectors.mysql.binlog import BinlogEvent, BinlogStream
from rafka.connect.connectors.mysql.statements import savepoint_of
from rafka.connect.connectors.sql.chunks import BATCH_BYTES

HELD_HEADER = struct.Struct("<BIIqHI")
"""The fields of a held event's header, and the size of its body."""
STATEMENTS = (binlog.QUERY, binlog.COMPRESSED_QUERY)
BOUNDARIES = (binlog.XID, binlog.XA_PREPARE, binlog.ANONYMOUS_GTID, *binlog.GTIDS)


class _HeldEvents:
    """A transaction's events so far. The earlier ones of a large transaction are in a temporary file."""

    def __init__(self) -> None:
        self.size_bytes = 0
        self._recent: list[BinlogEvent] = []
        self._file: IO[bytes] | None = None
        self._file_bytes = 0

    def add(self, event: BinlogEvent) -> None:
        self._recent.append(event)
        self.size_bytes += HELD_HEADER.size + len(event.body)
        if self.size_bytes - self._file_bytes > 2 * BATCH_BYTES:
            self._file = self._file or TemporaryFile()  # noqa: SIM115 – `close` closes it
            self._file.seek(self._file_bytes)
            for *fields, body in self._recent:
                self._file.writelines([HELD_HEADER.pack(*fields, len(body)), body])
            self._recent, self._file_bytes = [], self.size_bytes

    def cut(self, size_bytes: int) -> None:
        """Drop the events that were added since there was this size."""
        while self._recent and self.size_bytes > size_bytes:
            self.size_bytes -= HELD_HEADER.size + len(self._recent.pop().body)
        self.size_bytes = min(self.size_bytes, size_bytes)
        self._file_bytes = min(self._file_bytes, size_bytes)

    def release(self, last: BinlogEvent) -> Iterator[BinlogEvent]:
        """Return all events and then `last`. No event may be added until all were taken."""
        recent, file_bytes = [*self._recent, last], self._file_bytes
        self._recent, self.size_bytes, self._file_bytes = [], 0, 0
        return iter(recent) if self._file is None else chain(self._stored(self._file, file_bytes), recent)

    def _stored(self, file: IO[bytes], file_bytes: int) -> Iterator[BinlogEvent]:
        file.seek(0)
        while file.tell() < file_bytes:
            *fields, size = HELD_HEADER.unpack(file.read(HELD_HEADER.size))
            yield BinlogEvent._make([*fields, file.read(size)])
        self.close()

    def close(self) -> None:
        if self._file is not None:
            self._file.close()
        self._file = None


class RollbackFilter:
    """Reads a stream, and passes on its events without those that were rolled back.

    After a savepoint, all events are held until the transaction ends, in a temporary file if they are many. Without
    a savepoint, only BATCH_BYTES are held at a time. If a rollback concerns events that were already passed on, the
    ROLLBACK statement is passed on too. The transactions in `unfiltered` pass unchanged.
    """

    def __init__(self, stream: BinlogStream, unfiltered: Collection[str]) -> None:
        self.stream = stream
        self._unfiltered = unfiltered
        self._held = _HeldEvents()
        self._savepoints: dict[str, int] = {}
        """The size that `_held` had at each savepoint of the current transaction."""
        self._released: Iterator[BinlogEvent] = iter(())
        self._is_filtering = True

    def read(self, timeout_s: float) -> BinlogEvent | None:
        """Return the next event; None if none came in time, or if many have been held back in this call."""
        limit = self._held.size_bytes + BATCH_BYTES
        while (event := next(self._released, None)) is None:
            if self._held.size_bytes > limit or (event := self.stream.read(timeout_s)) is None:
                return None
            if self._take(event):
                continue
            self._savepoints.clear()
            if not self._held.size_bytes:
                return event
            self._released = self._held.release(event)
        return event

    def _take(self, event: BinlogEvent) -> bool:
        """Hold an event back, or apply it to the held ones. Return False if it has to be passed on after them."""
        if self._unfiltered and event.kind in binlog.GTIDS:
            self._is_filtering = str(binlog.gtid_of(event)) not in self._unfiltered
        if event.kind in BOUNDARIES or not self._is_filtering:
            return False
        if event.kind in STATEMENTS:
            text = binlog.statement_of(event)[1]
            if text.startswith("SAVEPOINT"):
                self._savepoints[savepoint_of(text)] = self._held.size_bytes
                return True
            if text.startswith("ROLLBACK TO") and (name := savepoint_of(text)) in self._savepoints:
                self._held.cut(self._savepoints[name])
                return True
            if text.startswith("ROLLBACK"):  # a savepoint from before the first change is not logged
                self._held.cut(0)
            if text == "COMMIT" or text.startswith(("ROLLBACK", "XA ")):
                return False
        size = self._held.size_bytes
        if not self._savepoints and (size > BATCH_BYTES if size else event.kind != binlog.TABLE_MAP):
            return False
        self._held.add(event)
        return True

    def close(self) -> None:
        self._held.close()
        self.stream.close()
