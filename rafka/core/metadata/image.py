"""The metadata image: the topics, partitions, settings, brokers and features that result from the metadata log.

`apply` takes committed records in order and never fails: an unknown or inconsistent record is ignored, or kept
verbatim for other nodes (`opaque_records.py`). The same log therefore always gives the same image, and no stored
record can stop a node. `changes` collects what has changed until the node consumes it.

Kafka's records hold absolute values, except PartitionChangeRecord and BrokerRegistrationChangeRecord, whose absent
fields (null, -2, 0) leave a value unchanged. A broker record with a stale broker epoch concerns an earlier
incarnation and is ignored.

Sources: KIP-631, KIP-858 (directories), KIP-966 (eligible leader replicas); Kafka's `TopicsDelta`,
`ConfigurationsDelta`, `ClusterDelta`, `FeaturesDelta`, `ProducerIdsDelta`.
"""

from collections import Counter
from collections.abc import Callable, Collection, Hashable, Iterable, Mapping
from functools import lru_cache
from typing import Any, Final, TypeVar

from rafka.core.config.broker import BROKER_SETTINGS
from rafka.core.config.cordoned import ALL, CORDONED, is_cordoned, names_of
from rafka.core.config.inert import STORED_SETTINGS
from rafka.core.config.log import LogConfig
from rafka.core.config.resolve import Layers, broker_origins, log_config
from rafka.core.config.resource_types import BROKER, CLIENT_METRICS, GROUP, MIRROR, TOPIC
from rafka.core.config.topic import TOPIC_SETTINGS
from rafka.core.message import Message
from rafka.core.metadata import opaque_records
from rafka.core.metadata.configs.records import fold_config
from rafka.core.metadata.features import ELR_FEATURE, UNREGISTERED
from rafka.core.metadata.opaque_records import CONFIG, QUOTA, OpaqueRecords, apply_opaque, config_key
from rafka.core.metadata.packed_partitions import PackedPartitions
from rafka.core.metadata.partition_image import RECOVERING, PartitionImage
from rafka.core.metadata.replica_index import ReplicaIndex
from rafka.core.metadata.topics.names import unified
from rafka.core.security.acl.index import AclIndex
from rafka.core.shape import evolve, field, mutable, value
from rafka.core.stored.broker_registration_change_record import BrokerRegistrationChangeRecord
from rafka.core.stored.clear_elr_record import ClearElrRecord
from rafka.core.stored.config_record import ConfigRecord
from rafka.core.stored.feature_level_record import FeatureLevelRecord
from rafka.core.stored.fence_broker_record import FenceBrokerRecord
from rafka.core.stored.partition_change_record import PartitionChangeRecord
from rafka.core.stored.partition_record import PartitionRecord
from rafka.core.stored.producer_ids_record import ProducerIdsRecord
from rafka.core.stored.register_broker_record import RegisterBrokerRecord
from rafka.core.stored.register_controller_record import RegisterControllerRecord
from rafka.core.stored.remove_topic_record import RemoveTopicRecord
from rafka.core.stored.topic_record import TopicRecord
from rafka.core.stored.unfence_broker_record import UnfenceBrokerRecord
from rafka.core.stored.unregister_broker_record import UnregisterBrokerRecord
from rafka.core.stored.unregister_controller_record import UnregisterControllerRecord
from rafka.core.tenant.image import TENANT, TenantsImage, parse_tenants
from rafka.core.types import NodeId, ReplicaIds, Uuid

CORDON_MARKER: Final = "rafka.cordoned"
"""The broker config that records a reported cordon below metadata.version 30, where registrations cannot.

A ConfigRecord is valid at every level, and nodes that do not know the name ignore it.
"""
NO_LEADER: Final = -1
NO_BROKER: Final = -1
UNCHANGED_LEADER: Final = -2
_UNCHANGED_RECOVERY: Final = -1
FENCE: Final = 1
UNFENCE: Final = -1
"""Values of BrokerRegistrationChangeRecord.fenced; 0: unchanged."""
MANY_BROKERS = 10
"""With fewer brokers, neither packing the partitions nor caching facts about the nodes would save much."""

T = TypeVar("T")


