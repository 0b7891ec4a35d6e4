"""Moves one member's assignment towards its target, so that no partition ever has two owners (KIP-848).

    any state ──target lacks partitions that it owns──> UNREVOKED ──it no longer reports them──┐
        └──────────────> the target's epoch: UNRELEASED while others hold some of it, else STABLE <──┘

Sources: KIP-848, KIP-1251 (assignment epochs); Kafka's `CurrentAssignmentBuilder`.
"""

from collections.abc import Collection, Container, Iterable, Mapping, Sequence
from typing import Final, Protocol

from rafka.core.grouping import grouped
from rafka.core.shape import value
from rafka.core.stored.consumer_group_current_member_assignment_value import (
    ConsumerGroupCurrentMemberAssignmentValue,
    TopicPartitions,
)
from rafka.core.types import TopicIdPartition, Uuid

STABLE: Final = 0
UNREVOKED: Final = 1
"""The member has partitions to give up, and has not confirmed that it did."""
UNRELEASED: Final = 2
"""The member waits for partitions of its target that other members still hold."""

AssignmentEpochs = Mapping[TopicIdPartition, int]
"""Partitions, each with the member epoch in which the member received it."""


class _TopicRow(Protocol):
    topic_id: Uuid
    partitions: list[int]


@value
class CurrentAssignment:
    """What a member may consume, and what it has been told to give up."""

    epoch: int
    previous_epoch: int
    state: int
    """STABLE, UNREVOKED or UNRELEASED."""
    assigned: AssignmentEpochs
    revoking: AssignmentEpochs

    @property
    def held(self) -> AssignmentEpochs:
        """The partitions that no other member may get."""
        return {**self.assigned, **self.revoking}

    def stored(self) -> ConsumerGroupCurrentMemberAssignmentValue:
        """Return the value of its record."""
        return ConsumerGroupCurrentMemberAssignmentValue(
            member_epoch=self.epoch,
            previous_member_epoch=self.previous_epoch,
            state=self.state,
            assigned_partitions=_rows(self.assigned),
            partitions_pending_revocation=_rows(self.revoking),
        )


UNASSIGNED: Final = CurrentAssignment(0, -1, STABLE, {}, {})


def reconciled(
    current: CurrentAssignment,
    target: Sequence[TopicIdPartition],
    target_epoch: int,
    owned: Collection[TopicIdPartition] | None,
    held: Container[TopicIdPartition],
) -> CurrentAssignment:
    """Return a member's next assignment.

    `owned` is the partitions that the member reports, or None if it does not report them. `held` is the partitions
    that any member of the group holds, including this one.
    """
    if current.state == UNREVOKED and _may_own(owned, current.revoking):
        return current
    kept = {partition: current.assigned[partition] for partition in target if partition in current.assigned}
    revoking = {partition: epoch for partition, epoch in current.assigned.items() if partition not in kept}
    if _may_own(owned, revoking):
        return CurrentAssignment(current.epoch, current.epoch, UNREVOKED, kept, revoking)
    # Nothing is left to revoke, so the member reaches the target's epoch. It gets the partitions of its target that
    # are free, including those that it has just given up itself.
    kept |= {
        partition: target_epoch
        for partition in target
        if partition not in held or partition in current.revoking
    }
    state = STABLE if len(kept) == len(target) else UNRELEASED
    return CurrentAssignment(target_epoch, current.epoch, state, kept, {})


def without_unsubscribed(
    current: CurrentAssignment, topic_ids: Container[Uuid], owned: Collection[TopicIdPartition] | None
) -> CurrentAssignment:
    """Revoke the topics that a member has unsubscribed from, without waiting for a new target."""
    kept = {partition: epoch for partition, epoch in current.assigned.items() if partition[0] in topic_ids}
    if len(kept) == len(current.assigned):
        return current
    revoking = {partition: epoch for partition, epoch in current.held.items() if partition not in kept}
    if _may_own(owned, revoking):
        return CurrentAssignment(current.epoch, current.epoch, UNREVOKED, kept, revoking)
    return CurrentAssignment(current.epoch, current.epoch, current.state, kept, current.revoking)


def assignment_of(stored: ConsumerGroupCurrentMemberAssignmentValue) -> CurrentAssignment:
    """Read the value of a record."""
    epoch = stored.member_epoch
    assigned = _epochs(stored.assigned_partitions, epoch)
    revoking = _epochs(stored.partitions_pending_revocation, epoch)
    return CurrentAssignment(epoch, stored.previous_member_epoch, stored.state, assigned, revoking)


def flattened(rows: Iterable[_TopicRow]) -> list[TopicIdPartition]:
    """Return the partitions of a message's list of topics."""
    return [(row.topic_id, index) for row in rows for index in row.partitions]


def by_topic(partitions: Iterable[TopicIdPartition]) -> list[tuple[Uuid, list[int]]]:
    """Group partitions by topic, in sorted order."""
    return list(grouped(sorted(partitions)).items())


def _may_own(owned: Collection[TopicIdPartition] | None, partitions: AssignmentEpochs) -> bool:
    """Whether a member may still consume any of `partitions`. It is assumed to if it has not reported what it owns."""
    return bool(partitions) and (owned is None or any(partition in partitions for partition in owned))


def _rows(epochs: AssignmentEpochs) -> list[TopicPartitions]:
    return [
        TopicPartitions(
            topic_id=topic, partitions=indexes, assignment_epochs=[epochs[topic, i] for i in indexes]
        )
        for topic, indexes in by_topic(epochs)
    ]


def _epochs(rows: Iterable[TopicPartitions], member_epoch: int) -> AssignmentEpochs:
    """Return the assignment epoch of each partition. Older Kafka versions stored none, so the member epoch is used."""
    epochs = {}
    for row in rows:
        stored_epochs = dict(zip(row.partitions, row.assignment_epochs or (), strict=False))
        for index in row.partitions:
            epochs[row.topic_id, index] = stored_epochs.get(index, max(member_epoch, 0))
    return epochs
