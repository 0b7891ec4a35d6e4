"""Routes requests to the transaction coordinator, which is imported for the first of them.

The logic of transactions is in `core/coordinator/transaction`.
"""

from typing import Any

from rafka.core.api.init_producer_id_request import InitProducerIdRequest
from rafka.core.client_identity import ClientIdentity
from rafka.core.config.settings import Settings
from rafka.core.coordinator.shard import Coordinator
from rafka.core.events import Requested
from rafka.core.metadata.topics.auto_creation import has_coordinator
from rafka.core.metadata.topics.names import TRANSACTION_STATE
from rafka.core.node.coordinators.table import Coordinators
from rafka.core.types import Now


class TransactionRoutes:
    """Declares the transaction coordinator of a node, and has the handlers for its requests."""

    def __init__(self, coordinators: Coordinators, settings: Settings) -> None:
        self._coordinators = coordinators
        self._settings = settings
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

    def _build(self) -> Coordinator[Any]:
        from rafka.core.coordinator.transaction.service import TransactionCoordinatorService

        return TransactionCoordinatorService(self._settings, self._coordinators.image)
