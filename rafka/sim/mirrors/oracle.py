"""Checks that simulated mirrors hold what their sources committed. `workload.py` lists the invariants.

A mirror is a topic that copies a topic of another cluster, its source, with the same offsets. After each turn (step
of the event loop) of a node, the oracle reads the batches that its leaders have newly committed, and adds them to
the history of that partition in that cluster (`history.py`). A batch in a mirror must be one that the source has
committed, and must continue the same history. Where the source has deleted records before they were copied, the
mirror appends a gap marker.

Histories fork when a failover or a restore loses records. A rewind then truncates a mirror to the fork, and saves
the records that it cuts off in another topic. A mirror reports such events as facts in its metadata (`MirrorFact`).
`ledger.excuse` counts a case that is permitted although it departs from an invariant.

A history's `ever` has all batches that it has ever committed, by end offset, and a batch's `before` is its
predecessor. A history also collects the offsets that its mirror has reported, which can explain a difference:

    skipped    ranges that the source deleted before they were copied
    revived    ends of ranges that the mirror had deleted with its source, and that the source then had again
    unproven   ends of ranges that could not be compared, because the source had compacted or erased them
    diverged   offsets from which the source has other records
"""

from collections.abc import Iterable

from rafka.client.offsets import Position, TopicPartition
from rafka.core.config.topic import MIRROR_STATE, MIRRORING
from rafka.core.metadata.image import Image
from rafka.core.metadata.mirrors.model import SAVED_SUFFIX, MirrorFact, fact, source_id
from rafka.core.node.node import Node
from rafka.core.replication.partition import Partition
from rafka.core.types import Uuid
from rafka.sim.mirrors.history import PartitionHistory, StoredBatch, StoredRecord, stored_batches
from rafka.sim.oracles.allowances import (
    COMPACTED_AWAY,
    GAP_IN_CHAIN,
    PARTED_UNSEEN,
    RECOPIED_IN_PART,
    UNCONFIRMED,
)
from rafka.sim.oracles.ledger import Ledger, Violation
from rafka.sim.oracles.node_probe import OPENED
from rafka.sim.world.disk import SimDisk

