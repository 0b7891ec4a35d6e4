"""The one transaction of `rafka produce --transactional-id`."""

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from functools import partial

from rafka.cli.network.coordinator import CoordinatorConnection
from rafka.cli.network.offsets import PartitionKey
from rafka.cli.network.pool import ConnectionPool
from rafka.cli.terminal.signals import exit_on_sigterm
from rafka.client.errors import BrokerError
from rafka.client.group.requests import TRANSACTION_KEY
from rafka.client.producer.transaction_requests import REASONS, TransactionRequests
from rafka.client.script import Steps
from rafka.core.errors import RafkaError

ABORT_S = 3.0
"""How long an abort waits for an unavailable coordinator, which otherwise aborts at the transaction's timeout."""


class ConsoleTransaction:
    """A transaction on a command's connections. All methods raise RafkaError."""

    def __init__(self, cluster: ConnectionPool, transactional_id: str, timeout_ms: int) -> None:
        self.requests = TransactionRequests(transactional_id, timeout_ms)
        self._coordinator = CoordinatorConnection(cluster, transactional_id, TRANSACTION_KEY)
        self._places: set[PartitionKey] = set()
        self._is_in_doubt = False
        """Whether a commit was sent whose outcome is unknown. The transaction must then not be reported as aborted."""

    @contextmanager
    def running(self, notify: Callable[[str], None]) -> Iterator["ConsoleTransaction"]:
        """Fence earlier producers, and commit when the block ends. If it fails, abort and tell the user."""
        self._coordinator.perform(self.requests.initialize)
        try:
            with exit_on_sigterm():
                yield self
                if self._places:
                    self._coordinator.perform(self._commit)
        except BaseException as error:
            if not self._is_in_doubt:
                self._abort()
                notify("the transaction is aborted: no record was committed")
            elif isinstance(error, RafkaError):
                raise RafkaError(f"the transaction may or may not be committed: {error}") from error
            else:
                notify("the transaction may or may not be committed")
            raise

    def add(self, places: Iterable[PartitionKey]) -> None:
        """Add partitions to the transaction before batches are sent to them. Only protocol version 1 needs a
        request.
        """
        new = [partition for partition in places if partition not in self._places]
        self._places.update(new)
        if new and self.requests.version == 1:
            self._coordinator.perform(partial(self.requests.add_partitions, new))

    def _commit(self, node: int) -> Steps[None]:
        was_in_doubt = self._is_in_doubt
        self._is_in_doubt = True
        try:
            yield from self.requests.end(node, commits=True)
        except BrokerError as error:
            self._is_in_doubt = was_in_doubt or error.code not in REASONS
            raise

    def _abort(self) -> None:
        if self._places:
            self._coordinator.cluster.close_all()  # an interrupted request may still be answered
            self._coordinator.limit_s = ABORT_S
            with suppress(RafkaError):
                self._coordinator.perform(partial(self.requests.end, commits=False))
