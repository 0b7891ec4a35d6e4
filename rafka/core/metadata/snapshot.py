"""Converts between the metadata image and the records of a metadata snapshot (KIP-630).

Applied to an empty image, the records of `records_of_image` reproduce the image, except for facts that only the log
has (registration offsets, owners of producer id blocks). Topics precede their partitions and settings; all other
records are independent. Source: Kafka's `MetadataImage.write`.
"""

from collections.abc import Iterable, Iterator, Sequence

from rafka.core.message import Message
from rafka.core.metadata.image import NO_BROKER, BrokerImage, ControllerImage, Image, TopicImage
from rafka.core.metadata.partition_image import PartitionImage
from rafka.core.shape import value
from rafka.core.stored.config_record import ConfigRecord
from rafka.core.stored.feature_level_record import FeatureLevelRecord
from rafka.core.stored.partition_record import PartitionRecord
from rafka.core.stored.producer_ids_record import ProducerIdsRecord
from rafka.core.stored.register_broker_record import BrokerEndpoint, BrokerFeature, RegisterBrokerRecord
from rafka.core.stored.register_controller_record import (
    ControllerEndpoint,
    ControllerFeature,
    RegisterControllerRecord,
)
from rafka.core.stored.topic_record import TopicRecord

_DATA = (
    "topics",
    "topics_by_id",
    "topic_configs",
    "broker_configs",
    "group_configs",
    "client_metrics_configs",
    "mirror_configs",
    "tenant_configs",
    "parsed_tenants",
    "brokers",
    "controllers",
    "features",
    "carried",
    "erasures",
    "next_producer_id",
    "restored_offset",
    "first_producer_id",
    "producer_id_blocks",
    "colliding",
    "replica_index",
)
"""The image fields that are derived from records."""
RANGE_PARTITIONS_MAX = 100


@value
class PartitionRange:
    """Up to RANGE_PARTITIONS_MAX partitions of a topic, beginning at the index `start`."""

    topic: TopicImage
    start: int

    def records(self) -> list[Message]:
        """Return the record of each partition."""
        partitions = self.topic.partitions[self.start : self.start + RANGE_PARTITIONS_MAX]
        return [whole_partition(self.topic, partition) for partition in partitions]


def records_of_image(image: Image) -> Iterator[Message]:
    """Return the records that make this image, in an order in which they can be applied."""
    for part in parts_of_image(image):
        yield from part.records() if isinstance(part, PartitionRange) else (part,)


def parts_of_image(image: Image) -> Iterator[Message | PartitionRange]:
    """Yield the records of `records_of_image`, but with ranges in place of the partitions' records.

    A list of the parts is made quickly, and is not affected by later changes of the image.
    """
    for name, level in image.features.items():
        yield FeatureLevelRecord(name=name, feature_level=level)
    for broker in image.brokers.values():
        yield _broker(broker)
    for controller in image.controllers.values():
        yield controller_record(controller)
    for topic in image.topics.values():
        yield TopicRecord(name=topic.name, topic_id=topic.topic_id)
        frozen_topic = TopicImage(topic.name, topic.topic_id, topic.partitions.copy())
        for start in range(0, len(topic.partitions), RANGE_PARTITIONS_MAX):
            yield PartitionRange(frozen_topic, start)
    for resource_type, configs in image.configs().items():
        for resource, settings in configs.items():
            for name, text in settings.items():
                yield ConfigRecord(resource_type=resource_type, resource_name=resource, name=name, value=text)
    yield from image.carried.values()  # the records that the image keeps verbatim, such as credentials
    # A cluster that was restored from a backup has a first producer id, below which no id is valid.
    if image.first_producer_id:
        yield ProducerIdsRecord(
            broker_id=NO_BROKER, broker_epoch=image.restored_offset, next_producer_id=image.first_producer_id
        )
    if image.next_producer_id > image.first_producer_id:  # Kafka requires each of these records to advance
        yield ProducerIdsRecord(broker_id=NO_BROKER, next_producer_id=image.next_producer_id)


