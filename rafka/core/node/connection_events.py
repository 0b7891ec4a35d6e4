"""Tells the parts of a node that a client has connected or disconnected."""

from typing import TYPE_CHECKING

from rafka.core.client_identity import ClientIdentity
from rafka.core.node.partition_events import PartitionEvents
from rafka.core.node.quorum.raft_manager import RaftManager
from rafka.core.node.requests.fetch import FetchHandler
from rafka.core.node.requests.produce import ProduceHandler
from rafka.core.node.routing.router import Router
from rafka.core.node.security.manager import SecurityManager
from rafka.core.shape import mutable
from rafka.core.types import ConnId, Now

if TYPE_CHECKING:
    from rafka.core.node.cluster.membership import ClusterMembership


@mutable(repr=False)
class ConnectionEvents:
    """The parts of a node that hold state for a connection. member: None on a single node."""

    router: Router
    security: SecurityManager
    produces: ProduceHandler
    fetches: FetchHandler
    events: PartitionEvents
    quorum: RaftManager
    member: "ClusterMembership | None"

    def connected(self, conn: ConnId, client: ClientIdentity, now: Now) -> None:
        """Register a connection."""
        self.router.connected(conn, client)
        self.security.connected(conn, now)

    def disconnected(self, conn: ConnId, now: Now) -> None:
        """Drop a connection's waiting requests and sessions."""
        self.router.disconnected(conn)
        if self.router.bulk is not None:
            self.router.bulk.disconnected(conn, now)
        self.security.disconnected(conn)
        self.produces.backlog.disconnected(conn)
        self.fetches.disconnected(conn)
        if self.events.shares is not None:
            self.events.shares.disconnected(conn, now)
        self.quorum.disconnected(conn)
        if self.member is not None:
            self.member.disconnected(conn)
