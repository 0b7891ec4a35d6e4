"""A node's entry to share fetches and to the share coordinator. Each is imported for its first request."""

from typing import TYPE_CHECKING, Any

from rafka.core.client_identity import ClientIdentity
from rafka.core.config.settings import Settings
from rafka.core.coordinator.shard import Coordinator
from rafka.core.events import Requested
from rafka.core.metadata.topics.names import SHARE_GROUP_STATE
from rafka.core.node.coordinators.table import Coordinators
from rafka.core.node.partition_events import PartitionEvents
from rafka.core.node.purgatory import Purgatory
from rafka.core.shape import mutable
from rafka.core.types import Now

if TYPE_CHECKING:
    from rafka.core.node.security.authorization.records import RecordAccess


@mutable(repr=False)
class ShareRoutes:
    """The request handlers of both families."""

    coordinators: Coordinators
    settings: Settings
    purgatory: Purgatory
    events: PartitionEvents
    access: "RecordAccess | None"

    def __attrs_post_init__(self) -> None:
        self.coordinators.declare(SHARE_GROUP_STATE, self._coordinator)

    def handle_state(self, event: Requested, client: ClientIdentity, now: Now) -> None:
        """Pass a request to the share coordinator."""
        self.coordinators.handle(SHARE_GROUP_STATE, event, client, now)

    def handle_fetch(self, event: Requested, client: ClientIdentity, now: Now) -> None:
        """Serve a ShareFetch or a ShareAcknowledge."""
        if self.events.shares is None:
            from rafka.core.node.share.context import ShareContext
            from rafka.core.node.share.handler import ShareFetchHandler

            node = self.coordinators
            context = ShareContext(node.out, node.image, node.brokers, node.codecs, node.partitions.history)
            self.events.shares = ShareFetchHandler(
                context, node.partitions, self.purgatory, self.settings.fetch_max_bytes, self.access
            )
        self.events.shares.handle(event, now, is_native=client.listener.is_native)

    def _coordinator(self) -> Coordinator[Any]:
        from rafka.core.coordinator.share.service import ShareCoordinatorService

        return ShareCoordinatorService(self.settings, self.coordinators.image)
