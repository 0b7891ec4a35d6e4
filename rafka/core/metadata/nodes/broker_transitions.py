"""Broker state transitions and their effects on partitions.

Each function adds the partition changes and the registration change of one transition to a draft, which collects
the records of one controller decision. The records are ordered so that none shows a fenced leader: a broker leaves
its partitions before it is fenced, and is unfenced before it leads. `draft.suppose` lets the partition changes see
the broker's new state before its record is added.

A partition *compares logs* if, when neither its ISR nor its eligible leader replicas (ELR) can lead, the controller
elects the replica with the longest log (`partitions/log_comparison.py`). The candidates for that are the ELR and
the last known ELR.

Source: `ReplicationControlManager.handleBroker…` of Kafka 4.4; KIP-631, KIP-841 (controlled shutdown), KIP-858
(directories), KIP-966 (unclean shutdown).
"""

from collections.abc import Collection, Iterable

from rafka.core.metadata.draft import Draft
from rafka.core.metadata.image import FENCE, NO_LEADER, UNFENCE, BrokerImage, TopicImage
from rafka.core.metadata.nodes.directories import LOST
from rafka.core.metadata.partition_image import PartitionImage
from rafka.core.metadata.partitions.partition_change import ElectionType, PartitionChange
from rafka.core.shape import evolve
from rafka.core.stored.broker_registration_change_record import BrokerRegistrationChangeRecord
from rafka.core.stored.unregister_broker_record import UnregisterBrokerRecord
from rafka.core.types import Uuid


def fence(draft: Draft, broker: BrokerImage) -> None:
    """Remove a broker from all ISRs and fence it."""
    draft.suppose(broker.node_id, evolve(broker, fenced=True))
    leave_isrs(draft, broker.node_id)
    draft.add(_change(broker, fenced=FENCE))


def unfence(draft: Draft, broker: BrokerImage) -> None:
    """Unfence a broker, which may give leaderless partitions a leader."""
    draft.add(_change(broker, fenced=UNFENCE))
    for topic, partition in draft.partitions_on(broker.node_id):
        if partition.leader == NO_LEADER:
            change_of(draft, topic, partition).decide()
    # Any broker can lead a diskless partition.
    for name in draft.image.topic_configs:
        topic = draft.image.topics[name]
        for index in range(len(topic.partitions)) if draft.is_diskless(topic) else ():
            if (partition := draft.partition(topic, index)).leader == NO_LEADER:
                change_of(draft, topic, partition).decide()


def elect_leaderless(draft: Draft) -> None:
    """Elect a leader for each leaderless partition that has a candidate."""
    for topic, partition in draft.partitions():
        if partition.leader == NO_LEADER:
            change_of(draft, topic, partition).decide()


def begin_controlled_shutdown(draft: Draft, broker: BrokerImage) -> None:
    """Take a broker that is about to stop out of all ISRs, while it still runs."""
    draft.add(_change(broker, in_controlled_shutdown=1))
    leave_isrs(draft, broker.node_id)


def unregister(draft: Draft, broker: BrokerImage) -> None:
    """Unregister a broker and remove it from all ISRs and ELRs."""
    draft.suppose(broker.node_id, None)
    leave_isrs(draft, broker.node_id)
    for topic, partition in draft.partitions_on(broker.node_id):
        if broker.node_id in partition.elr:
            change_of(draft, topic, partition, lost=(broker.node_id,)).decide()
    erase(draft, broker.node_id)
    replace_disks(draft, broker, ())  # its old directories are unknown when it registers again
    draft.add(UnregisterBrokerRecord(broker_id=broker.node_id, broker_epoch=broker.epoch))


def replace_incarnation(draft: Draft, node_id: int, *, was_clean: bool) -> None:
    """End the previous incarnation of a registering broker. The caller adds the new registration.

    `was_clean` says that the broker shut down with all data synced. Otherwise it may have lost acknowledged
    records, and leaves all ELRs. Even after a clean shutdown it leaves the ELRs of partitions with flush=fsync that
    compare logs: files may have been removed meanwhile, and the comparison elects the broker just as surely if they
    were not.
    """
    draft.suppose(node_id, None)
    for topic, partition in draft.partitions_on(node_id):
        if node_id in partition.isr or node_id in partition.elr:
            is_compared = draft.compares_logs(partition) and draft.image.log_config(topic.name).flush_fsync
            is_eligible = was_clean and not is_compared
            lost = () if is_eligible or not draft.has_elr else (node_id,)
            if node_id in partition.isr or lost:
                change_of(draft, topic, partition, leaves=node_id, lost=lost).decide()


