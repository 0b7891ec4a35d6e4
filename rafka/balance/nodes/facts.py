"""What the planner of node steps knows of a cluster, and the script that observes it.

Any broker's metadata may be old, but a restarted broker knows of its own restart. So every broker is asked, and a
broker counts as up, or a replica as in sync, only if all agree.
"""

from collections.abc import Collection, Mapping, Sequence

from rafka.client.errors import ClientError, is_retriable
from rafka.client.network.discovery import fetch_metadata
from rafka.client.network.topology import Topology, metadata_request
from rafka.client.offsets import TopicPartition
from rafka.client.reports.brokers import describe_brokers
from rafka.client.reports.durability import RackRules, min_in_sync, rack_rules, topic_configs
from rafka.client.reports.probes.leaders import UnservedPartition, log_ends, partitions_of
from rafka.client.reports.probes.prober import BrokerProber
from rafka.client.reports.quorum import QuorumStatus, describe_quorum
from rafka.client.reports.replication import reassignments
from rafka.client.script import PROBE_MS, Steps
from rafka.core.api.api_versions_response import ApiVersionsResponse
from rafka.core.api.metadata_response import MetadataResponse
from rafka.core.config.remote.tiering import DISKLESS, is_diskless
from rafka.core.grouping import grouped
from rafka.core.metadata.features import SUPPORTED, supported_in, versions_request
from rafka.core.shape import evolve, field, value


@value
class PartitionFacts:
    """replicas: with those being added; in_sync: none without a leader; adding: None unless the partition moves."""

    place: TopicPartition
    replicas: tuple[int, ...]
    in_sync: frozenset[int]
    min_in_sync: int
    adding: tuple[int, ...] | None = None
    lone_in_rack: tuple[int, ...] = ()
    """The replicas without any one of which the others are in fewer racks than min.insync.racks."""
    can_move: bool = False
    """Whether it is diskless, and another broker would take it over."""

    @property
    def is_scarce(self) -> bool:
        """Whether writes with acks=all need every replica."""
        return not self.can_move and len(self.replicas) - len(self.adding or ()) <= self.min_in_sync


@value
class ClusterFacts:
    """quorum: None without an active controller; racks: of all registered brokers; unserved: what leaders refuse.

    up: the brokers that answer, and that all others list; listed: those that any broker lists.
    levels: the finalized feature levels; highest: the levels that all brokers that are up support.
    """

    quorum: QuorumStatus | None
    racks: Mapping[int, str | None]
    up: frozenset[int]
    listed: frozenset[int]
    partitions: Sequence[PartitionFacts]
    unserved: Sequence[UnservedPartition] = ()
    levels: Mapping[str, int] = field(factory=dict)
    highest: Mapping[str, int] = field(factory=dict)
    cluster_id: str = ""


def observe_cluster(topology: Topology) -> Steps[ClusterFacts]:
    """Return the facts of a cluster. Raises ClientError if no broker tells them."""
    metadata = yield from fetch_metadata(None, topology)
    brokers = yield from describe_brokers(metadata)
    prober = BrokerProber(topology)
    versions = yield from prober.ask(dict.fromkeys(prober.brokers, versions_request()), ApiVersionsResponse)
    _, refused = yield from log_ends(prober, partitions_of(metadata.topics))
    quorum = yield from _quorum()
    adding = {} if quorum is None else (yield from reassignments())
    views = yield from prober.ask(dict.fromkeys(prober.brokers, metadata_request(None)), MetadataResponse)
    seen = list(views.values()) or [metadata]
    least = yield from min_in_sync(sorted({topic.name or "" for view in seen for topic in view.topics}))
    lists = [{one.node_id for one in view.brokers} for view in seen]
    newest = max(
        versions.values(), key=lambda one: one.finalized_features_epoch, default=ApiVersionsResponse()
    )
    partitions = _partitions(seen, least, adding, (yield from rack_rules(metadata)))
    movable = yield from _diskless(partitions if len(views) > 1 else ())
    return ClusterFacts(
        quorum=quorum,
        racks={one.node_id: one.rack for one in brokers},
        up=frozenset(views).intersection(*lists),
        listed=frozenset[int]().union(*lists),
        partitions=[evolve(one, can_move=True) if one.place.topic in movable else one for one in partitions],
        unserved=list(refused.values()),
        levels={one.name: one.max_version_level for one in newest.finalized_features},
        highest={
            name: min((supported_in(one).get(name, (0, 0))[1] for one in versions.values()), default=0)
            for name in SUPPORTED
        },
        cluster_id=metadata.cluster_id or "",
    )


def _diskless(partitions: Sequence[PartitionFacts]) -> Steps[set[str]]:
    names = sorted({one.place.topic for one in partitions if len(one.replicas) == 1})
    results = (yield from topic_configs(names, [DISKLESS])).results if names else []
    return {
        one.resource_name
        for one in results
        if is_diskless({each.name: each.value or "" for each in one.configs})
    }


def _quorum() -> Steps[QuorumStatus | None]:
    try:
        return (yield from describe_quorum(0, PROBE_MS))
    except ClientError as error:
        if not is_retriable(error):
            raise
        return None


def _partitions(
    views: Collection[MetadataResponse],
    least: Mapping[str, int],
    adding: Mapping[TopicPartition, tuple[int, ...]],
    racks: RackRules,
) -> list[PartitionFacts]:
    told = grouped(
        (TopicPartition(topic.name or "", one.partition_index), one)
        for view in views
        for topic in view.topics
        for one in topic.partitions
    )
    found = []
    for place, versions in sorted(told.items()):
        replicas = tuple(dict.fromkeys(node for one in versions for node in one.replica_nodes))
        in_sync = frozenset(replicas).intersection(
            *(one.isr_nodes if one.leader_id >= 0 else () for one in versions)
        )
        needed = racks.needed(place.topic, len(replicas))
        lone = tuple(one for one in replicas if needed > 1 and racks.spanned({*replicas} - {one}) < needed)
        found.append(
            PartitionFacts(place, replicas, in_sync, least.get(place.topic, 1), adding.get(place), lone)
        )
    return found
