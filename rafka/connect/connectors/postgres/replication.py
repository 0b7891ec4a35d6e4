"""The streaming replication protocol over libpq.

The server learns only the positions that `confirm` is given. (psycopg2 also confirms those of keep-alive messages by
itself, which may be ahead of what the cluster has.) Source: PostgreSQL's manual, "Streaming Replication Protocol".
"""

import time
from collections.abc import Callable
from struct import pack
from typing import Any

import psycopg
from psycopg import pq
from psycopg.errors import error_from_result

from rafka.connect.connectors.postgres.connection import quoted, receive
from rafka.connect.connectors.postgres.pgoutput import WalCommit, WalMessage, parse_message
from rafka.connect.connectors.sql.chunks import BATCH_BYTES, FULL_SHARE
from rafka.connect.errors import ConnectionBroken, RetriableError
from rafka.speedups import hot

REPORT_S = 5.0
"""The interval between status updates to the server."""
SILENCE_S = 120.0
BATCH_MESSAGES = 20_000


def lsn_of(text: str) -> int:
    """Read a position in the log, such as 16/B374D848."""
    high, low = text.split("/")
    return int(high, 16) << 32 | int(low, 16)


def lsn_text(lsn: int) -> str:
    """Write a position as PostgreSQL does."""
    return f"{lsn >> 32:X}/{lsn & 0xFFFF_FFFF:X}"


@hot
def _take_arrived(next_message: Any, messages: list[Any], size_bytes: int) -> tuple[int, int]:
    """Parse the messages that libpq has received, until a batch is full. `size_bytes` is the size of `messages`.

    Returns their new size, and libpq's last result: 0 if it has no more, and negative at the end of the stream.
    """
    enough_messages, enough_bytes = int(FULL_SHARE * BATCH_MESSAGES), int(FULL_SHARE * BATCH_BYTES)
    while True:
        size, data = next_message(1)
        if size <= 0:
            return size_bytes, size
        size_bytes += size
        data = data.tobytes()  # this frees libpq's copy of what may be a huge row
        message = parse_message(data)
        if message is not None:
            messages.append(message)
        if len(messages) >= BATCH_MESSAGES or size_bytes >= BATCH_BYTES:
            return size_bytes, size
        if type(message) is WalCommit and (len(messages) > enough_messages or size_bytes > enough_bytes):
            return size_bytes, size


class WalStream:
    """A connection that was opened with replication=database."""

    def __init__(self, connection: psycopg.Connection[Any]) -> None:
        self._connection = connection
        self._wire = connection.pgconn
        self._confirmed = 0
        self._asked_at = self._heard_at = 0.0
        self.is_started = False

    @property
    def pid(self) -> int:
        """The process id of the server's backend for this connection."""
        return self._wire.backend_pid

    def identify(self) -> tuple[str, int]:
        """Return the identifier that the server shares with its standbys and backups, and its timeline."""
        (row,) = self._connection.execute("IDENTIFY_SYSTEM").fetchall()
        return row[0], int(row[1])

    def ends_of_timelines(self, timeline: int) -> dict[int, int]:
        """Return the timelines that have led to this one, each with the position at which it was left."""
        if timeline == 1:
            return {}
        result = self._connection.execute(f"TIMELINE_HISTORY {timeline}").pgresult
        assert result is not None
        lines = map(str.split, (result.get_value(0, 1) or b"").decode(errors="replace").splitlines())
        return {int(words[0]): lsn_of(words[1]) for words in lines if words and words[0].isdigit()}

    def create_slot(self, slot: str, waiting: Callable[[], None], *, failover: bool) -> tuple[int, str]:
        """Create a slot. Return its position, and the name of a snapshot of that moment.

        The snapshot is valid until the next command on this connection. `waiting` is called once a second while the
        server waits for open transactions, and may raise RetriableError to cancel.
        """
        options = "(SNAPSHOT 'export', FAILOVER)" if failover else "EXPORT_SNAPSHOT"
        self._wire.send_query(f"CREATE_REPLICATION_SLOT {quoted(slot)} LOGICAL pgoutput {options}".encode())
        try:
            while self._wire.is_busy():
                if not receive(self._wire, 1):
                    waiting()
        except RetriableError:
            self._connection.cancel_safe()
            raise
        result, *_ = iter(self._wire.get_result, None)
        if result.status != pq.ExecStatus.TUPLES_OK:
            raise self._error(result)
        lsn, snapshot = ((result.get_value(0, column) or b"").decode() for column in (1, 2))
        return lsn_of(lsn), snapshot

    def release_snapshot(self) -> None:
        """End the transaction that has exported a snapshot, for which an index build would wait. Any command does."""
        self.identify()

    def allow_failover(self, slot: str) -> None:
        self._connection.execute(f"ALTER_REPLICATION_SLOT {quoted(slot)} (FAILOVER)")

    def start(self, slot: str, publication: str, lsn: int) -> None:
        """Ask for the transactions that commit at or after a position."""
        names = quoted(publication).replace("'", "''")
        options = f"proto_version '1', publication_names '{names}', messages 'true'"
        result = self._wire.exec_(
            f"START_REPLICATION SLOT {quoted(slot)} LOGICAL {lsn_text(lsn)} ({options})".encode()
        )
        if result.status != pq.ExecStatus.COPY_BOTH:
            raise self._error(result)
        self.is_started = True
        self._heard_at = time.monotonic()

    def _error(self, result: pq.abc.PGresult | None) -> Exception:
        if result is not None and result.error_field(pq.DiagnosticField.SQLSTATE):
            return error_from_result(result)
        return ConnectionBroken("the server has ended the replication")

    def read(self, timeout_s: float) -> list[WalMessage]:
        """Return the messages that have arrived, as many as a batch holds. It waits only for the first."""
        self.keep_alive()
        messages: list[WalMessage] = []
        size_bytes = 0
        deadline = time.monotonic() + timeout_s
        while True:
            size_bytes, result = _take_arrived(self._wire.get_copy_data, messages, size_bytes)
            if result < 0:
                raise self._error(self._wire.get_result())
            if result > 0:
                break
            if receive(self._wire, 0 if messages else max(0, deadline - time.monotonic())):
                self._heard_at = time.monotonic()
            elif not messages and time.monotonic() > self._heard_at + SILENCE_S:
                raise RetriableError(f"the server has been silent for {SILENCE_S:g} s")
            else:
                break
        return messages

    def keep_alive(self) -> None:
        """Send a status update that asks for an answer, if one is due. An idle server sends nothing unasked."""
        if time.monotonic() > self._asked_at + REPORT_S:
            self.report(wants_reply=True)
            self._asked_at = time.monotonic()

    def confirm(self, lsn: int) -> None:
        """Let the server forget the log before a position."""
        self._confirmed = lsn
        if self.is_started:
            self.report()

    def report(self, *, wants_reply: bool = False) -> None:
        """Send a status update."""
        # The message "r" has the written, flushed and applied positions, and then the client's time, left at 0.
        self._wire.put_copy_data(pack("!cQQQq?", b"r", *[self._confirmed] * 3, 0, wants_reply))
        self._wire.flush()

    def close(self) -> None:
        self._connection.close()