def erase(draft: Draft, node_id: int) -> None:
    """Remove a broker whose disk was replaced or reset from all last known ELRs. It has left all ISRs and ELRs."""
    # A last leader may have stopped being a replica, so all partitions are scanned. Disks are replaced rarely.
    for topic, partition in draft.partitions():
        if node_id in partition.last_known_elr and draft.compares_logs(partition):
            change = change_of(draft, topic, partition)
            change.erased = (node_id,)
            change.decide()


def replace_disks(draft: Draft, broker: BrokerImage, directories: Collection[Uuid]) -> None:
    """Mark the replicas of a failed disk as empty when a broker returns with other disks.

    The replicas are assigned to the old directory, which no longer exists. Otherwise the last leader would be
    elected again with an empty log. `broker` is the previous incarnation. `directories` has the directories of the
    new incarnation, and is empty if there is none yet.
    """
    if not broker.directories or any(directory in directories for directory in broker.directories):
        return
    for topic, partition in draft.partitions_on(broker.node_id):
        if partition.directory_of(broker.node_id) == LOST:
            change = change_of(draft, topic, partition)
            change.directories = {broker.node_id: broker.directories[0]}
            change.decide()


def lose_directories(draft: Draft, broker: BrokerImage, offline: Collection[Uuid]) -> None:
    """Take the replicas in failed directories out of all ISRs. `broker` must include the draft's changes.

    A broker without any online directory is fenced by its heartbeat instead, since no record can hold an empty
    list.
    """
    failed = [directory for directory in broker.directories if directory in offline]
    online = [directory for directory in broker.directories if directory not in failed]
    if not failed or not online:
        return
    node_id = broker.node_id
    draft.suppose(node_id, evolve(broker, directories=tuple(online)))
    for topic, partition in draft.partitions_on(node_id):
        if partition.directory_of(node_id) in failed:
            change_of(draft, topic, partition, leaves=node_id).decide()
    draft.suppose(node_id, broker)
    draft.add(_change(broker, log_dirs=online))


def cordon_directories(draft: Draft, broker: BrokerImage, cordoned: Iterable[Uuid]) -> None:
    """Record a broker's cordoned directories if they have changed."""
    wanted = list(cordoned)
    if sorted(wanted) != sorted(broker.cordoned or ()):
        draft.add(_change(broker, cordoned_log_dirs=wanted))


def leave_isrs(draft: Draft, node_id: int) -> None:
    """Remove a broker from every ISR and elect new leaders for its partitions."""
    for topic, partition in draft.partitions_on(node_id):
        if node_id in partition.isr:
            change_of(draft, topic, partition, leaves=node_id).decide()


def change_of(
    draft: Draft,
    topic: TopicImage,
    partition: PartitionImage,
    *,
    leaves: int = NO_LEADER,
    lost: tuple[int, ...] = (),
) -> PartitionChange:
    """Return a partition change with the election type that the topic allows.

    `leaves` is a broker that leaves the ISR, and `lost` has the replicas that may have lost records. If the
    partition compares logs, an unclean election is left to that comparison.
    """
    change = PartitionChange(draft, topic, partition, lost=lost)
    if draft.allows_unclean(topic) and not draft.compares_logs(partition):
        change.election = ElectionType.UNCLEAN
    if leaves in partition.isr:
        change.isr = tuple(node_id for node_id in partition.isr if node_id != leaves)
    return change


def _change(
    broker: BrokerImage,
    *,
    fenced: int = 0,
    in_controlled_shutdown: int = 0,
    log_dirs: list[Uuid] | None = None,
    cordoned_log_dirs: list[Uuid] | None = None,
) -> BrokerRegistrationChangeRecord:
    return BrokerRegistrationChangeRecord(
        broker_id=broker.node_id,
        broker_epoch=broker.epoch,
        fenced=fenced,
        in_controlled_shutdown=in_controlled_shutdown,
        log_dirs=log_dirs,
        cordoned_log_dirs=cordoned_log_dirs,
    )
