"""What the source and the sink `postgres` share: the connection settings, quoting, and classifying errors."""

import selectors
from pathlib import Path
from typing import Any, Literal

import attrs
import psycopg
from psycopg import pq

from rafka.connect.connectors.endpoints import SSLMODE_ADVICE
from rafka.connect.connectors.sql.libpq_tls import default_authorities, is_remote, is_unverified
from rafka.connect.errors import ConnectionBroken, FatalError, RetriableError, UnexplainedError
from rafka.connect.settings import check_host, check_range
from rafka.core.config.security.secret import Secret

SESSION = {
    "DateStyle": "ISO",
    "IntervalStyle": "iso_8601",
    "bytea_output": "hex",
    "extra_float_digits": "3",
    "statement_timeout": "0",
    "idle_in_transaction_session_timeout": "0",
    "idle_session_timeout": "0",
    "row_security": "off",
    "synchronous_commit": "local",
    "jit": "off",
}
"""The source's session settings. They give values one text form whatever the server's defaults, make a row security
policy an error instead of hiding rows, and let a snapshot's watermark commit without a standby.
"""
DEFAULT_ZONE = "SELECT reset_val FROM pg_settings WHERE name = 'TimeZone' AND source <> 'client'"
"""Finds the time zone in which sessions start. A zone in SESSION would hide it, and the variable PGTZ does."""
NO_TRANSACTION_LIMIT = (
    "SELECT set_config(name, '0', false) FROM pg_settings WHERE name = 'transaction_timeout'"
)
"""Disables `transaction_timeout`. It cannot be in SESSION, because servers before version 17 would refuse that."""
TEMPORARY_STATES = ("08", "25006", "25P03", "40", "53", "55006", "55P03", "57")
"""The SQLSTATE prefixes of temporary errors: a lost connection, a standby, an idle timeout, a deadlock, a lack of
resources, a slot in use, a lock, a shutdown.
"""
DOUBTFUL = ("08P01", "25P04", "53400", "58", "XX", "42P07", "42701", "42710", "23505")
"""The SQLSTATE prefixes of errors that may or may not be temporary: a protocol violation, two configured limits, a
disk error, an internal error, and a name that another worker may just have taken.
"""
REFUSED_LOGIN = (
    "authentication failed",
    "no password supplied",
    "does not exist",
    "pg_hba.conf",
    "permission denied",
    "must be superuser",
)
"""Parts of the messages of a refused login, which has no SQLSTATE. In other languages, such errors are retried."""


@attrs.frozen(kw_only=True, slots=False)
class PostgresAccess:
    """The settings for connecting to a PostgreSQL server."""

    host: str = "127.0.0.1"
    port: int = 5432
    database: str
    user: str
    password: Secret | None = None
    sslmode: Literal["disable", "prefer", "require", "verify-ca", "verify-full"] | None = None
    """By default verify-full; prefer for a server on this machine without sslrootcert."""
    sslrootcert: Path | None = None
    """The CA that must have issued the server's certificate. By default the system's CAs are trusted."""

    def __attrs_post_init__(self) -> None:
        for host in self.host.split(","):  # libpq also takes several, and the folder of a socket
            if not host.startswith(("/", "@")):
                check_host(host)
        check_range("port", self.port, 1, 65_535)

    @property
    def implies_tls(self) -> bool:
        """Whether the server is verified because it is on another machine, and the file does not say otherwise."""
        return self.sslmode is None and is_remote(self.host.split(","))

    def connect(self, pipeline: str, **more: Any) -> psycopg.Connection[Any]:
        """Return a connection in autocommit mode."""
        sslmode = self.sslmode or ("verify-full" if self.sslrootcert or self.implies_tls else "prefer")
        authorities = self.sslrootcert or (default_authorities() if sslmode == "verify-full" else None)
        return psycopg.connect(
            host=self.host,
            port=self.port,
            dbname=self.database,
            user=self.user,
            password=self.password.reveal() if self.password else None,
            sslmode=sslmode,
            sslrootcert=str(authorities) if authorities else None,
            application_name=f"rafka {pipeline}",
            client_encoding="UTF8",
            target_session_attrs="primary" if "," in self.host else None,
            connect_timeout=10,
            keepalives_idle=30,
            keepalives_interval=10,
            keepalives_count=3,
            autocommit=True,
            prepare_threshold=None,
            **more,
        )


def reading_options() -> str:
    """Return the `options` of a source's connections."""
    return " ".join(f"-c {name}={content}" for name, content in SESSION.items())


def sorted_error(error: psycopg.Error) -> RetriableError | FatalError:
    """Translate an error of psycopg into one that the worker acts on."""
    text = " ".join(str(error).split())
    state = error.sqlstate or ""
    if state.startswith(DOUBTFUL):
        return UnexplainedError(text)
    if state.startswith(TEMPORARY_STATES):
        return RetriableError(text)
    if not state and is_unverified(text):
        return UnexplainedError(f"{text}; {SSLMODE_ADVICE}")
    is_lost = not state and isinstance(error, psycopg.OperationalError | psycopg.InterfaceError)
    if is_lost and not any(phrase in text for phrase in REFUSED_LOGIN):
        return ConnectionBroken(text)
    return FatalError(f"the database refuses: {text}")


def receive(wire: pq.abc.PGconn, timeout_s: float) -> bool:
    """Wait for the server, and take in what it has sent. Return whether there was anything."""
    poller = getattr(selectors, "PollSelector", selectors.SelectSelector)()  # Windows has only the second
    has_unsent_data = wire.flush()
    poller.register(wire.socket, selectors.EVENT_READ | (selectors.EVENT_WRITE if has_unsent_data else 0))
    if not poller.select(timeout_s):
        return False
    wire.consume_input()
    return True


def literal(text: str) -> str:
    """Return a constant for a statement without parameters."""
    return "E'" + text.replace("\\", "\\\\").replace("'", "''") + "'"


def quoted(name: str) -> str:
    """Return an identifier for a statement without parameters."""
    return '"' + name.replace('"', '""') + '"'
