"""Grants other nodes' requests to move their connection from TCP to UCX, a transport for fast networks.

`net/peers.py` sends the request, and `io/ucx` moves the connection. The request is a tagged field of ApiVersions,
so a node without this service ignores it and answers as usual. This service does the same when it refuses.

UCX trusts its peer with this process's memory. It is therefore not enough that a client calls itself a node: it
must have connected to a listener that clients do not use, or be authorized as a node.
"""

from rafka.core.api.api_versions_request import ApiVersionsRequest
from rafka.core.api.api_versions_response import ApiVersionsResponse
from rafka.core.client_identity import ANONYMOUS, ClientIdentity, ClientListener
from rafka.core.config.quorum import BROKER, UCX, UCX_POLL
from rafka.core.config.security.listeners import TLS_PROTOCOLS
from rafka.core.effects import Note, Reply, Upgrade
from rafka.core.events import Requested
from rafka.core.node.context import NodeContext
from rafka.core.node.security.peer_requests import PeerRequests
from rafka.core.types import Now


class TransportRequests:
    """The service of a node with inter.node.transport=ucx."""

    def __init__(self, node: NodeContext) -> None:
        self.node = node
        self.peers = PeerRequests(node.settings, node.authorization)

    def on_begin(self, _now: Now) -> None:
        """Warn if replication cannot use UCX."""
        membership = self.node.settings.membership
        listener = ClientListener("", 0, membership.inter_broker)
        obstacle = self._obstacle(ClientIdentity(listener, "")) if BROKER in membership.roles else None
        if obstacle is not None and membership.is_clustered:
            note = Note("warning", "replication stays on TCP", {"listener": listener.name, "why": obstacle})
            self.node.out.effects.append(note)

    def take(self, request: Requested, client: ClientIdentity, _now: Now) -> bool:
        """Answer an ApiVersions that asks for UCX and may have it."""
        assert isinstance(request.body, ApiVersionsRequest)
        settings = self.node.settings
        if request.body.transport != UCX or not self.peers.is_from_node(request, client):
            return False
        is_before_login = settings.has_sasl(client.listener.name) and client.principal == ANONYMOUS
        if is_before_login or self._obstacle(client) is not None:
            return False
        self.node.out.effects += (
            Reply(request.conn, request.correlation, ApiVersionsResponse(transport=UCX)),
            Upgrade(request.conn, settings.number(UCX_POLL)),
        )
        return True

    def _obstacle(self, client: ClientIdentity) -> str | None:
        """Return why nobody gets UCX on a client's listener, or None."""
        if self.node.settings.security_protocol(client.listener.name) in TLS_PROTOCOLS:
            return "UCX does not encrypt"
        if self.node.authorization is None and not self.peers.has_own_listener(client):
            return "clients could pose as nodes: give nodes a listener of their own, or set an authorizer"
        return None
