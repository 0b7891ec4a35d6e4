"""The state of a cluster that the node planner needs, and the client script that observes it.

Any broker's metadata may be stale, but a restarted broker knows of its own restart. So every broker is asked, and a
broker counts as up, or a replica as in sync, only if all brokers agree.
"""

from collections.abc import Collection, Mapping, Sequence

import attrs

from rafka.client.configs import config_values, skip_refused
from rafka.client.errors import ClientError, is_retriable
from rafka.client.network.discovery import fetch_metadata
from rafka.client.network.topology import Topology, metadata_request
from rafka.client.offsets import TopicPartition
from rafka.client.reports.brokers import describe_brokers
from rafka.client.reports.durability import RackRules, min_in_sync, rack_rules
from rafka.client.reports.probes.leaders import UnservedPartition, log_ends, partitions_of
from rafka.client.reports.probes.prober import BrokerProber
from rafka.client.reports.quorum import QuorumStatus, describe_quorum
from rafka.client.reports.replication import reassignments
from rafka.client.script import PROBE_MS, Steps
from rafka.core.api.api_versions_response import ApiVersionsResponse
from rafka.core.api.metadata_response import MetadataResponse
from rafka.core.config.remote.tiering import DISKLESS, is_diskless
from rafka.core.config.resource_types import TOPIC
from rafka.core.grouping import grouped
from rafka.core.metadata.features import SUPPORTED, supported_in, versions_request


@attrs.frozen
class PartitionFacts:
    """The replicas and the ISR of one partition, merged from the metadata of all brokers."""

    place: TopicPartition
    replicas: tuple[int, ...]
    """All replicas, including those that a reassignment is adding."""
    in_sync: frozenset[int]
    """The replicas that every broker reports as in sync. Empty if the partition has no leader."""
    min_in_sync: int
    adding: tuple[int, ...] | None = None
    """The replicas that a reassignment is adding; None if the partition is not being reassigned."""
    lone_in_rack: tuple[int, ...] = ()
    """The replicas whose loss would leave the partition in fewer racks than min.insync.racks requires."""
    can_move: bool = False
    """Whether the partition is diskless (its records are in an object store), so another broker can take it over."""

    @property
    def is_scarce(self) -> bool:
        """Whether writes with acks=all need every replica."""
        return not self.can_move and len(self.replicas) - len(self.adding or ()) <= self.min_in_sync


@attrs.frozen
class ClusterFacts:
    """One observation of a cluster: its quorum, brokers, partitions and feature levels."""

    quorum: QuorumStatus | None
    """The state of the controller quorum; None if there is no active controller."""
    racks: Mapping[int, str | None]
    """The rack of every registered broker, by node id."""
    up: frozenset[int]
    """The brokers that answered, and that appear in the metadata of all brokers."""
    listed: frozenset[int]
    """The brokers that appear in the metadata of at least one broker."""
    partitions: Sequence[PartitionFacts]
    unserved: Sequence[UnservedPartition] = ()
    """The partitions for which the leader refuses requests."""
    levels: Mapping[str, int] = attrs.field(factory=dict)
    """The finalized feature levels."""
    highest: Mapping[str, int] = attrs.field(factory=dict)
    """For each feature, the highest level that all responding brokers support."""
    cluster_id: str = ""


def observe_cluster(topology: Topology) -> Steps[ClusterFacts]:
    """Observe a cluster. Raises ClientError if no broker answers."""
    metadata = yield from fetch_metadata(None, topology)
    brokers = yield from describe_brokers(metadata)
    prober = BrokerProber(topology)
    versions = yield from prober.ask(dict.fromkeys(prober.brokers, versions_request()), ApiVersionsResponse)
    _, refused = yield from log_ends(prober, partitions_of(metadata.topics))
    quorum = yield from _quorum()
    adding = {} if quorum is None else (yield from reassignments())
    views = yield from prober.ask(dict.fromkeys(prober.brokers, metadata_request(None)), MetadataResponse)
    responses = list(views.values()) or [metadata]
    topics = {topic.name or "" for view in responses for topic in view.topics}
    min_isr = yield from min_in_sync(sorted(topics))
    racks = yield from rack_rules(metadata)
    partitions = _partitions(responses, min_isr, adding, racks)
    if len(views) > 1:  # a takeover needs another broker
        partitions = yield from _with_diskless_marked(partitions)
    broker_sets = [{broker.node_id for broker in view.brokers} for view in responses]
    return ClusterFacts(
        quorum=quorum,
        racks={broker.node_id: broker.rack for broker in brokers},
        up=frozenset(views).intersection(*broker_sets),
        listed=frozenset[int]().union(*broker_sets),
        partitions=partitions,
        unserved=list(refused.values()),
        levels=_finalized_levels(versions.values()),
        highest={name: _highest_common_level(name, versions.values()) for name in SUPPORTED},
        cluster_id=metadata.cluster_id or "",
    )


def _finalized_levels(responses: Collection[ApiVersionsResponse]) -> dict[str, int]:
    """Return the finalized feature levels, according to the broker with the newest metadata."""
    if not responses:
        return {}
    newest = max(responses, key=lambda response: response.finalized_features_epoch)
    return {feature.name: feature.max_version_level for feature in newest.finalized_features}


def _highest_common_level(feature: str, responses: Collection[ApiVersionsResponse]) -> int:
    ranges = [supported_in(response).get(feature, (0, 0)) for response in responses]
    return min((highest for _, highest in ranges), default=0)


def _with_diskless_marked(partitions: list[PartitionFacts]) -> Steps[list[PartitionFacts]]:
    """Set `can_move` in the diskless topics. Only topics that have a partition with one replica are looked up."""
    names = sorted({partition.place.topic for partition in partitions if len(partition.replicas) == 1})
    if not names:
        return partitions
    settings = yield from config_values(TOPIC, names, [DISKLESS], on_refusal=skip_refused)
    diskless = {topic for topic, values in settings.items() if is_diskless(values)}
    return [
        attrs.evolve(partition, can_move=True) if partition.place.topic in diskless else partition
        for partition in partitions
    ]


def _quorum() -> Steps[QuorumStatus | None]:
    """Describe the quorum, or return None if that fails with a retriable error, as during an election."""
    try:
        return (yield from describe_quorum(0, PROBE_MS))
    except ClientError as error:
        if not is_retriable(error):
            raise
        return None


def _partitions(
    views: Collection[MetadataResponse],
    min_isr: Mapping[str, int],
    adding: Mapping[TopicPartition, tuple[int, ...]],
    racks: RackRules,
) -> list[PartitionFacts]:
    """Merge the metadata responses of several brokers into the facts of each partition."""
    reports_by_partition = grouped(
        (TopicPartition(topic.name or "", partition.partition_index), partition)
        for view in views
        for topic in view.topics
        for partition in topic.partitions
    )
    facts = []
    for topic_partition, reports in sorted(reports_by_partition.items()):
        replicas = tuple(dict.fromkeys(node for report in reports for node in report.replica_nodes))
        in_sync = frozenset(replicas).intersection(
            *(report.isr_nodes if report.leader_id >= 0 else () for report in reports)
        )
        needed = racks.needed(topic_partition.topic, len(replicas))
        lone = tuple(node for node in replicas if needed > 1 and racks.spanned({*replicas} - {node}) < needed)
        facts.append(
            PartitionFacts(
                topic_partition,
                replicas,
                in_sync,
                min_isr.get(topic_partition.topic, 1),
                adding.get(topic_partition),
                lone,
            )
        )
    return facts
