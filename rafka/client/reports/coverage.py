"""Reports on what a user's view of the cluster leaves out, and on derived topics that lack their origins' protections.

Brokers leave hidden topics and groups out of a listing without an error. A conclusion such as "no copy remains" or
"all programs run" must therefore ask `hidden_parts` whether the listing was complete.
"""

from collections.abc import Iterator

from rafka.client.admin_requests import describe_log_dirs_request
from rafka.client.network.discovery import fetch_metadata
from rafka.client.network.topology import Topology
from rafka.client.reports.lineage.graph import NO_PERMISSION, TOPIC, LineageGraph, reachable, topic_node_id
from rafka.client.reports.probes.disks import describe_directories
from rafka.client.reports.probes.prober import BrokerProber
from rafka.client.script import Steps, call
from rafka.core.api.describe_cluster_request import DescribeClusterRequest
from rafka.core.api.describe_cluster_response import DescribeClusterResponse
from rafka.core.api.describe_log_dirs_response import DescribeLogDirsResponse
from rafka.core.api.find_coordinator_request import FindCoordinatorRequest
from rafka.core.api.find_coordinator_response import FindCoordinatorResponse
from rafka.core.api.list_groups_request import ListGroupsRequest
from rafka.core.api.list_groups_response import ListGroupsResponse
from rafka.core.errors import ErrorCode
from rafka.core.metadata.topics.names import BROKERS_TOPICS
from rafka.core.security.acl.model import AclOperation, is_allowed


def hidden_parts(topology: Topology, graph: LineageGraph) -> Steps[list[str]]:
    """Return the kinds of things, such as "topics", that the user's permissions may keep out of a lineage."""
    hidden = [subject for subject, reason in graph.unchecked.items() if reason == NO_PERMISSION]
    metadata = yield from fetch_metadata(None, topology)
    prober = BrokerProber(topology)
    # With Describe on the cluster, a user gets the names of all replicas and all groups.
    yield from describe_directories(
        prober, {topic.name or "" for topic in metadata.topics}.union(BROKERS_TOPICS)
    )
    if "disks" in prober.unchecked:
        return [*hidden, "topics", "groups"]
    if "some topics" in prober.unchecked:
        hidden.append("topics")
    listings = yield from prober.ask(dict.fromkeys(prober.brokers, ListGroupsRequest()), ListGroupsResponse)
    if group_ids := [group.group_id for listing in listings.values() for group in listing.groups]:
        response = yield from call(
            FindCoordinatorRequest(coordinator_keys=group_ids), FindCoordinatorResponse
        )
        if any(found.error_code == ErrorCode.GROUP_AUTHORIZATION_FAILED for found in response.coordinators):
            hidden.append("groups")
    return hidden


def hidden_topics(topology: Topology, prefix: str) -> Steps[list[str]]:
    """Return the topics with a prefix that the user may not describe. Only Describe on the cluster reveals them."""
    request = DescribeClusterRequest(include_cluster_authorized_operations=True)
    cluster = yield from call(request, DescribeClusterResponse)
    if not is_allowed(AclOperation.DESCRIBE, cluster.cluster_authorized_operations):
        return []
    prober = BrokerProber(topology)
    requests = dict.fromkeys(prober.brokers, describe_log_dirs_request())
    responses = yield from prober.ask(requests, DescribeLogDirsResponse)
    directories = [directory for response in responses.values() for directory in response.results]
    names = {
        topic.name for directory in directories for topic in directory.topics if topic.name.startswith(prefix)
    }
    topics = (yield from fetch_metadata(sorted(names))).topics if names else []
    return [topic.name or "" for topic in topics if topic.error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED]


def all_origins(topic: str, graph: LineageGraph) -> list[str]:
    """Return the topics whose data reaches a topic, by the stored origins or through the programs of the lineage."""

    def direct_origins(name: str) -> Iterator[str]:
        if name in graph.protections:
            yield from graph.protections[name].origins
        for edge in graph.incoming(topic_node_id(name)):
            writer = graph.nodes[edge.source]
            if writer.kind == TOPIC:
                yield writer.name
            elif name != f"connect-{writer.name}-offsets":  # a pipeline's positions hold no records
                yield from graph.input_topics(writer.id)

    return reachable([topic], direct_origins)[1:]


def unencrypted_copies(graph: LineageGraph) -> dict[str, str]:
    """Return each unencrypted topic that holds the data of an encrypted one, with the name of that origin."""
    encrypted = {name for name, protection in graph.protections.items() if protection.is_encrypted}
    if not encrypted:
        return {}
    copies = {}
    for name in sorted(graph.protections.keys() - encrypted):
        if origins := encrypted.intersection(all_origins(name, graph)):
            copies[name] = min(origins)
    return copies
