"""Applies the image's quotas to a node."""

from rafka.core.client_identity import ClientIdentity
from rafka.core.config.resolve import broker_number
from rafka.core.config.setting import INT32_MAX
from rafka.core.events import Requested
from rafka.core.node.context import NodeContext
from rafka.core.node.quota.manager import QuotaManager
from rafka.core.node.quota.mutes import MutedConnections
from rafka.core.node.quota.stage import QuotaStage
from rafka.core.node.routing.stages import StageOrder
from rafka.core.node.security.peer_requests import PeerRequests
from rafka.core.quota.limit import MutationAllowance
from rafka.core.types import ConnId, Now


class QuotaService:
    """Adds the quota stage, and keeps its limits current."""

    def __init__(self, node: NodeContext) -> None:
        stages, peers = node.router.stages, PeerRequests(node.settings, node.authorization)
        self._image = node.image
        self.stage = QuotaStage(
            stages, QuotaManager(node.image, node.settings), MutedConnections(node.out, node.route), peers
        )
        stages.add(StageOrder.QUOTA, self.stage)
        stages.plain_observers.append(self.stage.plain_appended)

    def on_metadata(self, _topics: list[str], now: Now) -> None:
        """Apply the quotas, if they or the broker's settings have changed."""
        image = self._image
        if image.changes.quotas or "" in image.changes.configured:
            rate = broker_number("max.connection.creation.rate", image.layers())
            self.stage.manager.refresh(rate if rate < INT32_MAX else None)
            self.stage.quotas_changed(now)

    def on_connected(self, conn: ConnId, client: ClientIdentity, now: Now) -> None:
        """Count a new connection against the connection rates."""
        self.stage.connected(conn, client, now)

    def on_decision(self, request: Requested, client: ClientIdentity, now: Now) -> MutationAllowance | None:
        """Return the partitions that a request may create or delete."""
        return self.stage.allowance(request, client, now)
