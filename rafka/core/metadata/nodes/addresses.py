"""The node addresses that responses advertise.

A cluster of one broker advertises the address by which the requesting client can reach it. In a larger cluster,
brokers appear with their registered endpoints for the client's listener, or are omitted if they have none. All
brokers must advertise the same address for a given broker, because a client disconnects when the address changes.
"""

from rafka.core.metadata.decision import ControllerContext
from rafka.core.metadata.image import BrokerImage, Endpoint
from rafka.core.shape import value


@value
class AdvertisedNode:
    """A broker or controller as advertised to a client."""

    node_id: int
    host: str
    port: int
    rack: str | None
    fenced: bool


def addresses(context: ControllerContext, *, fenced: bool = False) -> list[AdvertisedNode]:
    """Return the brokers that clients may dial, or with `fenced` all of them, by node id."""
    brokers = sorted(context.image.brokers.values(), key=lambda broker: broker.node_id)
    nodes = [_address(broker, context) for broker in brokers if fenced or not broker.fenced]
    return [address for address in nodes if address is not None]


def address_of(node_id: int, context: ControllerContext) -> AdvertisedNode | None:
    """Return one broker's address; None while it is fenced or unknown."""
    broker = context.image.brokers.get(node_id)
    return None if broker is None or broker.fenced else _address(broker, context)


def endpoint_of(broker: BrokerImage, context: ControllerContext) -> Endpoint | None:
    """Return a broker's endpoint for the client's listener, or None."""
    for endpoint in broker.endpoints:
        if context.listener in ("", endpoint.name):
            return endpoint
    return None


def _address(broker: BrokerImage, context: ControllerContext) -> AdvertisedNode | None:
    endpoint = endpoint_of(broker, context)
    if broker.node_id == context.node_id:
        host = context.host
        if endpoint is not None and endpoint.name == context.listener and len(context.image.brokers) > 1:
            host = endpoint.host
        return AdvertisedNode(broker.node_id, host, context.port, broker.rack, broker.fenced)
    if endpoint is None:
        return None
    return AdvertisedNode(broker.node_id, endpoint.host, endpoint.port, broker.rack, broker.fenced)


def controller_id(context: ControllerContext) -> int:
    """Return the broker to which clients should send admin requests, or -1.

    That is the active controller if it is a broker; otherwise this broker, which forwards them.
    """
    leader = context.node_id if context.is_active else context.leader_id
    for node_id in (leader, context.node_id):
        if address_of(node_id, context) is not None:
            return node_id
    return -1
