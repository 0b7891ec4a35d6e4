"""What a command needs to run a client of the library: its settings, and the command line's rules for retries."""

from collections.abc import Callable
from typing import Any

from rafka.cli.network import credentials, retry
from rafka.cli.network.errors import Unavailable
from rafka.cli.network.pool import ConnectionPool
from rafka.client.errors import ClientError
from rafka.core.config.setting import INT32_MAX
from rafka.core.errors import RafkaError


def client_options(cluster: ConnectionPool) -> dict[str, Any]:
    """Return the `ClientSettings` for a command that has already reached the cluster. Raises RafkaError."""
    return {
        "bootstrap_servers": cluster.any.address,
        "client_id": credentials.client_id(),
        "security": credentials.current(),
        "request_timeout_ms": retry.answer_ms(),
        "connect_timeout_ms": int(retry.at_most(retry.START_S) * 1000),
        "operation_timeout_ms": INT32_MAX,  # `CommandRetries` ends an operation
    }


class CommandRetries:
    """The retry policy of a library client in a command (`NetworkClient.may_retry`).

    Only a transient error is retried, for as long as --retry-for allows, and a long wait prints its reason.
    `explain` translates the library's errors, and returns Unavailable for the transient ones.
    """

    def __init__(self, explain: Callable[[ClientError], RafkaError]) -> None:
        self._explain = explain
        self._timer = retry.RetryTimer(retry.OUTAGE_S)

    def restart(self, limit_s: float | None = None) -> None:
        """Begin the time limit of a new operation. The default is that of --retry-for."""
        self._timer = retry.RetryTimer(retry.OUTAGE_S if limit_s is None else limit_s)

    def may_retry(self, error: ClientError) -> bool:
        """Return whether to try again. The client's thread calls this, and does the waiting."""
        explained = self._explain(error)
        return isinstance(explained, Unavailable) and self._timer.allows_retry(str(explained))
