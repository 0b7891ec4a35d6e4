"""Connections to PostgreSQL, and the meaning of their errors."""

from pathlib import Path
from typing import Any, Literal

import attrs
import psycopg

from rafka.connect.settings import check_host, check_range
from rafka.core.config.security.secret import Secret

SESSION = {
    "DateStyle": "ISO",
    "TimeZone": "UTC",
    "IntervalStyle": "iso_8601",
    "bytea_output": "hex",
    "extra_float_digits": "3",
    "statement_timeout": "0",
    "idle_in_transaction_session_timeout": "0",
    "row_security": "off",
}
"""Values have one form whatever the server's settings, and a policy that would hide rows is an error."""
PASSING = ("08", "25006", "40", "53", "55006", "55P03", "57", "58", "42P07", "42701", "42710", "23505")
"""By SQLSTATE: a lost connection, a standby, a deadlock, no resources, a slot in use, a lock, a shutdown, a disk's
error, and a table or a column that another worker has just created."""
REFUSED_LOGIN = (
    "authentication failed",
    "no password supplied",
    "does not exist",
    "pg_hba.conf",
    "permission denied",
    "must be superuser",
)
"""A failed connection has no SQLSTATE. In another language than English, these are waited for like any other."""


@attrs.frozen(kw_only=True, slots=False)
class PostgresAccess:
    host: str = "127.0.0.1"
    port: int = 5432
    database: str
    user: str
    password: Secret | None = None
    sslmode: Literal["disable", "prefer", "require", "verify-ca", "verify-full"] = "prefer"
    sslrootcert: Path | None = None
    """The certificate of the authority that the server's must come from."""

    def __attrs_post_init__(self) -> None:
        for host in self.host.split(","):  # libpq also takes several, and the folder of a socket
            if not host.startswith(("/", "@")):
                check_host(host)
        check_range("port", self.port, 1, 65_535)

    def connect(self, pipeline: str, **more: Any) -> psycopg.Connection[Any]:
        """Return a connection in autocommit mode."""
        return psycopg.connect(
            host=self.host,
            port=self.port,
            dbname=self.database,
            user=self.user,
            password=self.password.reveal() if self.password else None,
            sslmode=self.sslmode,
            sslrootcert=str(self.sslrootcert) if self.sslrootcert else None,
            application_name=f"rafka {pipeline}",
            client_encoding="UTF8",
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


def is_passing(error: Exception) -> bool:
    """Whether waiting may cure an error of psycopg."""
    if not isinstance(error, psycopg.Error):
        return isinstance(error, ConnectionError | TimeoutError)
    if error.sqlstate:
        return error.sqlstate.startswith(PASSING)
    is_lost = isinstance(error, psycopg.OperationalError | psycopg.InterfaceError)
    return is_lost and not any(words in str(error) for words in REFUSED_LOGIN)


def quoted(name: str) -> str:
    """Return an identifier for a statement without parameters."""
    return '"' + name.replace('"', '""') + '"'
