"""Removes from the binary log the changes that their own transaction has rolled back.

A server normally logs only committed changes. But if a transaction has also written to a non-transactional table, or
has created a temporary table, the server logs all its changes and then the ROLLBACK statement. So a transaction's
events are held back until it is known that they stay.
"""

import struct
from collections.abc import Collection, Iterator
from tempfile import SpooledTemporaryFile

from rafka.connect.connectors.mysql import binlog
from rafka.connect.connectors.mysql.binlog import BinlogEvent, BinlogStream
from rafka.connect.connectors.mysql.statements import savepoint_of
from rafka.connect.connectors.sql.chunks import BATCH_BYTES

HELD_HEADER = struct.Struct("<BIIqHI")
"""The fields of a held event's header, and the size of its body."""
STATEMENTS = (binlog.QUERY, binlog.COMPRESSED_QUERY)
BOUNDARIES = (binlog.XID, binlog.XA_PREPARE, binlog.ANONYMOUS_GTID, *binlog.GTIDS)


class RollbackFilter:
    """Reads a stream, and passes on its events without those that were rolled back.

    After a savepoint, all events are held until the transaction ends, in a temporary file if they are many. Without
    a savepoint, only BATCH_BYTES are held at a time. If a rollback concerns events that were already passed on, the
    ROLLBACK statement is passed on too. The transactions in `unfiltered` pass unchanged.
    """

    def __init__(self, stream: BinlogStream, unfiltered: Collection[str]) -> None:
        self.stream = stream
        self._unfiltered = unfiltered
        self._held = SpooledTemporaryFile(2 * BATCH_BYTES)  # noqa: SIM115 – `close` closes it
        self._savepoints: dict[str, int] = {}
        """The size that `_held` had at each savepoint of the current transaction."""
        self._released: Iterator[BinlogEvent] = iter(())
        self._is_filtering = True

    def read(self, timeout_s: float) -> BinlogEvent | None:
        """Return the next event; None if none came in time, or if many have been held back in this call."""
        limit = self._held.tell() + BATCH_BYTES
        while (event := next(self._released, None)) is None:
            if self._held.tell() > limit or (event := self.stream.read(timeout_s)) is None:
                return None
            if self._take(event):
                continue
            self._savepoints.clear()
            if not self._held.tell():
                return event
            self._released = self._release(event)
        return event

    def _take(self, event: BinlogEvent) -> bool:
        """Hold an event back, or apply it to the held ones. Return False if it has to be passed on after them."""
        if event.kind in binlog.GTIDS:
            self._is_filtering = str(binlog.gtid_of(event)) not in self._unfiltered
        if event.kind in BOUNDARIES or not self._is_filtering:
            return False
        if event.kind in STATEMENTS:
            text = binlog.statement_of(event)[1]
            if text.startswith("SAVEPOINT"):
                self._savepoints[savepoint_of(text)] = self._held.tell()
                return True
            if text.startswith("ROLLBACK TO") and (name := savepoint_of(text)) in self._savepoints:
                self._cut(self._savepoints[name])
                return True
            if text.startswith("ROLLBACK"):  # a savepoint from before the first change is not logged
                self._cut(0)
            if text == "COMMIT" or text.startswith(("ROLLBACK", "XA ")):
                return False
        size = self._held.tell()
        if not self._savepoints and (size > BATCH_BYTES if size else event.kind != binlog.TABLE_MAP):
            return False
        self._held.write(HELD_HEADER.pack(*event[:5], len(event.body)))
        self._held.write(event.body)
        return True

    def _cut(self, size: int) -> None:
        self._held.seek(size)
        self._held.truncate()

    def _release(self, last: BinlogEvent) -> Iterator[BinlogEvent]:
        self._held.seek(0)
        while header := self._held.read(HELD_HEADER.size):
            *fields, size = HELD_HEADER.unpack(header)
            yield BinlogEvent._make([*fields, self._held.read(size)])
        self._cut(0)
        yield last

    def close(self) -> None:
        self._held.close()
        self.stream.close()
