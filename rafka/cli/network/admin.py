"""Opens the `Admin` client of Rafka's client library for a command, with its credentials and --retry-for."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress

from rafka.cli.network import credentials, retry
from rafka.cli.network.errors import CONTROLLER_HINT, Unavailable
from rafka.cli.network.pool import ConnectionPool
from rafka.client.blocking import Admin
from rafka.client.errors import TimedOut
from rafka.core.errors import RafkaError


@contextmanager
def admin_of(bootstrap: str) -> Iterator[Admin]:
    """Open an admin client for the duration of the block. Raises RafkaError."""
    # Connect once directly, to fail at once at a port that is no broker's. The library would keep retrying there.
    with suppress(Unavailable), ConnectionPool(bootstrap, []):
        pass
    limit_ms = int(max(retry.OUTAGE_S, retry.ANSWER_MIN_S) * 1000)
    try:
        with Admin(
            bootstrap,
            operation_timeout_ms=limit_ms,
            client_id=credentials.client_id(),
            security=credentials.current(),
        ) as admin:
            yield admin
    except TimedOut as error:
        raise RafkaError(f"{error}; {CONTROLLER_HINT}") from error
