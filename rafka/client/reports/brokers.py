"""The brokers of a cluster, including those that are down, and the placement of replicas and leaders on them."""

from collections import Counter
from collections.abc import Sequence

from rafka.client.errors import Unsupported, check
from rafka.client.script import PROBE_MS, RequestStep, Steps, call
from rafka.core.api.api_versions_response import ApiVersionsResponse
from rafka.core.api.describe_cluster_request import DescribeClusterRequest
from rafka.core.api.describe_cluster_response import DescribeClusterBroker, DescribeClusterResponse
from rafka.core.api.metadata_response import (
    MetadataResponse,
)
from rafka.core.metadata.features import release_in, release_text, versions_request
from rafka.core.shape import value


@value
class BrokerStatus:
    """One broker of a cluster, whether or not it is running. Its address and its rack are None if unknown."""

    node_id: int
    address: tuple[str, int] | None
    rack: str | None
    is_up: bool
    replicas: int
    """The number of partitions that it has a replica of."""
    leaders: int
    """The number of partitions that it leads."""


def describe_brokers(metadata: MetadataResponse) -> Steps[list[BrokerStatus]]:
    """Return every broker that runs, is registered or holds replicas, by id. `metadata` must have all topics."""
    partitions = [partition for topic in metadata.topics for partition in topic.partitions]
    replicas = Counter(node for partition in partitions for node in partition.replica_nodes)
    leaders = Counter(partition.leader_id for partition in partitions)
    running = {broker.node_id: broker for broker in metadata.brokers}
    registered = (yield from _registered()) | running
    brokers = []
    for node in sorted(registered.keys() | replicas.keys()):
        broker = registered.get(node)
        address, rack = (None, None) if broker is None else ((broker.host, broker.port), broker.rack)
        brokers.append(BrokerStatus(node, address, rack, node in running, replicas[node], leaders[node]))
    return brokers


def broker_versions(nodes: Sequence[int]) -> Steps[dict[int, str]]:
    """Return the Rafka version of each broker that answers. Apache Kafka reports none."""
    request = versions_request()
    replies = (yield [RequestStep(request, node, timeout_ms=PROBE_MS) for node in nodes]) if nodes else []
    return {
        node: release_text(release)
        for node, reply in zip(nodes, replies, strict=True)
        if isinstance(reply, ApiVersionsResponse) and (release := release_in(reply)) is not None
    }


def _registered() -> Steps[dict[int, DescribeClusterBroker]]:
    try:
        response = yield from call(
            DescribeClusterRequest(include_fenced_brokers=True), DescribeClusterResponse
        )
    except Unsupported:  # before Apache Kafka 4.0
        return {}
    check(response.error_code, "the brokers", response.error_message)
    return {broker.broker_id: broker for broker in response.brokers}
