"""A node's entry to the share coordinator, which is imported for its first request or partition."""

from typing import Any

from rafka.core.client_identity import ClientIdentity
from rafka.core.coordinator.shard import Coordinator
from rafka.core.events import Requested
from rafka.core.metadata.topics.names import SHARE_GROUP_STATE
from rafka.core.node.context import NodeContext
from rafka.core.types import Now


class ShareRoutes:
    """Declares the share coordinator, and has the handler of its requests."""

    def __init__(self, node: NodeContext) -> None:
        self.coordinators, self.settings = node.coordinators, node.settings
        node.coordinators.declare(SHARE_GROUP_STATE, self._coordinator)

    def handle(self, event: Requested, client: ClientIdentity, now: Now) -> None:
        """Pass a request to the share coordinator."""
        self.coordinators.handle(SHARE_GROUP_STATE, event, client, now)

    def _coordinator(self) -> Coordinator[Any]:
        from rafka.core.coordinator.share.service import ShareCoordinatorService

        return ShareCoordinatorService(self.settings, self.coordinators.image)
