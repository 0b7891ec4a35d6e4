"""DescribeCluster. A controller listener lists controllers; a broker listener lists brokers (KIP-919).

Source: `KafkaApis` and `AuthHelper.computeDescribeClusterResponse` of Kafka 4.4.
"""

from rafka.core.api.describe_cluster_request import DescribeClusterRequest
from rafka.core.api.describe_cluster_response import DescribeClusterBroker, DescribeClusterResponse
from rafka.core.errors import ErrorCode
from rafka.core.metadata.authorized_operations import ON_CLUSTER
from rafka.core.metadata.decision import INT32_MIN, ControllerContext, ControllerResult, Refusal
from rafka.core.metadata.nodes.addresses import AdvertisedNode, addresses, controller_id

_BROKERS, _CONTROLLERS = 1, 2
"""Endpoint types."""
_NAMES = {_BROKERS: "BROKER", _CONTROLLERS: "CONTROLLER"}


def describe_cluster(request: DescribeClusterRequest, context: ControllerContext) -> ControllerResult:
    """Answer a DescribeCluster."""
    wanted = _CONTROLLERS if context.on_controller_listener else _BROKERS
    if request.endpoint_type != wanted:
        refusal = _wrong_endpoint(request.endpoint_type, wanted)
        return ControllerResult(
            DescribeClusterResponse(error_code=refusal.code, error_message=refusal.message), []
        )
    nodes = (
        _controllers(context)
        if wanted == _CONTROLLERS
        else addresses(context, fenced=request.include_fenced_brokers)
    )
    brokers = [
        DescribeClusterBroker(
            broker_id=node.node_id, host=node.host, port=node.port, rack=node.rack, is_fenced=node.fenced
        )
        for node in nodes
    ]
    return ControllerResult(
        DescribeClusterResponse(
            endpoint_type=wanted,
            cluster_id=context.cluster_id,
            controller_id=context.leader_id if wanted == _CONTROLLERS else controller_id(context),
            brokers=brokers,
            cluster_authorized_operations=(
                ON_CLUSTER if request.include_cluster_authorized_operations else INT32_MIN
            ),
        ),
        [],
    )


def _controllers(context: ControllerContext) -> list[AdvertisedNode]:
    """List the controllers, or none while the active one is unknown or not registered.

    Java's admin client asks again after an empty list. After one without the active controller it waits until
    `metadata.max.age.ms`, and its calls time out.
    """
    controllers = sorted(context.image.controllers.values(), key=lambda controller: controller.node_id)
    nodes: list[AdvertisedNode] = []
    for controller in controllers:
        endpoint = next(
            (candidate for candidate in controller.endpoints if context.listener in ("", candidate.name)),
            None,
        )
        if endpoint is not None:
            nodes.append(AdvertisedNode(controller.node_id, endpoint.host, endpoint.port, None, fenced=False))
    return nodes if any(node.node_id == context.leader_id for node in nodes) else []


def _wrong_endpoint(endpoint_type: int, wanted: int) -> Refusal:
    if endpoint_type in _NAMES:
        return Refusal(
            ErrorCode.MISMATCHED_ENDPOINT_TYPE,
            f"The request was sent to an endpoint of type {_NAMES[wanted]}, but we wanted an endpoint of type "
            f"{_NAMES[endpoint_type]}",
        )
    return Refusal(ErrorCode.UNSUPPORTED_ENDPOINT_TYPE, f"Unsupported endpoint type {endpoint_type}")
