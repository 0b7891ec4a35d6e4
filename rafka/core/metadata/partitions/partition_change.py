"""Builds one change of a partition's leader, ISR, ELR and replicas.

Every change (broker transition, AlterPartition, reassignment, requested election) is built here, in this
order:

    1  a reassignment whose new replicas are all in sync is completed: the old ones leave, if min.insync.replicas others
       are in sync
    2  replicas that leave the ISR while it is under min.insync.replicas become eligible leaders (ELR); those that may
       have lost records do not; an ISR of the minimum or more needs no eligible leaders
       any other replica that leaves the ISR or the ELR enters the last known ELR, unless its disk is not the same. It
       stays there until a leader confirms an ISR of the minimum, and no leader commits a record before that
    3  a leader is elected, if the present one cannot go on:
           clean      from the ISR, in the order of the replicas; an empty ISR is replaced by the ELR
           compared   otherwise, once the replicas have reported their logs (`log_comparison.py`)
           unclean    any live replica, in an unclean election, new replicas last; it is alone in the ISR, and
                      recovering (KIP-704)
    4  the leader epoch is raised, too, if a replica is taken away, so that the leader does not go on serving it
    5  a throttle that the move was under ends with it (`reassignment_throttle.py`)

An ISR in fewer racks than min.insync.racks counts as under the minimum. Replicas in preferred.leader.rack come first in
a clean election.

Without the ELR an ISR is never empty: the last replica in sync stays in it when it is fenced, as the only one
that may lead. With the ELR it leaves, and becomes eligible unless it was unclean.

Logs are not compared if there is one replica, or a node that lacks the capability. The last known ELR is then the last
leader, as in Kafka, which is elected once it is back if the ISR and the ELR are empty.

A diskless partition skips these steps: its one replica moves to a broker that can lead (`diskless.py`).

An empty change writes no record. Each record raises the partition epoch by one.

Source: `PartitionChangeBuilder`, `PartitionReassignmentReplicas` of Kafka 4.4; KIP-455, KIP-704, KIP-858,
KIP-966. Kafka caps the minimum by the replicas of the topic's first partition; Rafka by the partition's own,
as its leader does.
"""

from collections.abc import Iterable, Mapping
from enum import IntEnum
from typing import TypeVar

from rafka.core.metadata.draft import Draft
from rafka.core.metadata.image import NO_LEADER, UNCHANGED_LEADER, TopicImage
from rafka.core.metadata.nodes.directories import LOST
from rafka.core.metadata.partition_image import RECOVERED, RECOVERING, PartitionImage
from rafka.core.metadata.partitions.reassignment_throttle import unthrottle
from rafka.core.shape import field, mutable
from rafka.core.stored.partition_change_record import PartitionChangeRecord
from rafka.core.types import ReplicaIds, Uuid

T = TypeVar("T")


class ElectionType(IntEnum):
    """The kind of election. PREFERRED and UNCLEAN have their numbers in ElectLeaders."""

    PREFERRED = 0
    """The first replica, or one in preferred.leader.rack, leads if it is eligible; otherwise as ONLINE."""
    UNCLEAN = 1
    """As ONLINE, but falls back to a replica that may lack committed records."""
    ONLINE = 2
    """The current leader stays if it can; otherwise the first replica with all committed records leads."""