def restore(image: Image, records: Iterable[Message], offset: int) -> None:
    """Replace an image's content with a snapshot that ends at `offset`, and record the differences in `changes`."""
    new = Image(image.node_id, image.static, image.data_dir, may_pack=image.may_pack)
    if image.replica_index is not None:
        new.index_replicas()
    for record in records:
        new.apply(record, offset)
    _compare(image, new)
    for name in _DATA:
        setattr(image, name, getattr(new, name))
    image.applied, image.offset = offset + 1, offset
    image.acls.tenant_admins = new.acls.tenant_admins
    image.acls.replace(new.acls.by_id, offset)
    image.forget_log_configs()
    image.forget_node_facts()


def _compare(old: Image, new: Image) -> None:
    """Add the differences between two images to the old image's `changes`, on which the node then acts.

    `led` lists the changed partitions, and `unclean` those that may have had an unclean leader. `configured` lists
    the topics whose settings or erasures (orders to remove a key's records) may differ, and "" for broker settings.
    """
    changes = old.changes
    changes.is_unseen = changes.quotas = True
    changes.deleted += [topic for topic in old.topics.values() if topic.topic_id not in new.topics_by_id]
    for topic in new.topics.values():
        former = old.topics_by_id.get(topic.topic_id)
        before: Sequence[PartitionImage] = () if former is None else former.partitions
        for old_partition, partition in zip(before, topic.partitions, strict=False):
            if partition != old_partition:
                changes.led.append((topic, partition.index))
                if partition.leader_epoch != old_partition.leader_epoch:
                    changes.unclean.append((topic, partition.index))  # the leaders in between are unknown
        changes.created += ((topic, index) for index in range(len(before), len(topic.partitions)))
        is_erased = topic.name in old.erasures or topic.name in new.erasures  # its logs need the new list
        if is_erased or old.topic_configs.get(topic.name) != new.topic_configs.get(topic.name):
            changes.configured.append(topic.name)
    if old.broker_configs != new.broker_configs:
        changes.configured.append("")
    ids = sorted({*old.brokers, *new.brokers})
    changes.brokers += [node_id for node_id in ids if old.brokers.get(node_id) != new.brokers.get(node_id)]


def _broker(broker: BrokerImage) -> RegisterBrokerRecord:
    return RegisterBrokerRecord(
        broker_id=broker.node_id,
        incarnation_id=broker.incarnation_id,
        broker_epoch=broker.epoch,
        end_points=[
            BrokerEndpoint(name=e.name, host=e.host, port=e.port, security_protocol=e.security_protocol)
            for e in broker.endpoints
        ],
        features=[
            BrokerFeature(name=name, min_supported_version=low, max_supported_version=high)
            for name, (low, high) in broker.features.items()
        ],
        rack=broker.rack,
        fenced=broker.fenced,
        in_controlled_shutdown=broker.in_controlled_shutdown,
        log_dirs=list(broker.directories),
        cordoned_log_dirs=None if broker.cordoned is None else list(broker.cordoned),
    )


def controller_record(controller: ControllerImage) -> RegisterControllerRecord:
    """Return the record that registers a controller."""
    return RegisterControllerRecord(
        controller_id=controller.node_id,
        incarnation_id=controller.incarnation_id,
        end_points=[
            ControllerEndpoint(name=e.name, host=e.host, port=e.port, security_protocol=e.security_protocol)
            for e in controller.endpoints
        ],
        features=[
            ControllerFeature(name=name, min_supported_version=low, max_supported_version=high)
            for name, (low, high) in controller.features.items()
        ],
    )


def whole_partition(topic: TopicImage, partition: PartitionImage) -> PartitionRecord:
    """Return the record that has all of a partition's state."""
    return PartitionRecord(
        partition_id=partition.index,
        topic_id=topic.topic_id,
        replicas=list(partition.replicas),
        isr=list(partition.isr),
        removing_replicas=list(partition.removing_replicas),
        adding_replicas=list(partition.adding_replicas),
        leader=partition.leader,
        leader_recovery_state=partition.leader_recovery_state,
        leader_epoch=partition.leader_epoch,
        partition_epoch=partition.partition_epoch,
        directories=list(partition.directories),
        eligible_leader_replicas=list(partition.elr) or None,
        last_known_elr=list(partition.last_known_elr) or None,
    )
