"""Checks the replicas of several clusters after each turn of a node. `workload.py` lists the promises."""

from collections.abc import Iterable

from rafka.client.offsets import Position, TopicPartition
from rafka.core.config.topic import MIRROR_STATE, MIRRORING
from rafka.core.metadata.image import Image
from rafka.core.metadata.mirrors.model import SAVED_SUFFIX, MirrorFact, fact, source_id
from rafka.core.node.node import Node
from rafka.core.replication.partition import Partition
from rafka.core.types import Uuid
from rafka.sim.mirrors.history import PartitionHistory, StoredBatch, StoredRecord, stored_batches
from rafka.sim.oracles.allowances import COMPACTED_AWAY, GAP_IN_CHAIN, PARTED_UNSEEN, UNCONFIRMED
from rafka.sim.oracles.ledger import Ledger, Violation
from rafka.sim.oracles.node_probe import OPENED
from rafka.sim.world.disk import SimDisk

SeenReplicas = dict[Partition, tuple[int, ...]]


class MirrorOracle:
    """The histories of all partitions, by topic id and index. Methods raise Violation."""

    def __init__(self, ledger: Ledger) -> None:
        self.ledger = ledger
        self.histories: dict[tuple[Uuid, int], PartitionHistory] = {}
        self.has_forked = False
        """Whether a failover or a restore has happened."""
        self.compacted_away: set[tuple[str, int]] = set()
        """The partitions and offsets of all values of the keys for which COMPACTED_AWAY or UNCONFIRMED was needed."""
        self._given_up: list[tuple[PartitionHistory, StoredRecord]] = []
        self._own_deletions: set[Partition] = set()
        """The replicas that began to raise their log start before they copied, and have not finished."""

    def named(self, place: TopicPartition, cluster: str = "") -> list[PartitionHistory]:
        """Return the histories under a name, in one cluster or in all. A recreated topic comes last."""
        key = str(place)
        return [one for one in self.histories.values() if one.key == key and cluster in ("", one.cluster)]

    # ---- after each turn -----------------------------------------------------------------------------

    def turned(self, cluster: str, node: Node, disk: SimDisk, seen: SeenReplicas) -> None:
        """Check the replicas of a node that have changed. seen: their state at the last call."""
        if node.startup.stage not in OPENED:
            return
        for partition in [one for one in seen if one.topic_id not in node.image.topics_by_id]:
            del seen[partition]
            self._deleted(partition, disk)
        for partition in node.partitions:
            log = partition.log
            state = (
                partition.high_watermark,
                log.log_start_offset,
                node.image.offset,
                partition.following is None,
                partition in self._own_deletions and not log.start_checkpoint.updates,
            )
            if (
                seen.get(partition) == state
                or log.is_offline
                or log.is_truncating
                or node.replicas.is_opening(partition)
            ):
                continue
            seen[partition] = state
            if (
                not partition.topic.startswith("__")
                and node.image.topic_by_id(partition.topic_id) is not None
            ):
                self._check(self._history(cluster, partition), partition, node.image, disk)

    def _deleted(self, partition: Partition, disk: SimDisk) -> None:
        """Take what a leader has committed in the turn that deleted its topic."""
        history, log = self.histories.get((partition.topic_id, partition.index)), partition.log
        if (
            history is not None
            and not log.config.is_mirrored
            and partition.leader_epoch >= history.leader_epoch
        ):
            for stored in stored_batches(log, disk, history.end, partition.high_watermark):
                stored.before = history.newest
                history.add(stored, stored)

    def _history(self, cluster: str, partition: Partition) -> PartitionHistory:
        place = partition.topic_id, partition.index
        if place not in self.histories:
            key = f"{partition.topic}-{partition.index}"
            self.histories[place] = PartitionHistory(cluster, key, partition.log.config.cleanup_compact)
        return self.histories[place]

    def _check(self, history: PartitionHistory, partition: Partition, image: Image, disk: SimDisk) -> None:
        topic, index, log = partition.topic, partition.index, partition.log
        state = image.own_config(topic).get(MIRROR_STATE)
        source = self.histories.get((source_id(image, topic), index)) if state else None
        # A pass of this cluster's own retention may outlast the rewind that makes the topic a mirror.
        is_copying = state == MIRRORING and not fact(image, topic, index, MirrorFact.REWIND)
        if not is_copying and log.start_checkpoint.updates:
            self._own_deletions.add(partition)
        if is_copying and partition not in self._own_deletions and log.log_start_offset > history.start:
            self.ledger.count("MR3")
            if source is None or log.log_start_offset > source.start:
                raise Violation("MR3", f"{history} starts at {log.log_start_offset}, after its source")
        if not log.start_checkpoint.updates:
            self._own_deletions.discard(partition)
        history.start = max(history.start, log.log_start_offset)
        history.skipped.add(fact(image, topic, index, MirrorFact.SKIPPED))
        history.revived.update(fact(image, topic, index, MirrorFact.REVIVED)[1:])
        history.unproven.update(fact(image, topic, index, MirrorFact.UNPROVEN)[1:])
        history.diverged.update(fact(image, topic, index, MirrorFact.DIVERGED)[:1])
        if partition.following is not None or partition.leader_epoch < history.cut_epoch:
            return
        is_newest = partition.leader_epoch >= history.leader_epoch
        history.leader_epoch = max(history.leader_epoch, partition.leader_epoch)
        if fact(image, topic, index, MirrorFact.DIVERGED) and not (
            source and (source.has_lost or history.has_lost)
        ):
            raise Violation("MR2", f"{history} has stopped as diverged, and its source has lost nothing")
        for offset in fact(image, topic, index, MirrorFact.REWIND) if is_newest else ():
            self._rewound(history, offset, partition.leader_epoch)
        own_from = fact(image, topic, 0, MirrorFact.EPOCH) if state != MIRRORING else ()
        for stored in stored_batches(log, disk, history.end, partition.high_watermark):
            if state is None or (own_from and stored.header.leader_epoch >= own_from[0]):
                stored.before = history.newest
                history.add(_again(stored, history), stored)
            else:
                history.add(self._original(stored, history, source), stored)
        history.deleted.update(one for one in history.batches() if one.end <= log.log_start_offset)

    def _rewound(self, history: PartitionHistory, offset: int, leader_epoch: int) -> None:
        before = [one for one in history.needed() if one.offset in history.offsets]
        history.cut(offset)
        history.cut_epoch = leader_epoch
        kept = set(history.visible())
        self._given_up += [(history, one) for one in before if one not in kept]

    def _original(
        self, copy: StoredBatch, history: PartitionHistory, source: PartitionHistory | None
    ) -> StoredBatch:
        """Return the source's batch that a mirror has committed."""
        self.ledger.count("MR1")
        where = f"offset {copy.header.base_offset} of {history}"
        known = [] if source is None else source.ever.get(copy.end, [])
        found = [one for one in known if copy.is_copy_of(one, is_compacted=history.is_compacted)]
        if not found and copy.header.resets_producers and source is not None and copy.end <= source.start:
            copy.is_gap = True
            found = [copy]
        if not found:
            raise Violation("MR1", f"the source has not committed the batch at {where}")
        batch = found[-1]
        shared = next((one for one in batch.ancestry() if one.end <= history.end), None)
        is_after_gap = any(one.is_gap for one in batch.ancestry() if one.end > history.end)
        if batch.is_gap:
            self._check_gap(batch, history)
        elif not is_same_place(shared, history.newest) and not is_after_gap:
            if self.has_forked and history.is_compacted and history.end in history.unproven:
                self._keep_unconfirmed(history, batch)
            elif not (self.has_forked and source and history.end == batch.header.base_offset):
                raise Violation("MR2", f"the batch at {where} continues another history")
            elif shared in source.deleted or batch in source.parted_unseen:
                history.parted_unseen.add(batch)
                self.ledger.excuse(PARTED_UNSEEN)
            elif history.end not in history.revived or history.start < history.end:
                raise Violation(
                    "MR2", f"the batch at {where} continues another history, which the source still has"
                )
        elif batch.header.base_offset > history.end and not history.is_compacted:
            raise Violation("MR1", f"the batches from offset {history.end} to {where} are missing")
        return batch

    def _keep_unconfirmed(self, history: PartitionHistory, successor: StoredBatch) -> None:
        self.ledger.excuse(UNCONFIRMED)
        shared = set(successor.ancestry())
        history.unconfirmed += [one for one in history.batches() if one not in shared]
        keys = {record.key for one in history.unconfirmed for record in one.records}
        self.compacted_away.update((history.key, one.offset) for one in history.visible() if one.key in keys)

    def _check_gap(self, gap: StoredBatch, history: PartitionHistory) -> None:
        is_copied = any(gap in one.ever.get(gap.end, ()) for one in self.histories.values())
        if is_copied and gap.end == history.end + 1:
            self.ledger.excuse(GAP_IN_CHAIN)
        elif history.end:
            self.ledger.count("MR4")
            if not any(one and one[0] <= history.end < one[1] for one in history.skipped):
                raise Violation("MR4", f"{history} skips from {history.end} to {gap.end} without a report")

    # ---- what clients and the operator are told ------------------------------------------------------

    def acknowledged(self, cluster: str, place: TopicPartition, offset: int, content: bytes) -> None:
        """Check the acknowledgement of a batch with one record."""
        self.ledger.count("MR5")
        batches = (one for history in self.named(place, cluster) for one in history.ever.get(offset + 1, ()))
        if not any(record.value == content for one in batches for record in one.records):
            raise Violation("MR5", f"{content!r} is acknowledged at {offset} of {place}, and is not there")

    def group_offset(self, cluster: str, place: TopicPartition, found: Position) -> None:
        """Check an offset that a mirror has copied."""
        self.ledger.count("MR6")
        end = max((end for one in self.named(place, cluster) for end in one.ever), default=0)
        if found.offset > end:
            raise Violation(
                "MR6", f"a group is at {found.offset} of {place} in the {cluster}, which ends at {end}"
            )
        epochs = {
            one.header.leader_epoch for each in self.named(place) for one in each.ever.get(found.offset, ())
        }
        is_deleted = any(found.offset <= one.start for one in self.named(place))
        is_unknown = found.leader_epoch < 0 and (
            is_deleted or len(epochs) > 1 or self._is_fork(place, found.offset)
        )
        if found.offset and found.leader_epoch not in epochs and not is_unknown:
            raise Violation(
                "MR6", f"a group's offset in {place} is {found}, and the record has epoch {epochs}"
            )

    def _is_fork(self, place: TopicPartition, offset: int) -> bool:
        """Whether histories part at an offset. A rewind commits such a one, without an epoch."""
        histories = self.named(place)
        batches = {one for each in histories for some in each.ever.values() for one in some}
        successors = sum(one.before is not None and one.before.end == offset for one in batches)
        return successors > 1 or any(offset in one.diverged for one in histories)

    def promoted(self, former: PartitionHistory, successor: PartitionHistory) -> None:
        """Check that a promotion has lost and hidden nothing."""
        self.ledger.count("MR7")
        if lost := set(former.needed()).difference(successor.visible()):
            raise Violation("MR7", f"{successor} is promoted without {min(lost)}")

    def rewinds_ended(self, kept: Iterable[PartitionHistory]) -> None:
        """Check that all that rewinds have cut off or hidden is saved. kept: the partitions that take writes."""
        saved = (one for one in self.histories.values() if SAVED_SUFFIX in one.key)
        values = {record.value for one in (*kept, *saved) for record in one.visible()}
        given_up, self._given_up = self._given_up, []
        for history, record in given_up:
            self.ledger.count("MR8")
            if record.value not in values:
                raise Violation("MR8", f"{history} has given up {record}, which is saved nowhere")

    def ended(self, partition: Partition, disk: SimDisk, writer: PartitionHistory) -> None:
        """Check a replica at rest against the partition that takes the writes."""
        history, log = self.histories[partition.topic_id, partition.index], partition.log
        self.ledger.count("MR2")
        if not end_alike(history, writer):
            raise Violation("MR2", f"{history} does not end with the last batch of {writer}")
        batches = {one.end: one for one in (*history.batches(), *writer.batches())}
        stored = list(stored_batches(log, disk, log.log_start_offset, history.end))
        gap_end = 0
        for one in stored:
            own = history.ever.get(one.end, [])
            if any(each.is_gap and each.data == one.data for each in own):
                gap_end = one.end  # the marker stays if a failover comes before the log start has passed it
                continue
            known = [batches[one.end]] if one.end in batches else own
            known = known + [each for each in history.unconfirmed if each.end == one.end]
            if not any(one.is_copy_of(each, is_compacted=history.is_compacted) for each in known):
                raise Violation(
                    "MR1", f"a replica of {history} has another batch at {one.header.base_offset}"
                )
        held = {record for one in stored for record in one.records}
        for record in (one for one in history.needed() if one not in held):
            if record.offset == gap_end - 1 or (
                record.offset < gap_end and record.offset not in history.offsets
            ):
                continue  # the marker or its gap, which MR4 has checked
            if record.offset in history.offsets or not self._is_replaced_by_lost(record, history):
                raise Violation("MR1", f"a replica of {history} lacks {record}")
            self.ledger.excuse(COMPACTED_AWAY)
            self.compacted_away.update(
                (history.key, one.offset) for one in history.visible() if one.key == record.key
            )
        self.ledger.count("replicas compared")

    def _is_replaced_by_lost(self, record: StoredRecord, history: PartitionHistory) -> bool:
        lost = (one for each in self.histories.values() if each.key == history.key for one in each.lost)
        return history.is_compacted and any(
            one.key == record.key and one.offset > record.offset for one in lost
        )


def _again(stored: StoredBatch, history: PartitionHistory) -> StoredBatch:
    """Return a batch as it was first committed, if a restore has brought it back."""
    known = history.ever.get(stored.end, ())
    return next((one for one in known if one.data == stored.data and one.before is stored.before), stored)


def end_alike(one: PartitionHistory, other: PartitionHistory) -> bool:
    """Whether two histories have the same last batch, or have deleted all their batches up to the same offset.

    The other may still have its batches if the first has reported that it lacks them.
    """
    is_empty = one.end == other.end and one.newest in one.deleted
    is_explained = other.newest in other.deleted or one.end in one.revived
    return (is_empty and is_explained) or is_same_place(one.newest, other.newest)


def is_same_place(one: StoredBatch | None, other: StoredBatch | None) -> bool:
    """Whether two histories end alike. One that ends with a gap has no record to differ in."""
    return one is other or any(batch is not None and batch.is_gap for batch in (one, other))
