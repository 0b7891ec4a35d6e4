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
    """address, rack: None if unknown; replicas, leaders: the numbers of partitions that the broker holds and leads."""

    node_id: int
    address: tuple[str, int] | None
    rack: str | None
    is_up: bool
    replicas: int
    leaders: int


def describe_brokers(metadata: MetadataResponse) -> Steps[list[BrokerStatus]]:
    """Return every broker that runs, is registered or holds replicas, by id. metadata: of all topics."""
    partitions = [one for topic in metadata.topics for one in topic.partitions]
    replicas = Counter(node for one in partitions for node in one.replica_nodes)
    leaders = Counter(one.leader_id for one in partitions)
    running = {one.node_id: one for one in metadata.brokers}
    known = (yield from _registered()) | running
    brokers = []
    for node in sorted(known.keys() | replicas.keys()):
        one = known.get(node)
        address, rack = (None, None) if one is None else ((one.host, one.port), one.rack)
        brokers.append(BrokerStatus(node, address, rack, node in running, replicas[node], leaders[node]))
    return brokers


def broker_versions(nodes: Sequence[int]) -> Steps[dict[int, str]]:
    """Return the Rafka version of each broker that answers. Apache Kafka and Rafka 0.1.0 report none."""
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
    return {one.broker_id: one for one in response.brokers}
