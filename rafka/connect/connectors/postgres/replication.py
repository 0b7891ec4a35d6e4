"""The streaming replication protocol over libpq.

The server learns only the positions that `confirm` is given. (psycopg2 also confirms those of keep-alive messages by
itself, which may be ahead of what the cluster has.) Source: PostgreSQL's manual, "Streaming Replication Protocol".
"""

import select
import time
from struct import pack, unpack_from
from typing import Any, NamedTuple

import psycopg
from psycopg import pq
from psycopg.errors import error_from_result

from rafka.connect.connectors.postgres.connection import quoted
from rafka.connect.errors import RetriableError

REPORT_S = 5.0
SILENCE_S = 120.0


class WalKeepalive(NamedTuple):
    """sent_lsn: every transaction that committed before it has been sent."""

    sent_lsn: int
    wants_reply: bool


def lsn_of(text: str) -> int:
    """Read a position in the log, such as 16/B374D848."""
    high, low = text.split("/")
    return int(high, 16) << 32 | int(low, 16)


def lsn_text(lsn: int) -> str:
    """Write a position as PostgreSQL does."""
    return f"{lsn >> 32:X}/{lsn & 0xFFFF_FFFF:X}"


class WalStream:
    """A connection that was opened with replication=database."""

    def __init__(self, connection: psycopg.Connection[Any]) -> None:
        self._connection, self._wire = connection, connection.pgconn
        self._confirmed = 0
        self._reported_at = self._heard_at = 0.0
        self.is_started = False

    def create_slot(self, slot: str) -> tuple[int, str]:
        """Return a new slot's position, and a snapshot of that moment, which is valid until the next command."""
        command = f"CREATE_REPLICATION_SLOT {quoted(slot)} LOGICAL pgoutput EXPORT_SNAPSHOT"
        (row,) = self._connection.execute(command).fetchall()
        return lsn_of(row[1]), row[2]

    def start(self, slot: str, publication: str, lsn: int) -> None:
        """Ask for the transactions that commit at or after a position."""
        names = quoted(publication).replace("'", "''")
        options = f"proto_version '1', publication_names '{names}', messages 'true'"
        result = self._wire.exec_(
            f"START_REPLICATION SLOT {quoted(slot)} LOGICAL {lsn_text(lsn)} ({options})".encode()
        )
        if result.status != pq.ExecStatus.COPY_BOTH:
            raise self._error(result)
        self.is_started, self._heard_at = True, time.monotonic()

    def _error(self, result: pq.abc.PGresult | None) -> Exception:
        if result is not None and result.error_field(pq.DiagnosticField.SQLSTATE):
            return error_from_result(result)
        return RetriableError("the server has ended the replication")

    def read(self, timeout_s: float) -> bytes | WalKeepalive | None:
        """Return the next message of the plug-in or of the server; None if there is none in time."""
        if time.monotonic() > self._reported_at + REPORT_S:
            self.report(wants_reply=True)
        size, data = self._wire.get_copy_data(1)
        if size == 0:
            poller = select.poll()
            poller.register(self._wire.socket, select.POLLIN)
            if poller.poll(timeout_s * 1000):
                self._wire.consume_input()
                self._heard_at = time.monotonic()
            size, data = self._wire.get_copy_data(1)
        if size < 0:
            raise self._error(self._wire.get_result())
        if size == 0:
            if time.monotonic() > self._heard_at + SILENCE_S:
                raise RetriableError(f"the server has been silent for {SILENCE_S:g} s")
            return None
        return WalKeepalive(*unpack_from("!Q8x?", data, 1)) if data[0] == ord("k") else bytes(data[25:])

    def confirm(self, lsn: int) -> None:
        """Let the server forget the log before a position."""
        self._confirmed = lsn
        if self.is_started:
            self.report()

    def report(self, *, wants_reply: bool = False) -> None:
        """Send a status update."""
        self._wire.put_copy_data(pack("!cQQQq?", b"r", *[self._confirmed] * 3, 0, wants_reply))
        self._wire.flush()
        self._reported_at = time.monotonic()

    def close(self) -> None:
        self._connection.close()