SeenReplicas = dict[Partition, tuple[int, ...]]
"""The state of each replica of a node when it was last checked."""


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
        """The records that rewinds have cut off or hidden, and that must have been saved."""
        self._straddling: set[StoredRecord] = set()
        """The committed records that the brokers have kept when they lowered a rewind past their marker."""
        self._has_allowed_loss = False
        """Whether the operator has failed over with --allow-loss."""
        self._own_deletions: set[Partition] = set()
        """The replicas that began to raise their log start before they copied, and have not finished."""

    def named(self, place: TopicPartition, cluster: str = "") -> list[PartitionHistory]:
        """Return the histories under a name, in one cluster or in all. A recreated topic comes last."""
        key = str(place)
        return [
            history
            for history in self.histories.values()
            if history.key == key and cluster in ("", history.cluster)
        ]

    # ---- after each turn -----------------------------------------------------------------------------

    def turned(self, cluster: str, node: Node, disk: SimDisk, seen: SeenReplicas) -> None:
        """Check the replicas of a node that have changed since the last call. `seen` is updated."""
        if node.startup.stage not in OPENED:
            return
        for partition in [replica for replica in seen if replica.topic_id not in node.image.topics_by_id]:
            del seen[partition]
            self._deleted(partition, disk)
        for partition in node.partitions:
            log = partition.log
            state = (
                partition.high_watermark,
                log.log_start_offset,
                log.remote_start,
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
        """Record what a leader has committed in the turn that deleted its topic."""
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
        partition_id = partition.topic_id, partition.index
        if partition_id not in self.histories:
            key = f"{partition.topic}-{partition.index}"
            self.histories[partition_id] = PartitionHistory(
                cluster, key, partition.log.config.cleanup_compact
            )
        return self.histories[partition_id]

    def _check(self, history: PartitionHistory, partition: Partition, image: Image, disk: SimDisk) -> None:
        """Check a replica's log start offset and, if it leads, the batches that it has newly committed."""
        topic, index, log = partition.topic, partition.index, partition.log
        state = image.own_config(topic).get(MIRROR_STATE)
        source = self.histories.get((source_id(image, topic), index)) if state else None
        is_copying = state == MIRRORING and not fact(image, topic, index, MirrorFact.REWIND)
        self._check_start(history, source, partition, is_copying=is_copying)
        _collect_reports(history, partition, image)
        leads_before_rewind = partition.leader_epoch < history.cut_epoch
        if partition.following is not None or leads_before_rewind:
            return
        is_newest = partition.leader_epoch >= history.leader_epoch
        history.leader_epoch = max(history.leader_epoch, partition.leader_epoch)
        may_diverge = source is not None and (source.has_lost or history.has_lost)
        if fact(image, topic, index, MirrorFact.DIVERGED) and not may_diverge:
            raise Violation("MR2", f"{history} has stopped as diverged, and its source has lost nothing")
        if is_newest:
            if not fact(image, topic, index, MirrorFact.REWIND):
                history.rewind_offset = None
            for offset in fact(image, topic, index, MirrorFact.REWIND):
                self._rewound(history, offset, partition.leader_epoch)
        # From this leader epoch on, a topic that is no longer mirrored has batches of its own producers.
        own_from = fact(image, topic, 0, MirrorFact.EPOCH) if state != MIRRORING else ()
        for stored in stored_batches(log, disk, history.end, partition.high_watermark):
            if state is None or (own_from and stored.header.leader_epoch >= own_from[0]):
                stored.before = history.newest
                history.add(_again(stored, history), stored)
            else:
                history.add(self._original(stored, history, source), stored)
        history.deleted.update(batch for batch in history.batches() if batch.end <= log.earliest_offset)

    def _check_start(
        self,
        history: PartitionHistory,
        source: PartitionHistory | None,
        partition: Partition,
        *,
        is_copying: bool,
    ) -> None:
        """Check that a mirror deletes only what its source has deleted (MR3), and record the log start offset."""
        log, start = partition.log, partition.log.earliest_offset
        # A pass of this cluster's own retention may outlast the rewind that makes the topic a mirror.
        is_raising_start = log.start_checkpoint.updates > 0
        if not is_copying and is_raising_start:
            self._own_deletions.add(partition)
        if is_copying and partition not in self._own_deletions and start > history.start:
            self.ledger.count("MR3")
            if source is None or start > source.start:
                raise Violation("MR3", f"{history} starts at {start}, after its source")
        if not is_raising_start:
            self._own_deletions.discard(partition)
        history.start = max(history.start, start)
        history.local_start = max(history.local_start, log.log_start_offset)

    def _rewound(self, history: PartitionHistory, offset: int, leader_epoch: int) -> None:
        """Cut a history at an offset, and remember the records that the rewind must have saved."""
        before = [record for record in history.needed() if record.offset in history.offsets]
        is_lowered = history.rewind_offset is not None
        history.cut(offset)
        history.cut_epoch, history.rewind_offset = leader_epoch, offset
        kept = set(history.visible())
        if is_lowered:
            self._straddling.update(
                record for record in before if record.offset < offset and record not in kept
            )
        self._given_up += [(history, record) for record in before if record not in kept]
        history.dropped.update(record for record in before if record.offset >= offset)

    def _original(
        self, copy: StoredBatch, history: PartitionHistory, source: PartitionHistory | None
    ) -> StoredBatch:
        """Return the source's batch that a mirror has committed, and check that it continues the mirror's history."""
        self.ledger.count("MR1")
        where = f"offset {copy.header.base_offset} of {history}"
        candidates = [] if source is None else source.ever.get(copy.end, [])
        originals = [
            candidate
            for candidate in candidates
            if copy.is_copy_of(candidate, is_compacted=history.is_compacted)
        ]
        # A gap marker is a control batch that resets the producers, at offsets that the source has deleted.
        if not originals and copy.header.resets_producers and source is not None and copy.end <= source.start:
            copy.is_gap = True
            originals = [copy]
        if not originals:
            raise Violation("MR1", f"the source has not committed the batch at {where}")
        batch = originals[-1]
        # `shared` is the batch's newest predecessor within the mirror's offsets. It should be the mirror's last
        # batch.
        shared = next((candidate for candidate in batch.ancestry() if candidate.end <= history.end), None)
        is_after_gap = any(candidate.is_gap for candidate in batch.ancestry() if candidate.end > history.end)
        if batch.is_gap:
            self._check_gap(batch, history)
        elif not is_same_place(shared, history.newest) and not is_after_gap:
            self._check_fork(batch, shared, history, source, where)
        elif batch.header.base_offset > history.end and not history.is_compacted:
            raise Violation("MR1", f"the batches from offset {history.end} to {where} are missing")
        return batch

    def _check_fork(
        self,
        batch: StoredBatch,
        shared: StoredBatch | None,
        history: PartitionHistory,
        source: PartitionHistory | None,
        where: str,
    ) -> None:
        """Check a copied batch that follows `shared` at the source, and another batch in the mirror (MR2).

        That is permitted only after a failover or a restore, and only if the mirror could not compare the two batches.
        """
        if self.has_forked and history.is_compacted and history.end in history.unproven:
            self._keep_unconfirmed(history, batch)
            return
        if not self.has_forked or source is None or batch.header.base_offset != history.end:
            raise Violation("MR2", f"the batch at {where} continues another history")
        # The source may have deleted the batch that differs, or be itself a mirror that could not see the fork.
        if shared in source.deleted or batch in source.parted_unseen:
            history.parted_unseen.add(batch)
            self.ledger.excuse(PARTED_UNSEEN)
            return
        is_empty_and_reported = history.start >= history.end and history.end in history.revived
        if not is_empty_and_reported:
            raise Violation(
                "MR2", f"the batch at {where} continues another history, which the source still has"
            )

    def _keep_unconfirmed(self, history: PartitionHistory, successor: StoredBatch) -> None:
        """Excuse the batches of a compacted mirror that do not precede `successor`, and the values of their keys."""
        self.ledger.excuse(UNCONFIRMED)
        shared = set(successor.ancestry())
        history.unconfirmed += [batch for batch in history.batches() if batch not in shared]
        keys = {record.key for batch in history.unconfirmed for record in batch.records}
        self.compacted_away.update(
            (history.key, record.offset) for record in history.visible() if record.key in keys
        )

    def _check_gap(self, gap: StoredBatch, history: PartitionHistory) -> None:
        """Check that a mirror which has records has reported the offsets that a gap marker skips (MR4)."""
        # A mirror of a mirror copies its source's gap markers, and need not report one that skips a single offset.
        is_copied = any(gap in other.ever.get(gap.end, ()) for other in self.histories.values())
        if is_copied and gap.end == history.end + 1:
            self.ledger.excuse(GAP_IN_CHAIN)
        elif history.end:
            self.ledger.count("MR4")
            if not any(skipped and skipped[0] <= history.end < skipped[1] for skipped in history.skipped):
                raise Violation("MR4", f"{history} skips from {history.end} to {gap.end} without a report")

    # ---- what clients and the operator are told ------------------------------------------------------

    def acknowledged(self, cluster: str, place: TopicPartition, offset: int, content: bytes) -> None:
        """Check the acknowledgement of a batch with one record."""
        self.ledger.count("MR5")
        batches = (
            batch for history in self.named(place, cluster) for batch in history.ever.get(offset + 1, ())
        )
        if not any(record.value == content for batch in batches for record in batch.records):
            raise Violation("MR5", f"{content!r} is acknowledged at {offset} of {place}, and is not there")

    def group_offset(self, cluster: str, place: TopicPartition, found: Position) -> None:
        """Check an offset that a mirror has copied."""
        self.ledger.count("MR6")
        end = max((end for history in self.named(place, cluster) for end in history.ever), default=0)
        if found.offset > end:
            raise Violation(
                "MR6", f"a group is at {found.offset} of {place} in the {cluster}, which ends at {end}"
            )
        epochs = {
            batch.header.leader_epoch
            for history in self.named(place)
            for batch in history.ever.get(found.offset, ())
        }
        is_deleted = any(found.offset <= history.local_start for history in self.named(place))
        is_unknown = found.leader_epoch < 0 and (
            is_deleted or len(epochs) > 1 or self._is_fork(place, found.offset)
        )
        if found.offset and found.leader_epoch not in epochs and not is_unknown:
            raise Violation(
                "MR6", f"a group's offset in {place} is {found}, and the record has epoch {epochs}"
            )

    def _is_fork(self, partition: TopicPartition, offset: int) -> bool:
        """Return whether histories fork at an offset. A rewind commits such an offset without a leader epoch."""
        histories = self.named(partition)
        batches = {batch for history in histories for same_end in history.ever.values() for batch in same_end}
        successors = sum(batch.before is not None and batch.before.end == offset for batch in batches)
        return successors > 1 or any(offset in history.diverged for history in histories)

    def promoted(self, former: PartitionHistory, successor: PartitionHistory) -> None:
        """Check that a promotion has lost and hidden nothing."""
        self.ledger.count("MR7")
        if lost := set(former.needed()).difference(successor.visible()):
            raise Violation("MR7", f"{successor} is promoted without {min(lost)}")

    def failed_over(
        self, former: PartitionHistory, successor: PartitionHistory, cut: int, *, allows_loss: bool
    ) -> None:
        """Check that a failover loses no record that both clusters had before a rewind, unless the operator agrees."""
        self.ledger.count("failovers with --allow-loss" if allows_loss else "MR15")
        self._has_allowed_loss |= allows_loss
        shared, successor.dropped = successor.dropped.intersection(former.needed()), set()
        if not allows_loss and (lost := [record for record in shared if record.offset >= cut]):
            raise Violation("MR15", f"{successor} has failed over without {min(lost)}, which it once had")

    def rewinds_ended(self, kept: Iterable[PartitionHistory]) -> None:
        """Check that every record that a rewind has cut off or hidden is still somewhere.

        It may be in a topic of saved records, or in `kept`, the partitions that take the writes.
        """
        saved = (
            partition_history
            for partition_history in self.histories.values()
            if SAVED_SUFFIX in partition_history.key
        )
        values = {
            record.value for partition_history in (*kept, *saved) for record in partition_history.visible()
        }
        given_up, self._given_up = self._given_up, []
        for history, record in given_up:
            self.ledger.count("MR8")
            if record.value not in values:
                raise Violation("MR8", f"{history} has given up {record}, which is saved nowhere")

    def served(self, history: PartitionHistory, offsets: range, records: list[StoredRecord]) -> None:
        """Check what a consumer has read from a tiered partition, mostly from the object store."""
        self.ledger.count("MR14")
        visible = [record for record in history.visible() if record.offset in offsets]
        extra = set(records).difference(visible)
        if self._has_allowed_loss and extra & self._straddling:
            self.ledger.excuse(RECOPIED_IN_PART)
            extra -= self._straddling
        if extra:
            raise Violation("MR14", f"{history} serves {min(extra)}, which it has not committed")
        needed = (record for record in history.needed() if record.offset < offsets.stop)
        if missing := {record for record in needed if record.offset in history.offsets}.difference(records):
            raise Violation("MR14", f"{history} does not serve {min(missing)}")

    def drill_ended(self, cluster: str) -> None:
        """Note that a cluster has discarded the records of a drill, which need not be saved."""
        self._given_up = [entry for entry in self._given_up if entry[0].cluster != cluster]

    def ended(self, partition: Partition, disk: SimDisk, writer: PartitionHistory) -> None:
        """Check a replica at rest against the partition that takes the writes."""
        history, log = self.histories[partition.topic_id, partition.index], partition.log
        self.ledger.count("MR2")
        if not end_alike(history, writer):
            raise Violation("MR2", f"{history} does not end with the last batch of {writer}")
        batches = {batch.end: batch for batch in (*history.batches(), *writer.batches())}
        stored = list(stored_batches(log, disk, log.log_start_offset, history.end))
        gap_end = 0
        for batch in stored:
            committed_here = history.ever.get(batch.end, [])
            if any(candidate.is_gap and candidate.data == batch.data for candidate in committed_here):
                gap_end = batch.end  # the marker stays if a failover comes before the log start has passed it
                continue
            originals = [batches[batch.end]] if batch.end in batches else committed_here
            originals = originals + [
                candidate for candidate in history.unconfirmed if candidate.end == batch.end
            ]
            if not any(
                batch.is_copy_of(candidate, is_compacted=history.is_compacted) for candidate in originals
            ):
                raise Violation(
                    "MR1", f"a replica of {history} has another batch at {batch.header.base_offset}"
                )
        if log.config.tiering is None:  # otherwise `served` checks that
            self._check_needed_records(history, stored, gap_end)
        self.ledger.count("replicas compared")

    def _check_needed_records(
        self, history: PartitionHistory, stored: list[StoredBatch], gap_end: int
    ) -> None:
        """Check that a replica's batches have every record that must remain. Its last gap marker ends at `gap_end`."""
        held = {record for batch in stored for record in batch.records}
        for record in (candidate for candidate in history.needed() if candidate not in held):
            is_at_marker = record.offset == gap_end - 1
            was_stored_here = record.offset in history.offsets
            if is_at_marker or (record.offset < gap_end and not was_stored_here):
                continue  # MR4 has checked the marker and its gap
            if was_stored_here or not self._is_replaced_by_lost(record, history):
                raise Violation("MR1", f"a replica of {history} lacks {record}")
            self.ledger.excuse(COMPACTED_AWAY)
            self.compacted_away.update(
                (history.key, candidate.offset)
                for candidate in history.visible()
                if candidate.key == record.key
            )

    def _is_replaced_by_lost(self, record: StoredRecord, history: PartitionHistory) -> bool:
        """Return whether compaction may have removed a record in favour of a later one of its key that was then
        lost.
        """
        lost = (
            lost_record
            for other in self.histories.values()
            if other.key == history.key
            for lost_record in other.lost
        )
        return history.is_compacted and any(
            lost_record.key == record.key and lost_record.offset > record.offset for lost_record in lost
        )


def _collect_reports(history: PartitionHistory, partition: Partition, image: Image) -> None:
    """Add the offsets in a partition's facts to its history. Each fact is (start, end), or empty if not reported."""

    def reported(kind: MirrorFact) -> tuple[int, ...]:
        return fact(image, partition.topic, partition.index, kind)

    history.skipped.add(reported(MirrorFact.SKIPPED))
    history.revived.update(reported(MirrorFact.REVIVED)[1:])
    history.unproven.update(reported(MirrorFact.UNPROVEN)[1:])
    history.diverged.update(reported(MirrorFact.DIVERGED)[:1])


def _again(stored: StoredBatch, history: PartitionHistory) -> StoredBatch:
    """Return a batch as it was first committed, if a restore has brought it back."""
    candidates = history.ever.get(stored.end, ())
    return next(
        (batch for batch in candidates if batch.data == stored.data and batch.before is stored.before), stored
    )


def end_alike(one: PartitionHistory, other: PartitionHistory) -> bool:
    """Return whether two histories have the same last batch, or have deleted all up to the same offset.

    `other` may still have its batches if `one` has reported that it lacks them.
    """
    is_empty = one.end == other.end and one.newest in one.deleted
    is_explained = other.newest in other.deleted or one.end in one.revived
    return (is_empty and is_explained) or is_same_place(one.newest, other.newest)


def is_same_place(first: StoredBatch | None, other: StoredBatch | None) -> bool:
    """Return whether two last batches end their histories alike. A gap marker has no record to differ in."""
    return first is other or any(batch is not None and batch.is_gap for batch in (first, other))
