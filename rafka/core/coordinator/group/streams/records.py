"""Writes the records of one streams group, in the formats and the order that Apache Kafka can load.

Source: `StreamsCoordinatorRecordHelpers` of Kafka 4.4.
"""

from copy import copy
from typing import Final

from rafka.core.coordinator.group.history import Cause, caused_by
from rafka.core.coordinator.group.modern.store import GroupStore
from rafka.core.coordinator.group.rebalance import GroupUpdate
from rafka.core.coordinator.group.streams.group import StreamsGroup
from rafka.core.coordinator.group.streams.reconciliation import MemberTasks
from rafka.core.coordinator.group.streams.tasks import TaskRoles, task_lists
from rafka.core.shape import value
from rafka.core.stored.streams_group_current_member_assignment_key import (
    StreamsGroupCurrentMemberAssignmentKey,
)
from rafka.core.stored.streams_group_member_metadata_key import StreamsGroupMemberMetadataKey
from rafka.core.stored.streams_group_member_metadata_value import StreamsGroupMemberMetadataValue
from rafka.core.stored.streams_group_metadata_key import StreamsGroupMetadataKey
from rafka.core.stored.streams_group_metadata_value import StreamsGroupMetadataValue
from rafka.core.stored.streams_group_target_assignment_member_key import StreamsGroupTargetAssignmentMemberKey
from rafka.core.stored.streams_group_target_assignment_member_value import (
    StreamsGroupTargetAssignmentMemberValue,
    TaskIds,
)
from rafka.core.stored.streams_group_target_assignment_metadata_key import (
    StreamsGroupTargetAssignmentMetadataKey,
)
from rafka.core.stored.streams_group_target_assignment_metadata_value import (
    StreamsGroupTargetAssignmentMetadataValue,
)

# The timers that remove a member.
SESSION: Final = "session"
REVOCATION: Final = "revocation"


@value
class StreamsWriter:
    """Adds the records of one streams group to a decision. Each record is applied to the group at once."""

    store: GroupStore
    group: StreamsGroup
    update: GroupUpdate

    def next_epoch(self, metadata: StreamsGroupMetadataValue, cause: Cause) -> None:
        """Write the group's metadata with the next epoch."""
        self.store.log_rebalance(self.group, self.group.metadata.epoch + 1, cause, self.update)
        metadata = copy(metadata)
        metadata.epoch = self.group.metadata.epoch + 1
        self.store.write(StreamsGroupMetadataKey(group_id=self.group.group_id), metadata, self.update)

    def member(self, member_id: str, member: StreamsGroupMemberMetadataValue) -> None:
        """Write a member's metadata."""
        key = StreamsGroupMemberMetadataKey(group_id=self.group.group_id, member_id=member_id)
        self.store.write(key, member, self.update)

    def target(self, member_id: str, tasks: TaskRoles) -> None:
        """Write a member's target assignment."""
        key = StreamsGroupTargetAssignmentMemberKey(group_id=self.group.group_id, member_id=member_id)
        active, standby, warmup = task_lists(tasks, TaskIds)
        record = StreamsGroupTargetAssignmentMemberValue(
            active_tasks=active, standby_tasks=standby, warmup_tasks=warmup
        )
        self.store.write(key, record, self.update)

    def target_epoch(self, timestamp: int) -> None:
        """Record that the target assignment is up to date.

        A `timestamp` of 0 lets the next assignment follow at once.
        """
        key = StreamsGroupTargetAssignmentMetadataKey(group_id=self.group.group_id)
        record = StreamsGroupTargetAssignmentMetadataValue(
            assignment_epoch=self.group.metadata.epoch, assignment_timestamp=timestamp
        )
        self.store.write(key, record, self.update)

    def current(self, member_id: str, tasks: MemberTasks) -> None:
        """Write a member's current assignment, and give it its rebalance timeout for what it must revoke."""
        key = StreamsGroupCurrentMemberAssignmentKey(group_id=self.group.group_id, member_id=member_id)
        self.store.write(key, tasks.record(), self.update)
        if tasks.revoking:
            timeout_ms = self.group.members[member_id].rebalance_timeout_ms
            self.store.set_timer(self.group, (REVOCATION, member_id), timeout_ms, self.update)
        else:
            self.store.clear_timer(self.group, (REVOCATION, member_id))

    def remove(self, member_id: str, reason: str) -> Cause:
        """Remove a member's records and timers, and log why. Return the cause for a rebalance that follows."""
        cause = caused_by(member_id, self.group.members[member_id], reason)
        self.store.log_removal(self.group, cause, self.update)
        for key in (
            StreamsGroupCurrentMemberAssignmentKey,
            StreamsGroupTargetAssignmentMemberKey,
            StreamsGroupMemberMetadataKey,
        ):
            self.store.write(key(group_id=self.group.group_id, member_id=member_id), None, self.update)
        for timer in (SESSION, REVOCATION):
            self.store.clear_timer(self.group, (timer, member_id))
        return cause

    def fence(self, member_id: str, reason: str) -> None:
        """Remove a member, so that its tasks go to the others."""
        cause = self.remove(member_id, reason)
        self.next_epoch(self.group.metadata, cause)
        if self.group.is_empty:
            self.target_epoch(0)