@mutable
class PartitionChange:
    """A change of one partition under construction. The caller sets the fields to change and calls `decide`.

    `isr`, `replicas`, `removing`, `adding` and `leader_recovery_state` start as the partition's current values.
    """

    draft: Draft
    topic: TopicImage
    partition: PartitionImage
    election: ElectionType = ElectionType.ONLINE
    lost: ReplicaIds = ()
    """The replicas that may have lost records while they were down."""
    isr: ReplicaIds = ()
    replicas: ReplicaIds = ()
    removing: ReplicaIds = ()
    adding: ReplicaIds = ()
    leader_recovery_state: int = RECOVERED
    directories: Mapping[int, Uuid] = field(factory=dict)
    """New directory assignments by node id."""
    _elr: ReplicaIds = ()
    """The new eligible leader replicas."""
    _leader: int = UNCHANGED_LEADER
    """The record's leader field. Any value but UNCHANGED_LEADER raises the leader epoch, even the present leader."""
    _is_unclean: bool = False
    erased: ReplicaIds = ()
    """The replicas whose disk was replaced, emptied or reset to an older copy."""
    is_confirmed: bool = False
    """Whether the leader has asked for this ISR, with AlterPartition."""

    def __attrs_post_init__(self) -> None:
        before = self.partition
        self.isr, self.replicas, self._elr = before.isr, before.replicas, before.elr
        self.removing, self.adding = before.removing_replicas, before.adding_replicas
        self.leader_recovery_state = before.leader_recovery_state

    def decide(self) -> bool:
        """Add the record of the change to the draft; False if nothing changes."""
        if self.draft.is_diskless(self.topic):
            self._place()
        else:
            self._complete_reassignment()
            self._choose_eligible()
            self._elect()
        if self._leader == UNCHANGED_LEADER and _without(self.partition.replicas, self.replicas):
            self._leader = self.partition.leader  # step 4: the same leader, in a new epoch
        record = self._record()
        if record is None:
            return False
        self.draft.add(record)
        if self._ends_reassignment():
            unthrottle(self.draft, self.topic, self.partition.index)
        return True

    def elect(self, leader: int, *, is_clean: bool) -> bool:
        """Decide a change that makes a replica outside the ISR the leader."""
        self._leader, self._is_unclean = leader, not is_clean
        self.isr = (leader,)
        self._choose_eligible()
        if self._is_unclean:
            self._elr, self.leader_recovery_state = (), RECOVERING
        record = self._record()
        assert record is not None
        self.draft.add(record)
        return True

    # ---- the steps -------------------------------------------------------------------------------

    def _place(self) -> None:
        """Move the one replica of a diskless partition to a broker that can lead."""
        from rafka.core.metadata.partitions.diskless import placed

        before = self.partition
        leader, directory = placed(self.draft, self.topic, before, self.replicas[0], self.directories)
        self.adding = self.removing = ()
        if leader == NO_LEADER:  # it stays in the ISR: its return elects it, like that of any broker
            self.replicas = self.isr = before.replicas
        else:
            self.replicas = self.isr = (leader,)
            self.directories = {leader: directory}
        is_on_new_disk = leader != NO_LEADER and self.draft.has_new_disk(leader, self.partition)
        if leader != before.leader or is_on_new_disk:
            self._leader = leader

    def _complete_reassignment(self) -> None:
        if not self.adding and not self.removing:
            return
        isr = _without(self.isr, self.removing)
        replicas = _without(self.replicas, self.removing)
        still_catching_up = _without(self.adding, isr)
        if not isr or not replicas or still_catching_up:
            return
        if len(self.adding) < len(self.removing) and _without(replicas, isr):
            return  # a shrinking replica set must be entirely in sync
        # The replicas that have all committed records.
        complete_replicas = (*self.isr, *self.partition.isr, *self.partition.elr)
        if self.draft.compares_logs(self.partition):  # a replica that has only crashed can still be elected
            complete_replicas = _without((*complete_replicas, *self._complete_elsewhere()), self.erased)
        else:
            complete_replicas = _without(complete_replicas, self.lost)
        is_enough = self.draft.is_enough(self.topic, isr, len(replicas))
        if not is_enough and any(node_id in self.removing for node_id in complete_replicas):
            return  # a leaving replica holds acknowledged records that too few others have
        self.isr, self.replicas, self.adding, self.removing = isr, replicas, (), ()

    def _ends_reassignment(self) -> bool:
        """Whether this change completes or cancels a reassignment."""
        before = self.partition
        if self.draft.is_diskless(self.topic):
            return self.replicas != before.replicas
        was_moving = before.adding_replicas or before.removing_replicas
        return bool(was_moving) and not (self.adding or self.removing)

    def _is_enough(self, isr: ReplicaIds) -> bool:
        """Whether this ISR is large enough to commit records, which replicas outside it may then lack."""
        settled = _without(self.replicas, self.adding)
        return self.draft.is_enough(self.topic, isr, len(settled))

    def _choose_eligible(self) -> None:
        """Compute the new ELR (step 2)."""
        if not self.draft.has_elr or self._is_enough(self.isr):
            self._elr = ()
            return
        candidates = (*self.partition.elr, *_without(self.partition.isr, self.partition.elr))
        eligible = _without(_without(candidates, self.isr), self.lost)
        self._elr = tuple(node_id for node_id in eligible if node_id in self.replicas)

    def _elect(self) -> None:
        leader = self._elected()
        if leader != self.partition.leader:
            self._leader = leader
        if self._is_unclean:
            self.isr, self._elr = (leader,), ()
            self.leader_recovery_state = RECOVERING
        elif leader in self._elr:
            self.isr = (leader,)
            self._elr = () if self._is_enough(self.isr) else _without(self._elr, self.isr)

    def _elected(self) -> int:
        """Return the leader of step 3, or NO_LEADER. This also notes whether the election is unclean."""
        in_leader_rack = self.draft.in_leader_rack(self.topic, self.replicas)
        preferred = (in_leader_rack or self.replicas[:1]) if self.election is ElectionType.PREFERRED else ()
        for candidate in (*preferred, self.partition.leader, *in_leader_rack, *self.replicas):
            if self._may_lead_cleanly(candidate):
                return candidate
        last_leader = self._last_leader()
        if last_leader != NO_LEADER:
            self._is_unclean = True
            return last_leader
        if self.election is ElectionType.UNCLEAN:
            # A replica that is being added may be almost empty.
            for candidate in (*_without(self.replicas, self.adding), *self.adding):
                if self._may_lead(candidate):
                    self._is_unclean = True
                    return candidate
        return NO_LEADER

    def _may_lead_cleanly(self, node_id: int) -> bool:
        has_everything = node_id in (self.isr or self._elr)
        return has_everything and self._may_lead(node_id)

    def _may_lead(self, node_id: int) -> bool:
        directory = self.directories.get(node_id)
        if directory is None:
            return self.draft.may_lead(node_id, self.partition)
        return self.draft.may_lead_from(node_id, directory)

    def _last_leader(self) -> int:
        """Return the last leader if ISR and ELR are empty and it may lead again."""
        last_known = self.partition.last_known_elr
        if not self.draft.has_elr or self.isr or self._elr or len(last_known) != 1:
            return NO_LEADER
        last_leader = last_known[0]
        if self.draft.has_new_disk(last_leader, self.partition) or self.draft.compares_logs(self.partition):
            return NO_LEADER
        return last_leader if last_leader in self.replicas and self._may_lead(last_leader) else NO_LEADER

    # ---- the record ------------------------------------------------------------------------------

    def _record(self) -> PartitionChangeRecord | None:
        before = self.partition
        record = PartitionChangeRecord(
            partition_id=before.index,
            topic_id=self.topic.topic_id,
            isr=_changed(before.isr, self.isr) if self.isr or self.draft.has_elr else None,
            leader=self._leader,
            replicas=_changed(before.replicas, self.replicas),
            removing_replicas=_changed(before.removing_replicas, self.removing),
            adding_replicas=_changed(before.adding_replicas, self.adding),
            directories=_changed(before.directories, self._directories()),
            eligible_leader_replicas=_changed(before.elr, self._elr),
            last_known_elr=_changed(before.last_known_elr, self._last_known()),
        )
        if self.leader_recovery_state != before.leader_recovery_state:
            record.leader_recovery_state = self.leader_recovery_state
        nothing = PartitionChangeRecord(partition_id=record.partition_id, topic_id=record.topic_id)
        return None if record == nothing else record

    def _directories(self) -> tuple[Uuid, ...]:
        if self.replicas == self.partition.replicas and not self.directories:
            return self.partition.directories
        before = dict(zip(self.partition.replicas, self.partition.directories, strict=False))
        directories = {**before, **self.directories}
        return tuple(
            directories[node_id] if node_id in directories else self.draft.directory_for_new(node_id)
            for node_id in self.replicas
        )

    def _last_known(self) -> ReplicaIds:
        """Return the new last known ELR.

        Without log comparison it holds the last leader: it is set when the leader is lost, and cleared at an
        election.
        """
        last_known = self.partition.last_known_elr
        previous_leader = self.partition.leader
        if self.draft.is_diskless(self.topic):
            return ()
        if self.draft.compares_logs(self.partition):
            return self._complete_elsewhere()
        if not self.draft.has_elr or self.is_confirmed:
            return ()
        if self._leader == NO_LEADER and not last_known and previous_leader != NO_LEADER:
            return (previous_leader,)
        if self._leader == UNCHANGED_LEADER and previous_leader == NO_LEADER and not (last_known or self.isr):
            return self.partition.isr[:1]  # the last ISR member from before ELR was enabled
        if self._leader >= 0:  # a leader was elected
            return ()
        return tuple(
            node_id for node_id in last_known if not self.draft.has_new_disk(node_id, self.partition)
        )

    def _complete_elsewhere(self) -> ReplicaIds:
        """Return the replicas outside the ISR and the ELR that had every committed record when they last ran."""
        before = self.partition
        has_leader = (before.leader if self._leader == UNCHANGED_LEADER else self._leader) != NO_LEADER
        has_confirmed_minimum = self.is_confirmed and self._is_enough(self.isr)
        leads_alone = has_leader and len(self.replicas) == 1
        if has_confirmed_minimum or leads_alone or self._is_unclean:
            # From now on the leader may commit records that the replicas outside its ISR lack.
            return ()
        former = _without((*before.isr, *before.elr, *before.last_known_elr), self.erased)
        return tuple(
            node_id
            for node_id in _without(self.replicas, (*self.isr, *self._elr))
            # While there is a leader, a replica whose directory is LOST may be deleted and copied again.
            if node_id in former
            and not (has_leader and self.directories.get(node_id, before.directory_of(node_id)) == LOST)
        )


def _without(replicas: Iterable[int], others: Iterable[int]) -> ReplicaIds:
    gone = tuple(others)
    return tuple(node_id for node_id in replicas if node_id not in gone)


def _changed(before: tuple[T, ...], after: tuple[T, ...]) -> list[T] | None:
    """Return a list field of the record; None means unchanged."""
    return None if before == after else list(after)
