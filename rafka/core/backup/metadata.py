"""The metadata that a restore point keeps, and the metadata of a new cluster that is restored from it.

Topics keep their ids, on which encrypted batches depend. The new cluster has no nodes yet, and nothing that would
let it act in the name of the original cluster: no backup, no mirror, no receipts, and no list of the original's
objects. A diskless topic becomes a tiered topic with replicas, because its newest records are restored to disks.

A restore point is a consistent state of the cluster in a backup. A *cut* says which offsets of a partition it has.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from rafka.core.backup.choice import topics_left_out
from rafka.core.backup.reads import BackupError
from rafka.core.backup.rows import Cut, LogKey
from rafka.core.config.remote.store import BACKUP_ENABLE
from rafka.core.config.remote.tiering import DISKLESS, IS_TIERED, check_tiering, is_diskless, is_tiered
from rafka.core.config.resolve import effective
from rafka.core.config.resource_types import BROKER, MIRROR, RECEIPT_FACTS, TOPIC
from rafka.core.config.security.erasures import STORED
from rafka.core.config.topic import MIRROR_STATE, READ_ONLY, RECEIPTS
from rafka.core.config.transfers import TRANSFERS, SettingFate
from rafka.core.errors import ConfigError
from rafka.core.message import Message
from rafka.core.message.base import replaced
from rafka.core.metadata.image import NO_BROKER, NO_LEADER, Image
from rafka.core.metadata.opaque_records import ERASURE, STORE_FACTS, TIERING_END
from rafka.core.metadata.records import decode, encode
from rafka.core.metadata.snapshot import records_of_image
from rafka.core.metadata.topics.histories import earlier_ids, history_records
from rafka.core.metadata.topics.names import AUDIT_TOPIC, INTERNAL_TOPICS, REMOTE_EXTENTS, TRANSACTION_STATE
from rafka.core.stored.config_record import ConfigRecord
from rafka.core.stored.partition_record import PartitionRecord
from rafka.core.stored.producer_ids_record import ProducerIdsRecord
from rafka.core.stored.register_broker_record import RegisterBrokerRecord
from rafka.core.stored.register_controller_record import RegisterControllerRecord
from rafka.core.stored.topic_record import TopicRecord
from rafka.core.types import ZERO_UUID, NodeId

NOT_COPIED: Final = (TRANSACTION_STATE, REMOTE_EXTENTS)
"""Topics that are not backed up: a point has no undecided transaction, and has its own copies of tiered records."""
DISKLESS_REPLICAS: Final = 3
RETENTION: Final = "retention.ms"
_TIES: Final = ("rafka.mirror.", "rafka.fork.", TIERING_END, ERASURE + STORED)
"""The name prefixes of the settings that tie a topic to another topic, or to its objects in the store."""


def kept_metadata(image: Image) -> list[bytes]:
    """Encode what a restore point keeps of an image."""
    nodes = (RegisterBrokerRecord, RegisterControllerRecord)
    return [encode(record) for record in records_of_image(image) if not isinstance(record, nodes)]


def image_of(metadata: Iterable[bytes]) -> Image:
    """Return the image of a restore point. Raises BackupError."""
    records = [decode(encoded) for encoded in metadata]
    if None in records:
        raise BackupError("the restore point has metadata of a later Rafka: use that one")
    return _folded(record for record in records if record is not None)


def restored_image(old: Image, cuts: Iterable[Cut], brokers: Sequence[int]) -> Image:
    """Return the first metadata of a cluster with these brokers, each of which has all records of its replicas."""
    return _folded(_restored_records(old, {cut.key: cut for cut in cuts}, sorted(brokers)))


def suspend_retention(image: Image) -> None:
    """Switch off retention by age in a restored cluster.

    The first retention check would otherwise delete old records before an operator could change the setting.
    """
    for name in [topic for topic in image.topics if topic == AUDIT_TOPIC or topic not in INTERNAL_TOPICS]:
        image.apply(ConfigRecord(resource_type=TOPIC, resource_name=name, name=RETENTION, value="-1"))


def make_tiered(image: Image, name: str) -> bool:
    """Switch a restored topic's tiering on. Return False if it is on already, or other settings forbid it."""
    topic_config = image.own_config(name)
    if is_tiered(topic_config):
        return False
    try:
        check_tiering(effective({**topic_config, IS_TIERED: "true"}, image.layers()))
    except ConfigError:
        return False
    image.apply(ConfigRecord(resource_type=TOPIC, resource_name=name, name=IS_TIERED, value="true"))
    return True