@mutable(eq=True)
class TopicImage:
    """One topic with its partitions."""

    name: str
    topic_id: Uuid
    partitions: list[PartitionImage] | PackedPartitions = field(factory=list)
    """The partitions by index. The list grows as partitions are added.

    `PackedPartitions` stands in for the list on a broker of a large cluster, and takes less memory.
    """

    def has_replica(self, index: int, node_id: int) -> bool:
        """Whether a broker has a replica of a partition."""
        partitions = self.partitions
        if isinstance(partitions, PackedPartitions) and partitions.node_id == node_id:
            return partitions.hosts(index)
        return node_id in partitions[index].replicas

    def partitions_on(self, node_id: int) -> list[PartitionImage]:
        """Return the partitions of which a broker has a replica."""
        partitions = self.partitions
        if isinstance(partitions, PackedPartitions) and partitions.node_id == node_id:
            partitions = partitions.never_packed()
        return [partition for partition in partitions if node_id in partition.replicas]

    def count_leaderless(self) -> int:
        """Return how many partitions have no leader."""
        partitions = self.partitions
        if isinstance(partitions, PackedPartitions):
            partitions = partitions.never_packed()
        return [partition.leader for partition in partitions].count(NO_LEADER)


@value
class Endpoint:
    """One listener of a broker."""

    name: str
    """The listener's name, in upper case."""
    host: str
    port: int
    security_protocol: int = 0
    """Kafka's number for the security protocol. 0 is PLAINTEXT."""


@value
class BrokerImage:
    """One broker's registration."""

    node_id: int
    epoch: int
    """The broker epoch of this incarnation. It is greater than that of any earlier incarnation of any broker."""
    incarnation_id: Uuid
    endpoints: tuple[Endpoint, ...]
    rack: str | None
    fenced: bool
    in_controlled_shutdown: bool
    directories: tuple[Uuid, ...]
    features: dict[str, tuple[int, int]]
    """The lowest and highest level that the broker supports, by feature name."""
    registered_at: int = -1
    """The offset of the broker's last registration record."""
    cordoned: tuple[Uuid, ...] | None = None
    """The directories that get no new partitions, or None until the broker reports them."""

    @property
    def is_active(self) -> bool:
        """Whether the broker may lead and be in an ISR."""
        return not self.fenced and not self.in_controlled_shutdown

    def is_covered_by(self, directories: Collection[Uuid]) -> bool:
        """Whether these directories include all of the broker's."""
        return bool(self.directories) and all(directory in directories for directory in self.directories)

    def address(self, listener: str | None) -> tuple[str, int] | None:
        """Return host and port of the named listener, or else of the first; None without endpoints."""
        if not self.endpoints:
            return None
        endpoint = next(
            (candidate for candidate in self.endpoints if candidate.name == listener), self.endpoints[0]
        )
        return endpoint.host, endpoint.port


@value
class ControllerImage:
    """One controller's registration (KIP-919)."""

    node_id: int
    incarnation_id: Uuid
    endpoints: tuple[Endpoint, ...]
    features: dict[str, tuple[int, int]]
    """The lowest and highest level that the controller supports, by feature name."""


@mutable(eq=True)
class MetadataDelta:
    """The changes to the image since the last `clear`."""

    created: list[tuple[TopicImage, int]] = field(factory=list)
    """Topic and index of each new partition."""
    deleted: list[TopicImage] = field(factory=list)
    configured: list[str] = field(factory=list)
    """The names of topics whose settings changed. "" stands for broker settings, which can affect any topic."""
    led: list[tuple[TopicImage, int]] = field(factory=list)
    """Topic and index of each partition whose leader, replicas or in-sync replicas were changed."""
    unclean: list[tuple[TopicImage, int]] = field(factory=list)
    """The entries of `led` that may have had an unclean leader, even if the current leader is clean."""
    brokers: list[int] = field(factory=list)
    """Node id of each broker that registered, changed or left."""
    quotas: bool = field(default=True, eq=False)
    """Whether a client quota may have changed; it is reset once the services have seen it."""
    is_unseen: bool = field(default=True, eq=False)
    """Whether the image has changed since the node last looked at these lists."""
    isr_growths: list[int] = field(factory=list, eq=False)
    """The change in size of the ISR, for each entry of `led` that this node leads."""

    @property
    def affects_partitions(self) -> bool:
        """Whether a topic, a setting of logs, or a broker has changed."""
        return bool(self.created or self.deleted or self.configured or self.led or self.brokers)

    def clear(self) -> None:
        """Empty the delta."""
        for entries in (self.created, self.deleted, self.configured, self.led, self.unclean, self.brokers):
            entries.clear()
        self.isr_growths.clear()


