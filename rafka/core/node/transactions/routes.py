"""Routes the requests of transactions to the coordinator or to partitions. Each part is imported on first use.

The coordinator is in `core/coordinator/transaction`.
"""

from typing import TYPE_CHECKING, Any

from rafka.core.api.init_producer_id_request import InitProducerIdRequest
from rafka.core.client_identity import ClientIdentity
from rafka.core.config.settings import Settings
from rafka.core.coordinator.shard import Coordinator
from rafka.core.events import Requested
from rafka.core.metadata.topics.auto_creation import has_coordinator
from rafka.core.metadata.topics.names import TRANSACTION_STATE
from rafka.core.node.coordinators.table import Coordinators
from rafka.core.node.datapath.delayed_produce import Portion
from rafka.core.node.datapath.produce import ProduceHandler
from rafka.core.record.batch import Header
from rafka.core.replication.partition import Partition
from rafka.core.types import Now

if TYPE_CHECKING:
    from rafka.core.node.transactions.writes import TransactionalWrites


class TransactionRoutes:
    """Declares the transaction coordinator of a node, and has the handlers for its requests."""

    def __init__(self, coordinators: Coordinators, settings: Settings) -> None:
        self._coordinators = coordinators
        self._settings = settings
        self._writes: TransactionalWrites | None = None
        coordinators.declare(TRANSACTION_STATE, self._build)

    def handle(self, event: Requested, client: ClientIdentity, now: Now) -> None:
        """Pass a request to the shards of its transactional ids."""
        self._coordinators.handle(TRANSACTION_STATE, event, client, now)

    def broadcast(self, event: Requested, client: ClientIdentity, now: Now) -> None:
        """Pass a request to all local shards."""
        self._coordinators.broadcast(TRANSACTION_STATE, event, client, now)

    def take_init(self, event: Requested, client: ClientIdentity, now: Now) -> bool:
        """Take an InitProducerId with a transactional id, if transactions are on. The controller answers the others."""
        assert isinstance(event.body, InitProducerIdRequest)
        if not event.body.transactional_id or not has_coordinator(
            TRANSACTION_STATE, self._coordinators.image
        ):
            return False
        self.handle(event, client, now)
        return True

    def write_markers(
        self, produces: ProduceHandler, event: Requested, _client: ClientIdentity, now: Now
    ) -> None:
        """Serve WriteTxnMarkers."""
        self._leader_side(produces).markers.handle(event, now)

    def commit_offsets(
        self, produces: ProduceHandler, event: Requested, client: ClientIdentity, now: Now
    ) -> None:
        """Serve TxnOffsetCommit."""
        self._leader_side(produces).commit_offsets(event, client, now)

    def is_verified(self, transactional_id: str, partition: Partition, header: Header) -> bool:
        """Return whether a transactional batch needs no coordinator."""
        writes = self._writes
        return writes is not None and writes.verifier.is_verified(transactional_id, partition, header)

    def produce(self, produces: ProduceHandler, portion: Portion, now: Now) -> None:
        """Verify the transaction of a Produce, and give the request back to its handler."""
        self._leader_side(produces).produce(portion, now)

    def _leader_side(self, produces: ProduceHandler) -> "TransactionalWrites":
        if self._writes is None:
            from rafka.core.node.transactions.writes import TransactionalWrites

            self._writes = TransactionalWrites(produces, self._coordinators)
        return self._writes

    def _build(self) -> Coordinator[Any]:
        from rafka.core.coordinator.transaction.service import TransactionCoordinatorService

        coordinators = self._coordinators
        return TransactionCoordinatorService(
            self._settings, coordinators.image, coordinators.out.expiry_clock
        )