def first_state(key: LogKey, replicas: list[int], leader_epoch: int) -> PartitionRecord:
    """Return a restored partition, all of whose replicas have the same log."""
    return PartitionRecord(
        topic_id=key[0],
        partition_id=key[1],
        replicas=replicas,
        isr=replicas,
        leader=NO_LEADER,
        leader_epoch=leader_epoch,
        partition_epoch=0,
        directories=[ZERO_UUID] * len(replicas),
    )


def switched_off(old: Image) -> list[str]:
    """Return a sentence for each feature of the original cluster that the restored one does not continue."""
    configs = old.topic_configs
    receipts = [name for name, config in configs.items() if config.get(RECEIPTS) == "on"]
    nodes = [name for name in old.broker_configs if name]
    changes = (
        ("mirrors are removed, and their topics take writes", list(old.mirror_configs)),
        (
            "the backup leaves out the records of these topics, so they are empty",
            sorted(topics_left_out(old)),
        ),
        ("receipts are off", receipts),
        (
            "diskless topics are tiered ones",
            [name for name, config in configs.items() if is_diskless(config)],
        ),
        ("the settings of single brokers are left out", nodes),
    )
    return [f"{change}: {', '.join(names)}" for change, names in changes if names]


def _folded(records: Iterable[Message]) -> Image:
    image = Image(NodeId(NO_BROKER), {}, "")
    for record in records:
        image.apply(record)
    return image


def _restored_records(
    old: Image, cuts: dict[tuple[bytes, int], Cut], brokers: list[int]
) -> Iterator[Message]:
    """Yield the metadata records of the new cluster.

    The image ignores those that belong to a topic which is left out.
    """
    old_brokers = {
        node for topic in old.topics.values() for partition in topic.partitions for node in partition.replicas
    }
    keeps_replicas = old_brokers == set(brokers)
    next_broker = 0
    for record in records_of_image(old):
        if isinstance(record, PartitionRecord) and (cut := cuts.get((record.topic_id, record.partition_id))):
            replicas = [node_id for node_id in record.replicas if node_id not in record.removing_replicas]
            was_diskless = is_diskless(old.own_config(old.topics_by_id[record.topic_id].name))
            if was_diskless or not keeps_replicas:
                count = min(DISKLESS_REPLICAS if was_diskless else len(replicas), len(brokers))
                replicas = [brokers[(next_broker + step) % len(brokers)] for step in range(count)]
                next_broker += 1
            yield first_state(cut.key, replicas, max(record.leader_epoch, cut.last_epoch))
        elif isinstance(record, ConfigRecord) and (record.name, record.value) == (DISKLESS, "true"):
            yield replaced(record, name=IS_TIERED)
        elif _is_restored(record, old):
            yield record
    for name in old.topics:
        # The mirror's marks, which are not restored, may be the only source of these ids.
        if ids := earlier_ids(old, name):
            yield from history_records(old, name, ids)
    yield ProducerIdsRecord(broker_id=NO_BROKER, next_producer_id=old.next_producer_id)


def _is_restored(record: Message, old: Image) -> bool:
    """Return whether a record passes to the new cluster unchanged."""
    if isinstance(record, TopicRecord):
        return record.name not in NOT_COPIED
    if not isinstance(record, ConfigRecord):
        return not isinstance(record, PartitionRecord | ProducerIdsRecord)
    resource_type, resource, name = record.resource_type, record.resource_name, record.name
    if resource_type == BROKER:
        return not resource and name != BACKUP_ENABLE
    if resource_type == TOPIC:
        # TRANSFERS says of each topic setting whether it STAYS behind. Other names are the controller's bookkeeping.
        if name not in TRANSFERS:
            return not name.startswith(_TIES)
        is_frozen_by_mirror = name == READ_ONLY and MIRROR_STATE in old.own_config(resource)
        return TRANSFERS[name].cluster_restore is not SettingFate.STAYS and not is_frozen_by_mirror
    return resource_type not in (MIRROR, RECEIPT_FACTS, STORE_FACTS)
