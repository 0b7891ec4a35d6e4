"""The draft of a controller decision: its metadata records so far, overlaid on the unchanged metadata image.

Each added record is applied to the draft at once, so later steps see earlier ones: the second change of a partition
starts from the first. Some records must follow their consequences: a broker's partitions change before it is
fenced, so that no record shows a fenced leader. `suppose` makes such a broker change visible early.

Source: the brokers "to add" and "to remove" of Kafka's `ReplicationControlManager.generateLeaderAndIsrUpdates`.
"""

from collections.abc import Iterator

from rafka.core.config.remote.tiering import is_diskless
from rafka.core.config.resolve import topic_value
from rafka.core.config.resource_types import TOPIC
from rafka.core.config.topic import TOPIC_SETTINGS
from rafka.core.message import Message
from rafka.core.metadata.capabilities import compares_logs
from rafka.core.metadata.configs.racks import in_rack, spans
from rafka.core.metadata.image import BrokerImage, Image, TopicImage, changed_broker, changed_partition
from rafka.core.metadata.nodes.directories import directory_for_new, is_online, is_reserved
from rafka.core.metadata.partition_image import PartitionImage
from rafka.core.shape import field, mutable
from rafka.core.stored.broker_registration_change_record import BrokerRegistrationChangeRecord
from rafka.core.stored.config_record import ConfigRecord
from rafka.core.stored.partition_change_record import PartitionChangeRecord
from rafka.core.types import ReplicaIds, Uuid

UNCLEAN_ELECTION = "unclean.leader.election.enable"