@mutable(eq=True)
class Image:
    """The cluster as this node knows it. Only `apply` changes it."""

    node_id: NodeId
    """The id of this node."""
    static: Mapping[str, str]
    """The settings that this node was started with, in canonical form (`Settings.given`)."""
    data_dir: str
    """The path of this node's data directory, as DescribeLogDirs shows it."""
    topics: dict[str, TopicImage] = field(factory=dict)
    topics_by_id: dict[Uuid, TopicImage] = field(factory=dict)
    topic_configs: dict[str, dict[str, str]] = field(factory=dict)
    """Canonical overrides by topic; a topic without overrides has no entry."""
    broker_configs: dict[str, dict[str, str]] = field(factory=dict)
    """Dynamic broker settings by node id as text; "" for the cluster-wide default."""
    group_configs: dict[str, dict[str, str]] = field(factory=dict)
    client_metrics_configs: dict[str, dict[str, str]] = field(factory=dict)
    mirror_configs: dict[str, dict[str, str]] = field(factory=dict)
    tenant_configs: dict[str, dict[str, str]] = field(factory=dict)
    """Overrides by group, subscription, mirror and tenant, as they were recorded; their readers parse them."""
    brokers: dict[int, BrokerImage] = field(factory=dict)
    controllers: dict[int, ControllerImage] = field(factory=dict)
    features: dict[str, int] = field(factory=dict)
    """Finalized levels."""
    next_producer_id: int = 0
    """The first id that is in no block yet."""
    restored_offset: int = -1
    """The offset at which the metadata was last restored from a backup; -1: never."""
    first_producer_id: int = 0
    """The ids below this one are from before that restore."""
    producer_id_blocks: dict[int, int] = field(factory=dict, eq=False)
    """The end of each broker's last block. Only the requesting process needs it, so snapshots omit it."""
    carried: OpaqueRecords = field(factory=dict)
    """Records that are kept verbatim, such as credentials, quotas and unknown settings. See `opaque_records.py`."""
    erasures: opaque_records.ErasureLists = field(factory=dict, eq=False)
    """Each topic's erasures, by topic name. An erasure is an order to remove the records of a key."""
    acls: AclIndex = field(factory=AclIndex, eq=False)
    colliding: dict[str, list[str]] = field(factory=dict)
    """Topics whose names have a dot or an underscore, by the name with all dots made underscores."""
    applied: int = 0
    """The number of applied records."""
    offset: int = -1
    """The offset of the last applied record; -1: none."""
    changes: MetadataDelta = field(factory=MetadataDelta, eq=False)
    unpack_limits: dict[Uuid, int] = field(factory=dict, eq=False)
    """This node's raised limits on decompression, by topic id. See `core/node/validation/unpack_limits.py`."""
    _log_configs: dict[tuple[tuple[str, str], ...], LogConfig] = field(factory=dict, eq=False)
    """The cache behind `log_config`, by a topic's sorted overrides."""
    parsed_tenants: TenantsImage | None = field(default=None, eq=False)
    """The cache behind `tenants`; None after a tenant's settings have changed."""
    replica_index: ReplicaIndex | None = field(default=None, eq=False)
    """The partitions of each broker. Only the controllers of a cluster keep this index."""
    may_pack: bool = field(default=False, eq=False)
    """Whether a large cluster's topics get `PackedPartitions`. True on a broker that is not a controller."""
    _node_facts: dict[str, Any] = field(factory=dict, eq=False)
    """The cache behind `node_fact`."""

    # ---- queries -------------------------------------------------------------------------------

    @property
    def tenants(self) -> TenantsImage:
        """The tenants; the same object until one of them changes."""
        self.parsed_tenants = self.parsed_tenants or parse_tenants(self.tenant_configs, self.applied)
        return self.parsed_tenants

    def topic(self, name: str) -> TopicImage | None:
        """Return a topic by its name."""
        return self.topics.get(name)

    def topic_by_id(self, topic_id: Uuid) -> TopicImage | None:
        """Return a topic by its id."""
        return self.topics_by_id.get(topic_id)

    def partitions_on(self, node_id: int) -> list[tuple[TopicImage, PartitionImage]]:
        """Return the partitions of which a broker has a replica, each with its topic."""
        if self.replica_index is None:
            return [
                (topic, partition)
                for topic in self.topics.values()
                for partition in topic.partitions_on(node_id)
            ]
        indexed = (
            (self.topics_by_id[topic_id], index)
            for topic_id, index in self.replica_index.partitions_of(node_id)
        )
        return [(topic, topic.partitions[index]) for topic, index in indexed]

    def replica_counts(self) -> Counter[int]:
        """Return the number of replicas on each broker that has any."""
        if self.replica_index is not None:
            return self.replica_index.counts()
        partitions = (partition for topic in self.topics.values() for partition in topic.partitions)
        return Counter(node_id for partition in partitions for node_id in _distinct(partition.replicas))

    def node_fact(self, name: str, compute: "Callable[[Image], T]") -> T:
        """Return `compute(self)`. With many brokers, the result is cached under `name` until a node changes.

        `compute` may read only the nodes' registrations and the brokers' settings. The caller must not change the
        result.
        """
        if len(self.brokers) < MANY_BROKERS:
            return compute(self)
        if name not in self._node_facts:
            self._node_facts[name] = compute(self)
        fact: T = self._node_facts[name]
        return fact

    def own_config(self, topic: str) -> Mapping[str, str]:
        """Return a topic's overrides."""
        return self.topic_configs.get(topic, {})

    def configs(self) -> dict[int, dict[str, dict[str, str]]]:
        """Return all overrides by resource type and resource name."""
        return {
            TOPIC: self.topic_configs,
            BROKER: self.broker_configs,
            CLIENT_METRICS: self.client_metrics_configs,
            GROUP: self.group_configs,
            TENANT: self.tenant_configs,
            MIRROR: self.mirror_configs,
        }

    def layers(self) -> Layers:
        """Return this broker's settings by layer."""
        this_broker = self.broker_configs.get(str(self.node_id), {})
        return Layers(this_broker, self.broker_configs.get("", {}), self.static)

    def data_dir_names(self) -> tuple[str, ...]:
        """Return the names that settings may use for this broker's data directory."""
        return names_of(self.data_dir, self.static)

    def is_cordoned(self, node_id: int) -> bool:
        """Whether a broker gets no new partitions, because its data directories are cordoned (KIP-1066).

        A node reads its own settings. For another broker, a dynamic value that names no path applies at once.
        Only that broker knows its paths and static settings, so otherwise its last report counts.
        """
        if node_id == self.node_id:
            (value, *_) = broker_origins(BROKER_SETTINGS[CORDONED], self.layers())
            return is_cordoned(value.value, self.data_dir_names())
        dynamic = self.broker_configs.get(str(node_id), {}).get(CORDONED)
        if dynamic in (ALL, ""):
            return dynamic == ALL
        broker = self.brokers.get(node_id)
        if broker is not None and broker.cordoned is not None:
            return broker.is_covered_by(broker.cordoned)
        return self.has_cordon_marker(node_id)

    def has_cordon_marker(self, node_id: int) -> bool:
        """Whether the controller has recorded a broker's cordon as `CORDON_MARKER`."""
        return config_key(BROKER, str(node_id), CORDON_MARKER) in self.carried

    @property
    def has_elr(self) -> bool:
        """Whether replicas that leave the ISR under its minimum are kept as eligible leaders (KIP-966)."""
        return self.features.get(ELR_FEATURE, 0) >= 1

    def log_config(self, topic: str) -> LogConfig:
        """Return a topic's log configuration; topics with equal overrides share one object."""
        overrides = self.own_config(topic)
        key = tuple(sorted(overrides.items()))
        config = self._log_configs.get(key)
        if config is None:
            config = self._log_configs[key] = log_config(overrides, self.layers())
        if self.unpack_limits and topic in self.topics:
            limit = self.unpack_limits.get(self.topics[topic].topic_id)
            config = config if limit is None else evolve(config, unpack_bytes_max=limit)
        return evolve(config, erasures=self.erasures[topic]) if topic in self.erasures else config

    def forget_log_configs(self) -> None:
        """Invalidate the cached log configurations."""
        self._log_configs.clear()

    def forget_node_facts(self) -> None:
        """Invalidate the cache behind `node_fact`."""
        self._node_facts.clear()

    def index_replicas(self) -> None:
        """Keep `replica_index` from now on."""
        self.replica_index = ReplicaIndex()
        for topic in self.topics.values():
            for partition in topic.partitions:
                self._reindex(topic, partition.index, (), partition.replicas)

    def check(self) -> None:
        """Assert the image's invariants; for tests and after a replay."""
        assert {t.topic_id: t for t in self.topics.values()} == self.topics_by_id
        assert all(name == topic.name for name, topic in self.topics.items())
        assert all(name in self.topics for name in self.topic_configs)
        assert all(self.topic_configs.values()), "an empty entry"
        assert all(self.broker_configs.values()), "an empty entry"
        for topic in self.topics.values():
            for index, partition in enumerate(topic.partitions):
                _check_partition(index, partition)
        colliding = [name for names in self.colliding.values() for name in names]
        assert sorted(colliding) == sorted(name for name in self.topics if unified(name) is not None)
        if self.replica_index is not None:
            scanned = Image(self.node_id, self.static, self.data_dir, self.topics)
            assert self.replica_counts() == scanned.replica_counts()
            for node_id in self.replica_counts():
                assert all(node_id in partition.replicas for _, partition in self.partitions_on(node_id))

    # ---- the fold ------------------------------------------------------------------------------

    def apply(self, record: Message, offset: int | None = None) -> None:
        """Apply the next committed record. If its `offset` is None, the previous offset plus one is assumed."""
        self.applied += 1
        self.offset = self.offset + 1 if offset is None else offset
        fold = _FOLDS.get(record.__class__)
        if fold is None:
            apply_opaque(self.carried, record)
            self.acls.apply(record, self.offset)
            if getattr(record, "API_KEY", None) == QUOTA:
                self.changes.quotas = self.changes.is_unseen = True
        else:
            fold(self, record)
            if self._node_facts and not _concerns_only_topics(record):
                self.forget_node_facts()
            self.changes.is_unseen = True

    def _topic(self, record: TopicRecord) -> None:
        if record.name in self.topics or record.topic_id in self.topics_by_id:
            return
        topic = TopicImage(record.name, record.topic_id)
        if self.may_pack and len(self.brokers) >= MANY_BROKERS:
            topic.partitions = PackedPartitions(self.node_id)
        self.topics[record.name] = self.topics_by_id[record.topic_id] = topic
        key = unified(record.name)
        if key is not None:
            self.colliding.setdefault(key, []).append(record.name)

    def _remove_topic(self, record: RemoveTopicRecord) -> None:
        topic = self.topics_by_id.pop(record.topic_id, None)
        if topic is None:
            return
        del self.topics[topic.name]
        self.topic_configs.pop(topic.name, None)
        self.erasures.pop(topic.name, None)
        for setting in [
            entity_key for entity_key in self.carried if entity_key[:3] == (CONFIG, TOPIC, topic.name)
        ]:
            del self.carried[setting]
        key = unified(topic.name)
        if key is not None:
            self.colliding[key].remove(topic.name)
            if not self.colliding[key]:
                del self.colliding[key]
        for partition in () if self.replica_index is None else topic.partitions:
            self._reindex(topic, partition.index, partition.replicas, ())
        self.changes.deleted.append(topic)

    def _reindex(self, topic: TopicImage, index: int, before: ReplicaIds, after: ReplicaIds) -> None:
        """Update `replica_index` for a partition whose replicas were `before`, and are now `after`."""
        if self.replica_index is None or before == after:
            return
        if before:
            removed = [node_id for node_id in _distinct(before) if node_id not in after]
            self.replica_index.remove(topic.topic_id, index, removed)
            after = tuple(node_id for node_id in after if node_id not in before)
        self.replica_index.add(topic.topic_id, index, _distinct(after))

    def _partition(self, record: PartitionRecord) -> None:
        topic = self.topics_by_id.get(record.topic_id)
        if topic is None or not 0 <= record.partition_id <= len(topic.partitions):
            return
        is_packed = isinstance(topic.partitions, PackedPartitions) and self.node_id not in record.replicas
        partition = _partition_image(record, shares_tuples=not is_packed)
        if record.partition_id < len(topic.partitions):
            self._reindex(
                topic, partition.index, topic.partitions[partition.index].replicas, partition.replicas
            )
            topic.partitions[record.partition_id] = partition
            self.changes.led.append((topic, record.partition_id))
        else:
            self._reindex(topic, partition.index, (), partition.replicas)
            topic.partitions.append(partition)
            self.changes.created.append((topic, record.partition_id))

    def _partition_change(self, record: PartitionChangeRecord) -> None:
        topic = self.topics_by_id.get(record.topic_id)
        if topic is None or not 0 <= record.partition_id < len(topic.partitions):
            return
        before = topic.partitions[record.partition_id]
        after = topic.partitions[record.partition_id] = changed_partition(before, record)
        self._reindex(topic, before.index, before.replicas, after.replicas)
        self.changes.led.append((topic, record.partition_id))
        if after.leader == self.node_id:
            self.changes.isr_growths.append(len(after.isr) - len(before.isr))
        if record.leader_recovery_state == RECOVERING:
            self.changes.unclean.append((topic, record.partition_id))

    def _clear_elr(self, record: ClearElrRecord) -> None:
        """Clear the ELRs. As in Kafka, each affected partition gets a new partition epoch."""
        for topic in self.topics.values():
            for partition in topic.partitions if record.topic_name in ("", topic.name) else ():
                if partition.elr or partition.last_known_elr:
                    topic.partitions[partition.index] = evolve(
                        partition, elr=(), last_known_elr=(), partition_epoch=partition.partition_epoch + 1
                    )
                    self.changes.led.append((topic, partition.index))

    def _config(self, record: ConfigRecord) -> None:
        is_obeyed = False
        if record.resource_type == TOPIC:
            if record.resource_name not in self.topics:
                return
            is_obeyed = fold_config(self.topic_configs, TOPIC_SETTINGS, record)
            opaque_records.apply_erasure(self.erasures, record.resource_name, record.name, record.value)
            self.changes.configured.append(record.resource_name)
        elif record.resource_type == BROKER:
            is_obeyed = fold_config(self.broker_configs, STORED_SETTINGS, record)
            self._log_configs.clear()
            self.changes.configured.append("")
        elif record.resource_type in (CLIENT_METRICS, GROUP, TENANT, MIRROR):
            is_obeyed = fold_config(self.configs()[record.resource_type], None, record)
            if record.resource_type == TENANT:
                self.acls.apply_tenant(record, self.offset)
                self.parsed_tenants = None
                self.changes.quotas = True
        # A setting that this node does not obey is kept verbatim, so that its snapshots still have it.
        if is_obeyed:
            self.carried.pop(config_key(record.resource_type, record.resource_name, record.name), None)
        else:
            apply_opaque(self.carried, record)

    def _register_broker(self, record: RegisterBrokerRecord) -> None:
        self.brokers[record.broker_id] = registered(record, self.offset)
        self.changes.brokers.append(record.broker_id)

    def _unregister_broker(self, record: UnregisterBrokerRecord) -> None:
        broker = self.brokers.get(record.broker_id)
        if broker is not None and broker.epoch == record.broker_epoch:
            del self.brokers[record.broker_id]
            self.changes.brokers.append(record.broker_id)

    def _fence(self, record: FenceBrokerRecord) -> None:
        self._registration_change(
            BrokerRegistrationChangeRecord(broker_id=record.id, broker_epoch=record.epoch, fenced=FENCE)
        )

    def _unfence(self, record: UnfenceBrokerRecord) -> None:
        self._registration_change(
            BrokerRegistrationChangeRecord(broker_id=record.id, broker_epoch=record.epoch, fenced=UNFENCE)
        )

    def _registration_change(self, record: BrokerRegistrationChangeRecord) -> None:
        broker = self.brokers.get(record.broker_id)
        if broker is not None and broker.epoch == record.broker_epoch:
            self.brokers[record.broker_id] = changed_broker(broker, record)
            self.changes.brokers.append(record.broker_id)

    def _register_controller(self, record: RegisterControllerRecord) -> None:
        self.controllers[record.controller_id] = ControllerImage(
            node_id=record.controller_id,
            incarnation_id=record.incarnation_id,
            endpoints=tuple(Endpoint(e.name, e.host, e.port, e.security_protocol) for e in record.end_points),
            features={f.name: (f.min_supported_version, f.max_supported_version) for f in record.features},
        )
        if record.incarnation_id == UNREGISTERED:
            del self.controllers[record.controller_id]

    def _unregister_controller(self, record: UnregisterControllerRecord) -> None:
        self.controllers.pop(record.controller_id, None)

    def _feature(self, record: FeatureLevelRecord) -> None:
        if record.feature_level == 0:
            self.features.pop(record.name, None)
        else:
            self.features[record.name] = record.feature_level

    def _producer_ids(self, record: ProducerIdsRecord) -> None:
        self.next_producer_id = max(self.next_producer_id, record.next_producer_id)
        self.producer_id_blocks[record.broker_id] = record.next_producer_id
        # A restore from a backup is marked by a record without a broker, whose epoch field holds the offset.
        if record.broker_id == NO_BROKER and record.broker_epoch > 0:
            self.restored_offset, self.first_producer_id = record.broker_epoch, record.next_producer_id


