"""Applies changes of the committed metadata to the partitions, replicas, coordinators and settings of a node.

Source: Kafka's `BrokerMetadataPublisher`.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING

from rafka.core.machine import Outbox
from rafka.core.metadata.image import Image
from rafka.core.node.config.dynamic import DynamicConfig
from rafka.core.node.coordinators.table import Coordinators
from rafka.core.node.partition_events import PartitionEvents
from rafka.core.node.partitions import Partitions
from rafka.core.node.receipts.routes import ReceiptRoutes
from rafka.core.node.replicas.manager import ReplicaManager
from rafka.core.script import run
from rafka.core.shape import field, mutable
from rafka.core.types import Now

if TYPE_CHECKING:
    from rafka.core.node.cluster.membership import ClusterMembership


@mutable(repr=False)
class MetadataPublisher:
    """The parts of a node that depend on the image. member: None on a single node."""

    out: Outbox
    image: Image
    partitions: Partitions
    replicas: ReplicaManager
    coordinators: Coordinators
    events: PartitionEvents
    dynamic: DynamicConfig
    receipts: ReceiptRoutes
    member: "ClusterMembership | None"
    observers: list[Callable[[Image], None]] = field(factory=list)
    """Called when the image is first applied, and with each later `image.changes`."""

    def begin(self, now: Now) -> None:
        """Apply the whole image, once start-up has opened the logs."""
        self.dynamic.apply(self.image, self.out, now)
        self.events.leadership_changed(self.replicas.begin(now), now)
        for observer in self.observers:
            observer(self.image)
        self.receipts.configured(list(self.image.topic_configs), now)

    def publish(self, now: Now) -> None:
        """Apply the image's changes, and clear them."""
        image, changes = self.image, self.image.changes
        for topic in changes.deleted:
            self._delete(topic.name, now)
            self.replicas.deleted(topic.topic_id)
        # Configs come before roles: a new ISR was decided under the new min.insync.replicas.
        names = list(dict.fromkeys(changes.configured))
        if "" in names:
            names = list(image.topics)
            self.dynamic.apply(image, self.out, now)
        for name in names:
            self.partitions.configure(name, image.log_config(name))
        for topic, index in changes.created:
            exists = image.topic_by_id(topic.topic_id) is topic
            if exists and topic.partitions[index].replicas == (image.node_id,):
                config = image.log_config(topic.name)
                partition = self.partitions.create(topic.name, topic.topic_id, index, config)
                self.partitions.open(partition)
                self.coordinators.partition_created(partition, now)
        if self.member is not None:
            for topic, index in changes.led:
                self.member.offline_replicas.learned(topic.topic_id, index)
        self.events.leadership_changed(self.replicas.follow(now), now)
        self.coordinators.metadata_changed(now)
        for observer in self.observers:
            observer(image)
        self.receipts.configured(names, now)
        changes.clear()

    def _delete(self, topic: str, now: Now) -> None:
        for partition in self.partitions.close(topic):
            run(partition.log.destroy(), self.out)
            self.replicas.forget(partition)
            self.events.deleted(partition, now)
        self.coordinators.topic_deleted(topic, now)