@mutable
class Draft:
    """A view of the metadata image with the records of one decision applied on top."""

    image: Image
    records: list[Message] = field(factory=list)
    """The records of the decision so far, in order."""
    _partitions: dict[tuple[Uuid, int], PartitionImage] = field(factory=dict)
    _brokers: dict[int, BrokerImage | None] = field(factory=dict)
    """Changed brokers; None: unregistered."""
    _settings: dict[tuple[int, str, str], str | None] = field(factory=dict)
    """Changed settings by resource type, resource name and setting name; None: deleted."""
    all_report_logs: bool | None = None
    """Whether all nodes report their logs for elections, as Apache Kafka does not; None until it is looked up."""

    def add(self, record: Message) -> None:
        """Append a record and apply it to the draft."""
        self.records.append(record)
        match record:
            case PartitionChangeRecord():
                key = (record.topic_id, record.partition_id)
                topic = self.image.topics_by_id[record.topic_id]
                self._partitions[key] = changed_partition(self.partition(topic, record.partition_id), record)
            case BrokerRegistrationChangeRecord():
                broker = self.broker(record.broker_id)
                assert broker is not None, "a change of an unregistered broker"
                assert broker.epoch == record.broker_epoch, "a change of an earlier incarnation"
                self._brokers[record.broker_id] = changed_broker(broker, record)
            case ConfigRecord():
                self._settings[record.resource_type, record.resource_name, record.name] = record.value
            case _:
                pass

    def suppose(self, node_id: int, broker: BrokerImage | None) -> None:
        """Assume a broker's new state (None: unregistered) before the record that sets it is added."""
        self._brokers[node_id] = broker

    # ---- partitions and brokers ------------------------------------------------------------------

    def partition(self, topic: TopicImage, index: int) -> PartitionImage:
        """Return a partition with the draft's changes."""
        changed = self._partitions.get((topic.topic_id, index))
        return topic.partitions[index] if changed is None else changed

    def partitions(self) -> Iterator[tuple[TopicImage, PartitionImage]]:
        """Yield every partition with its topic. The caller may change the current partition."""
        changed = self._partitions
        for topic in self.image.topics.values():
            for partition in topic.partitions:
                yield (
                    topic,
                    changed.get((topic.topic_id, partition.index), partition) if changed else partition,
                )

    def partitions_on(self, node_id: int) -> list[tuple[TopicImage, PartitionImage]]:
        """Return the partitions of which a broker has a replica, each with its topic and the draft's changes."""
        committed = self.image.partitions_on(node_id)
        if not self._partitions:
            return committed
        by_key = {(topic.topic_id, partition.index): partition for topic, partition in committed}
        return [
            (self.image.topics_by_id[topic_id], partition)
            for (topic_id, _), partition in (by_key | self._partitions).items()
            if node_id in partition.replicas
        ]

    def broker(self, node_id: int) -> BrokerImage | None:
        """Return a broker with the draft's changes; None if it is unregistered or its incarnation is being replaced."""
        if node_id in self._brokers:
            return self._brokers[node_id]
        return self.image.brokers.get(node_id)

    def is_active(self, node_id: int) -> bool:
        """Whether a broker may lead and be in sync: registered, not fenced, not shutting down."""
        broker = self.broker(node_id)
        return broker is not None and broker.is_active

    def may_lead(self, node_id: int, partition: PartitionImage) -> bool:
        """Whether a broker is active and its replica's directory is online."""
        return self.may_lead_from(node_id, partition.directory_of(node_id))

    def may_lead_from(self, node_id: int, directory: Uuid) -> bool:
        """Whether a broker is active and the given directory is online."""
        broker = self.broker(node_id)
        return broker is not None and broker.is_active and is_online(directory, broker)

    def has_new_disk(self, node_id: int, partition: PartitionImage) -> bool:
        """Whether a replica's directory was replaced. Followers must not copy its empty log."""
        broker, directory = self.broker(node_id), partition.directory_of(node_id)
        if broker is None or not broker.directories or is_reserved(directory):
            return False
        return directory not in broker.directories

    def directory_for_new(self, node_id: int) -> Uuid:
        """Return the directory of a new replica on a broker."""
        return directory_for_new(self.broker(node_id))

    # ---- topic settings --------------------------------------------------------------------------

    @property
    def has_elr(self) -> bool:
        """Whether eligible leader replicas are enabled."""
        return self.image.has_elr

    def compares_logs(self, partition: PartitionImage) -> bool:
        """Whether the replica with the longest log is elected when neither the ISR nor the ELR has one that can
        lead.

        See `partitions/log_comparison.py`.
        """
        if self.all_report_logs is None:
            self.all_report_logs = compares_logs(self.image)
        return self.all_report_logs and self.has_elr and len(partition.replicas) > 1

    def is_diskless(self, topic: TopicImage) -> bool:
        """Whether a topic's records are in the object store, so that any broker may lead."""
        return is_diskless(self.image.own_config(topic.name))

    def allows_unclean(self, topic: TopicImage) -> bool:
        """Whether a replica that is not in sync may lead when no other can."""
        return self._setting(topic, UNCLEAN_ELECTION) == "true"

    def min_isr(self, topic: TopicImage, replica_count: int) -> int:
        """Return min.insync.replicas, capped at `replica_count`.

        `replica_count` must exclude the replicas that a reassignment is adding, as the partition leader's count
        does.
        """
        return min(self.image.log_config(topic.name).min_insync_replicas, replica_count)

    def spans_racks(self, topic: TopicImage, nodes: ReplicaIds, replica_count: int) -> bool:
        """Whether brokers are in min.insync.racks racks, capped at `replica_count`."""
        return spans(nodes, self.image.log_config(topic.name).min_insync_racks, replica_count, self.image)

    def is_enough(self, topic: TopicImage, isr: ReplicaIds, replica_count: int) -> bool:
        """Whether an ISR has the members and the racks that commit a record."""
        return len(isr) >= self.min_isr(topic, replica_count) and self.spans_racks(topic, isr, replica_count)

    def preferred_leaders(self, topic: TopicImage, replicas: ReplicaIds) -> ReplicaIds:
        """Return the replicas that should lead, best first."""
        return self.in_leader_rack(topic, replicas) or replicas[:1]

    def in_leader_rack(self, topic: TopicImage, replicas: ReplicaIds) -> ReplicaIds:
        """Return the replicas in preferred.leader.rack."""
        return in_rack(replicas, self.image.log_config(topic.name).preferred_leader_rack, self.image)

    def own_setting(self, topic: TopicImage, name: str) -> str | None:
        """Return a topic's override with the draft's changes."""
        key = TOPIC, topic.name, name
        return self._settings[key] if key in self._settings else self.image.own_config(topic.name).get(name)

    def _setting(self, topic: TopicImage, name: str) -> str:
        return topic_value(TOPIC_SETTINGS[name], self.image.own_config(topic.name), self.image.layers())[0]