_FOLDS: dict[type[Message], Callable[[Image, Any], None]] = {
    TopicRecord: Image._topic,  # noqa: SLF001 – the fold's own cases, by class
    RemoveTopicRecord: Image._remove_topic,  # noqa: SLF001
    PartitionRecord: Image._partition,  # noqa: SLF001
    PartitionChangeRecord: Image._partition_change,  # noqa: SLF001
    ClearElrRecord: Image._clear_elr,  # noqa: SLF001
    ConfigRecord: Image._config,  # noqa: SLF001
    RegisterBrokerRecord: Image._register_broker,  # noqa: SLF001
    UnregisterBrokerRecord: Image._unregister_broker,  # noqa: SLF001
    FenceBrokerRecord: Image._fence,  # noqa: SLF001
    UnfenceBrokerRecord: Image._unfence,  # noqa: SLF001
    BrokerRegistrationChangeRecord: Image._registration_change,  # noqa: SLF001
    RegisterControllerRecord: Image._register_controller,  # noqa: SLF001
    UnregisterControllerRecord: Image._unregister_controller,  # noqa: SLF001
    FeatureLevelRecord: Image._feature,  # noqa: SLF001
    ProducerIdsRecord: Image._producer_ids,  # noqa: SLF001
}
"""The method that applies each class of record to the image."""
_TOPIC_RECORDS: Final = (PartitionChangeRecord, PartitionRecord, TopicRecord, RemoveTopicRecord)


