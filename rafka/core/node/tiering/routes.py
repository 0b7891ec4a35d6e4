"""Routes UpdateExtents requests to the shard of `__remote_extents`, which keeps the lists of tiered objects.

The shard's code is imported only for its first request or partition, so a node without tiered topics does not load
it.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from rafka.core.client_identity import ClientIdentity
from rafka.core.config.remote.tiering import ORPHAN_INTERVAL
from rafka.core.coordinator.shard import Coordinator
from rafka.core.events import Requested
from rafka.core.metadata.topics.names import REMOTE_EXTENTS
from rafka.core.node.context import NodeContext
from rafka.core.types import Now

if TYPE_CHECKING:
    from rafka.core.store.bundles import BundleId
    from rafka.core.store.extents import ObjectId


class ExtentRoutes:
    """Declares the coordinator of `__remote_extents`, and handles UpdateExtents."""

    def __init__(self, node: NodeContext) -> None:
        self.coordinators = node.coordinators
        self._generation_ns = node.settings.number(ORPHAN_INTERVAL) * 1_000_000
        self.on_garbage: Callable[[ObjectId | BundleId], None] | None = None
        """Takes an object that is no longer needed. `TieringService` sets this."""
        self.take: Callable[[Requested, Now], bool] | None = None
        """Answers a request that is meant for a tiered partition's leader, and returns True.

        `TieringService` sets this.
        """
        node.coordinators.declare(REMOTE_EXTENTS, self._coordinator)

    def handle(self, event: Requested, client: ClientIdentity, now: Now) -> None:
        """Pass a request to the shard."""
        if self.take is None or not self.take(event, now):
            self.coordinators.handle(REMOTE_EXTENTS, event, client, now)

    def _coordinator(self) -> Coordinator[Any]:
        from rafka.core.coordinator.extents.shard import ExtentCoordinator

        return ExtentCoordinator(self.coordinators.image, self._collect, self._generation_ns)

    def _collect(self, garbage: "ObjectId | BundleId") -> None:
        if self.on_garbage is not None:
            self.on_garbage(garbage)
