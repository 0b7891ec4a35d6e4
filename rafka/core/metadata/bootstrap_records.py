"""The records that a node appends before it serves: the cluster's first records and its own registration.

A new log gets the metadata.version. A multi-node cluster also enables eligible leader replicas (ELR, KIP-966)
and sets a cluster-wide min.insync.replicas: nodes that used their own static values would disagree on the
eligible leaders.

A standalone node registers itself unfenced, since writing the record proves that it is alive. It registers
again only if its listeners, rack, directory or features have changed. It also elects itself for leaderless
partitions.

A new cluster and a node that stands alone enable the coordinator features, since no other node has to read their
records. With features.auto.upgrade.enable=false they do not, and a standalone node keeps them out of its registration.

Sources: `BootstrapMetadata`, `ActivationRecordsGenerator` and `ClusterControlManager.registerBroker` of Kafka 4.4.
"""

from collections.abc import Sequence
from typing import Final

from rafka.core.config.broker import AUTO_UPGRADE, BROKER_SETTINGS
from rafka.core.config.resource_types import BROKER
from rafka.core.config.settings import Listener, Settings
from rafka.core.errors import RafkaError
from rafka.core.machine import Entropy
from rafka.core.message import Message
from rafka.core.metadata.configs.encryption import registered_features
from rafka.core.metadata.features import (
    COORDINATOR_LEVELS,
    ELR_FEATURE,
    LEVEL_MAX,
    METADATA_FEATURE,
    RELEASE_FEATURE,
)
from rafka.core.metadata.image import NO_LEADER, BrokerImage, Endpoint, Image, registered
from rafka.core.metadata.records import METADATA_VERSION
from rafka.core.stored.config_record import ConfigRecord
from rafka.core.stored.feature_level_record import FeatureLevelRecord
from rafka.core.stored.register_broker_record import BrokerEndpoint, BrokerFeature, RegisterBrokerRecord
from rafka.core.types import ZERO_UUID, Uuid

MIN_ISR: Final = "min.insync.replicas"
_BASE_LEVELS: Final = {METADATA_FEATURE: METADATA_VERSION, ELR_FEATURE: 1}
FIRST_LEVELS: Final = _BASE_LEVELS | COORDINATOR_LEVELS
"""The feature levels of a new cluster."""


def boot_records(
    image: Image, settings: Settings, entropy: Entropy, directory: Uuid, listeners: Sequence[Listener]
) -> list[Message]:
    """Return the records to append before the node serves, possibly none.

    `listeners` has the addresses that clients and brokers can dial.

    Raises: RafkaError if the log has a metadata.version that this broker does not know.
    """
    records: list[Message] = []
    level = image.features.get(METADATA_FEATURE)
    if level is None:
        records.append(FeatureLevelRecord(name=METADATA_FEATURE, feature_level=METADATA_VERSION))
    elif level > LEVEL_MAX:
        raise RafkaError(
            f"the metadata log is at {METADATA_FEATURE} {level}, and this broker knows up to {LEVEL_MAX}: "
            "start the version that wrote it"
        )
    wanted = _registration(image, settings, entropy, directory, listeners)
    current = image.brokers.get(image.node_id)
    if current is None or not _is_same(current, wanted):
        wanted.broker_epoch = image.offset + 1 + len(records)
        records.append(wanted)
        current = registered(wanted, wanted.broker_epoch)
    records += upgrade_records(image, settings)
    if any(
        partition.leader == NO_LEADER for topic in image.topics.values() for partition in topic.partitions
    ):
        records += _elections(image, current)
    return records


def upgrade_records(image: Image, settings: Settings) -> list[Message]:
    """Return the records that raise the coordinator features; none if any other node is registered."""
    if any(node_id != image.node_id for node_id in (*image.brokers, *image.controllers)):
        return []
    return coordinator_records(image, settings)


def coordinator_records(image: Image, settings: Settings) -> list[Message]:
    """Return the records that raise the coordinator features, unless the settings forbid that."""
    if not _may_upgrade(settings):
        return []
    return [
        FeatureLevelRecord(name=name, feature_level=level)
        for name, level in COORDINATOR_LEVELS.items()
        if image.features.get(name, 0) < level
    ]


def _may_upgrade(settings: Settings) -> bool:
    return settings.given.get(AUTO_UPGRADE) != "false"


def _elections(image: Image, itself: BrokerImage) -> list[Message]:
    """Elect a standalone node for partitions that lost their leader when it was unregistered or left a cluster."""
    from rafka.core.metadata.draft import Draft
    from rafka.core.metadata.nodes.broker_transitions import elect_leaderless

    draft = Draft(image)
    draft.suppose(itself.node_id, itself)
    elect_leaderless(draft)
    return draft.records


def cluster_records(settings: Settings) -> list[Message]:
    """Return the first records of a cluster of several nodes."""
    levels = FIRST_LEVELS if _may_upgrade(settings) else _BASE_LEVELS
    return [
        *(FeatureLevelRecord(name=name, feature_level=level) for name, level in levels.items()),
        cluster_min_isr_record(settings),
    ]


def cluster_min_isr_record(settings: Settings) -> ConfigRecord:
    """Return the record that makes this node's min.insync.replicas the cluster-wide default."""
    static = settings.given.get(MIN_ISR, BROKER_SETTINGS[MIN_ISR].default)
    return ConfigRecord(resource_type=BROKER, resource_name="", name=MIN_ISR, value=static)


def _registration(
    image: Image, settings: Settings, entropy: Entropy, directory: Uuid, listeners: Sequence[Listener]
) -> RegisterBrokerRecord:
    of_controllers = settings.membership.controller_names  # hidden from clients and other brokers
    return RegisterBrokerRecord(
        broker_id=image.node_id,
        incarnation_id=Uuid(entropy.bytes(16)),
        end_points=[
            BrokerEndpoint(
                name=listener.name,
                host=listener.host,
                port=listener.port,
                security_protocol=listener.protocol_id,
            )
            for listener in listeners
            if listener.name not in of_controllers
        ],
        features=[
            BrokerFeature(name=name, min_supported_version=low, max_supported_version=high)
            for name, (low, high) in registered_features(settings).items()
            # Only other nodes read the release, and a standalone node registers anew when it joins them.
            if name != RELEASE_FEATURE
            and (name not in COORDINATOR_LEVELS or name in image.features or _may_upgrade(settings))
        ],
        rack=settings.broker_rack,
        fenced=False,
        log_dirs=[] if directory == ZERO_UUID else [directory],
    )


def _is_same(current: BrokerImage, wanted: RegisterBrokerRecord) -> bool:
    endpoints = tuple(Endpoint(e.name, e.host, e.port, e.security_protocol) for e in wanted.end_points)
    features = {f.name: (f.min_supported_version, f.max_supported_version) for f in wanted.features}
    registration = (current.endpoints, current.rack, current.directories, current.features, current.fenced)
    return registration == (endpoints, wanted.rack, tuple(wanted.log_dirs), features, False)