def _concerns_only_topics(record: Message) -> bool:
    if isinstance(record, ConfigRecord):
        return record.resource_type == TOPIC
    return isinstance(record, _TOPIC_RECORDS)


def registered(record: RegisterBrokerRecord, offset: int) -> BrokerImage:
    """Return the broker that the registration record at `offset` describes."""
    return BrokerImage(
        node_id=record.broker_id,
        epoch=record.broker_epoch,
        incarnation_id=record.incarnation_id,
        endpoints=tuple(Endpoint(e.name, e.host, e.port, e.security_protocol) for e in record.end_points),
        rack=record.rack,
        fenced=record.fenced,
        in_controlled_shutdown=record.in_controlled_shutdown,
        directories=tuple(record.log_dirs),
        features={f.name: (f.min_supported_version, f.max_supported_version) for f in record.features},
        registered_at=offset,
        cordoned=None if record.cordoned_log_dirs is None else tuple(record.cordoned_log_dirs),
    )


@lru_cache(maxsize=1024)
def _shared(items: tuple[Any, ...]) -> tuple[Any, ...]:
    """Return an equal tuple that other partitions share. This saves memory, as there are few different assignments.

    A large cluster has too many assignments for that, but its tuples still share their node ids and directory ids.
    """
    return tuple(map(_shared_item, items))


