"""The client scripts of the probe: who depends on which broker, and the care of the probe's own two topics."""

from collections import defaultdict
from collections.abc import Mapping
from typing import Final

from rafka.balance.reassignments import PREFERRED, targets
from rafka.client.admin import REQUEST_MS
from rafka.client.errors import Unanswered, check
from rafka.client.network.discovery import fetch_metadata
from rafka.client.network.network_client import NetworkClient
from rafka.client.reports.durability import min_in_sync
from rafka.client.script import Steps, call
from rafka.contents.actions import ContentsAction, ReplicaChange, TopicCreation
from rafka.contents.performer import perform_actions
from rafka.contents.state import WantedTopic
from rafka.core.api.create_partitions_request import (
    CreatePartitionsAssignment,
    CreatePartitionsRequest,
    CreatePartitionsTopic,
)
from rafka.core.api.create_partitions_response import CreatePartitionsResponse
from rafka.core.api.elect_leaders_request import ElectLeadersRequest, TopicPartitions
from rafka.core.api.elect_leaders_response import ElectLeadersResponse
from rafka.core.api.metadata_response import MetadataResponse, MetadataResponsePartition
from rafka.core.config.security.tenants import wrong_with_tenant
from rafka.core.config.topic import NEVER
from rafka.core.metadata.topics.names import MEASUREMENTS_TOPIC, PROBE_TOPIC
from rafka.core.shape import value
from rafka.core.tenant.names import prefix_of, tenant_name
from rafka.slo.measurements import CLUSTER, BrokerIds, Subjects

REPLICAS: Final = 3
PARTITIONS_PER_BROKER_MAX: Final = 3
_WHATEVER_THE_DEFAULTS: Final = {
    "cleanup.policy": "delete",
    "retention.bytes": "-1",
    "message.timestamp.before.max.ms": NEVER,  # measurements wait for the end of an outage
}
_SETTINGS: Final = {
    PROBE_TOPIC: {"retention.ms": "3600000", "segment.ms": "3600000"},
    MEASUREMENTS_TOPIC: {"retention.ms": str(400 * 86_400_000), "max.message.bytes": str(16 << 20)},
}


@value
class ClusterSurvey:
    """leaders: of each subject's partitions. stuck: a partition of a subject that takes no writes, and why."""

    metadata: MetadataResponse
    leaders: Mapping[str, set[int]]
    stuck: Mapping[str, str]

    def partitions(self, topic: str) -> list[MetadataResponsePartition]:
        return next((one.partitions for one in self.metadata.topics if one.name == topic), [])

    def subjects(self) -> Subjects:
        names = defaultdict[BrokerIds, list[str]](list)
        for name, leaders in sorted(self.leaders.items()):
            names[tuple(sorted(leaders))].append(name)
        return {brokers: tuple(some) for brokers, some in names.items()}

    def unchecked(self) -> set[int]:
        """Return the brokers that lead partitions, but none of the probe's."""
        return self.leaders[CLUSTER] - {one.leader_id for one in self.partitions(PROBE_TOPIC)}


def survey_cluster(cluster: NetworkClient) -> Steps[ClusterSurvey]:
    """Look at all partitions. One that has a single replica is its owner's risk, and not the cluster's."""
    metadata = yield from fetch_metadata(None, cluster.topology)
    if not metadata.brokers:
        raise Unanswered("the broker knows of no brokers")
    places = [(topic.name or "", one) for topic in metadata.topics for one in topic.partitions]
    thin = {name for name, one in places if len(one.isr_nodes) < len(one.replica_nodes)}
    least = (yield from min_in_sync(sorted(thin))) if thin else {}
    leaders: dict[str, set[int]] = {CLUSTER: set()}
    stuck: dict[str, str] = {}
    for name, one in places:
        tenant = tenant_name(prefix) if (prefix := prefix_of(name)) else ""
        tenants = [] if wrong_with_tenant(tenant) else [tenant]  # Apache Kafka reserves no prefix
        why = ""
        if one.leader_id < 0:
            why = f"{name}-{one.partition_index} has no leader"
        elif len(one.isr_nodes) < min(least.get(name, 1), len(one.replica_nodes)):
            why = f"{name}-{one.partition_index} has fewer replicas in sync than min.insync.replicas"
        for subject in (CLUSTER, *tenants):
            leaders.setdefault(subject, set()).update([one.leader_id] if one.leader_id >= 0 else [])
            if why and (subject != CLUSTER or len(one.replica_nodes) > 1):
                stuck.setdefault(subject, why)
    return ClusterSurvey(metadata, leaders, stuck)


def provide_topics(cluster: NetworkClient, survey: ClusterSurvey) -> Steps[None]:
    """Create the probe's topics, and add replicas as the cluster grows. Settings that were changed since stay."""
    brokers, actions = len(survey.metadata.brokers), []
    factor = min(REPLICAS, brokers)
    for name, settings in _SETTINGS.items():
        if not (partitions := survey.partitions(name)):
            count = brokers if name == PROBE_TOPIC else 1
            topic = WantedTopic(count, factor, _WHATEVER_THE_DEFAULTS | settings)
            actions.append(ContentsAction("create", "topic", name, "", TopicCreation(topic)))
        elif max(len(one.replica_nodes) for one in partitions) < factor:
            actions.append(ContentsAction("change", "topic", name, "", ReplicaChange(factor)))
    for failed in (yield from perform_actions(cluster, actions, cluster.entropy)):
        raise failed.error


def reach_broker(survey: ClusterSurvey, broker: int) -> Steps[None]:
    """Make a broker the leader of one of the probe's partitions, unless replicas are moving: it may be leaving."""
    partitions = survey.partitions(PROBE_TOPIC)
    if (yield from targets(survey.metadata))[1]:
        return
    if own := [one.partition_index for one in partitions if one.replica_nodes[0] == broker]:
        places = [TopicPartitions(topic=PROBE_TOPIC, partitions=own)]
        election = ElectLeadersRequest(
            election_type=PREFERRED, topic_partitions=places, timeout_ms=REQUEST_MS
        )
        check((yield from call(election, ElectLeadersResponse)).error_code, "an election")
        return
    others = sorted(one.node_id for one in survey.metadata.brokers if one.node_id != broker)
    if len(partitions) < PARTITIONS_PER_BROKER_MAX * (len(others) + 1):
        replicas = [broker, *sorted(others, key=lambda one: one < broker)][: len(partitions[0].replica_nodes)]
        assignments = [CreatePartitionsAssignment(broker_ids=replicas)]
        grown = CreatePartitionsTopic(name=PROBE_TOPIC, count=len(partitions) + 1, assignments=assignments)
        request = CreatePartitionsRequest(topics=[grown], timeout_ms=REQUEST_MS)
        (result,) = (yield from call(request, CreatePartitionsResponse)).results
        check(result.error_code, PROBE_TOPIC, result.error_message)
