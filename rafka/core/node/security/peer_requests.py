"""Distinguishes the requests of the cluster's own nodes from those of clients, for example to exempt them from
quotas.

Without an authorizer a client can pose as a node, but then it can also change any quota.
"""

import re
from typing import TYPE_CHECKING, Final

from rafka.core.api.fetch_request import FetchRequest
from rafka.core.api_rules import RULES, Family
from rafka.core.client_identity import ClientIdentity
from rafka.core.config.settings import Settings
from rafka.core.coordinator.transaction.requests import is_from_broker
from rafka.core.events import Requested
from rafka.core.node import channels
from rafka.core.node.broker_client import LOCAL_CONN
from rafka.core.shape import mutable

if TYPE_CHECKING:
    from rafka.core.node.security.authorization.stage import AuthorizationStage

_LANES: Final = "|".join(
    channel.lane for channel in vars(channels).values() if isinstance(channel, channels.Channel)
)
_NODE_CLIENT_ID: Final = re.compile(rf"node-\d+-({_LANES})(-\d+)?")
"""Matches the client id of a Rafka node: its node id and its lane, the name of one of its connections to a peer."""


@mutable(repr=False)
class PeerRequests:
    """Recognises the other nodes of one node."""

    settings: Settings
    authorization: "AuthorizationStage | None"

    def has_own_listener(self, client: ClientIdentity) -> bool:
        """Whether a connection came through a listener for nodes, while clients have another."""
        membership = self.settings.membership
        return client.listener.is_controller or (
            membership.is_clustered
            and client.listener.name == membership.inter_broker
            and sum(listener.name not in membership.controller_names for listener in self.settings.listeners)
            > 1
        )

    def is_from_node(self, request: Requested, client: ClientIdentity) -> bool:
        """Whether a node sent a request on its own behalf."""
        return request.conn == LOCAL_CONN or (_claims_to_be_a_node(request) and self.may_be_node(client))

    def may_be_node(self, client: ClientIdentity) -> bool:
        """Whether a client has the listener and the right of a node."""
        membership = self.settings.membership
        return (
            membership.is_clustered
            and (client.listener.is_controller or client.listener.name == membership.inter_broker)
            and not client.tenant
            and (self.authorization is None or self.authorization.is_node(client))
        )


def _claims_to_be_a_node(request: Requested) -> bool:
    """Rafka's nodes are known by their client ids, and Apache Kafka's by their requests."""
    body = request.body
    if isinstance(body, FetchRequest):
        return max(body.replica_id, body.replica_state.replica_id) >= 0
    return (
        _NODE_CLIENT_ID.fullmatch(request.client_id or "") is not None
        or RULES[request.api_key].family in (Family.TRANSACTION_MARKERS, Family.SHARE_STATE)
        or is_from_broker(request)
    )