@lru_cache(maxsize=8192)
def _shared_item(item: Hashable) -> Hashable:
    return item


def _distinct(replicas: ReplicaIds) -> Iterable[int]:
    """Return each broker once. No controller repeats a replica, but no record may stop a node."""
    return dict.fromkeys(replicas)


def _partition_image(record: PartitionRecord, *, shares_tuples: bool) -> PartitionImage:
    """Return the partition that a record describes. Sharing its tuples is wasted if it is about to be packed."""
    replicas, isr, directories = tuple(record.replicas), tuple(record.isr), tuple(record.directories)
    if shares_tuples:
        replicas, isr, directories = _shared(replicas), _shared(isr), _shared(directories)
    return PartitionImage(
        record.partition_id,
        replicas,
        isr,
        tuple(record.removing_replicas),
        tuple(record.adding_replicas),
        record.leader,
        record.leader_epoch,
        record.partition_epoch,
        directories,
        record.leader_recovery_state,
        tuple(record.eligible_leader_replicas or ()),
        tuple(record.last_known_elr or ()),
    )


def changed_partition(partition: PartitionImage, record: PartitionChangeRecord) -> PartitionImage:
    """Return the partition after a change. Every change raises the partition epoch by one."""
    has_new_leader_epoch = record.leader != UNCHANGED_LEADER
    recovery = record.leader_recovery_state
    replicas, isr, directories = record.replicas, record.isr, record.directories
    removing, adding = record.removing_replicas, record.adding_replicas
    elr, last_known = record.eligible_leader_replicas, record.last_known_elr
    return PartitionImage(
        index=partition.index,
        replicas=partition.replicas if replicas is None else _shared(tuple(replicas)),
        isr=partition.isr if isr is None else _shared(tuple(isr)),
        removing_replicas=partition.removing_replicas if removing is None else tuple(removing),
        adding_replicas=partition.adding_replicas if adding is None else tuple(adding),
        leader=record.leader if has_new_leader_epoch else partition.leader,
        leader_epoch=partition.leader_epoch + 1 if has_new_leader_epoch else partition.leader_epoch,
        partition_epoch=partition.partition_epoch + 1,
        directories=partition.directories if directories is None else _shared(tuple(directories)),
        leader_recovery_state=partition.leader_recovery_state
        if recovery == _UNCHANGED_RECOVERY
        else recovery,
        elr=partition.elr if elr is None else _shared(tuple(elr)),
        last_known_elr=partition.last_known_elr if last_known is None else _shared(tuple(last_known)),
    )


def changed_broker(broker: BrokerImage, record: BrokerRegistrationChangeRecord) -> BrokerImage:
    """Return the broker after a registration change."""
    changed = broker
    if record.fenced:
        changed = evolve(changed, fenced=record.fenced == FENCE)
    if record.in_controlled_shutdown:
        changed = evolve(changed, in_controlled_shutdown=True)
    if record.log_dirs:
        changed = evolve(changed, directories=tuple(record.log_dirs))
    if record.cordoned_log_dirs is not None:
        changed = evolve(changed, cordoned=tuple(record.cordoned_log_dirs))
    return changed


def _check_partition(index: int, partition: PartitionImage) -> None:
    assert partition.index == index
    assert all(replica in partition.replicas for replica in partition.isr)
    assert len(dict.fromkeys(partition.replicas)) == len(partition.replicas)
    assert partition.leader == NO_LEADER or partition.leader in partition.isr
    assert all(node_id in partition.replicas and node_id not in partition.isr for node_id in partition.elr)
    assert all(
        node_id in partition.replicas for node_id in partition.adding_replicas + partition.removing_replicas
    )
    assert min(partition.leader_epoch, partition.partition_epoch) >= 0
