"""The state of a share group, which results from applying ("folding") its records in __consumer_offsets.

The group holds its members and their assignments. The delivery state of its partitions is at the share coordinator,
and the group only tracks which partitions have such state.

Source: KIP-932; Kafka's `ShareGroup`.
"""

from collections import Counter
from collections.abc import Collection, Iterable
from typing import Any, ClassVar, Final, TypeVar

from rafka.core.message import Message
from rafka.core.shape import field, mutable
from rafka.core.stored.share_group_current_member_assignment_key import ShareGroupCurrentMemberAssignmentKey
from rafka.core.stored.share_group_current_member_assignment_value import (
    ShareGroupCurrentMemberAssignmentValue,
)
from rafka.core.stored.share_group_member_metadata_key import ShareGroupMemberMetadataKey
from rafka.core.stored.share_group_member_metadata_value import ShareGroupMemberMetadataValue
from rafka.core.stored.share_group_metadata_key import ShareGroupMetadataKey
from rafka.core.stored.share_group_state_partition_metadata_value import ShareGroupStatePartitionMetadataValue
from rafka.core.stored.share_group_target_assignment_member_key import ShareGroupTargetAssignmentMemberKey
from rafka.core.stored.share_group_target_assignment_metadata_key import ShareGroupTargetAssignmentMetadataKey
from rafka.core.types import TopicIdPartition, Uuid

SHARE: Final = "share"
FIRST_EPOCH: Final = 1

V = TypeVar("V")


@mutable
class ShareGroup:
    """The `ModernGroup` of share consumers. The three tables of members are by member id."""

    commits_offsets: ClassVar[bool] = False
    admits_classic_members: ClassVar[bool] = False

    group_id: str
    group_type: str = SHARE
    epoch: int = FIRST_EPOCH
    metadata_hash: int = 0
    """A hash of the partitions that can be assigned, by which the group notices that it needs a new assignment."""
    assignment_epoch: int = FIRST_EPOCH
    assigned_at_ms: int = 0
    members: dict[str, ShareGroupMemberMetadataValue] = field(factory=dict)
    targets: dict[str, list[TopicIdPartition]] = field(factory=dict)
    assignments: dict[str, ShareGroupCurrentMemberAssignmentValue] = field(factory=dict)
    initializing: list[TopicIdPartition] = field(factory=list)
    """Partitions that may have state at the share coordinator."""
    initialized: dict[Uuid, list[int]] = field(factory=dict)
    """Partitions that have state, and so can be assigned."""
    deleting: list[Uuid] = field(factory=list)
    """Topics that may still have state."""
    is_state_checked: bool = False
    """Whether this coordinator has ensured that all partitions in `initialized` have state. Not stored."""
    known_topics: dict[str, dict[Uuid, list[int]]] = field(factory=dict)
    """For each member that is one of Rafka's workers, the topics that existed when it began to wait for records,
    and their end offsets if it has looked. Not stored, because each heartbeat repeats it."""
    _subscribers: Counter[str] = field(factory=Counter)
    """How many members subscribe to each topic."""

    @property
    def state(self) -> str:
        """Empty or Stable: members give up no partitions, so there is no reconciliation."""
        return "Stable" if self.members else "Empty"

    @property
    def is_empty(self) -> bool:
        """Whether the group has no members."""
        return not self.members

    def subscribed_topics(self) -> Collection[str]:
        """Return the topics that any member subscribes to."""
        return self._subscribers

    def initialized_partitions(self) -> list[TopicIdPartition]:
        """Return `initialized` as pairs."""
        return [(topic_id, index) for topic_id, indexes in self.initialized.items() for index in indexes]

    def topics_with_state(self) -> list[Uuid]:
        """Return the topics of which the share coordinator may know."""
        return sorted({*self.initialized, *self.deleting, *(topic_id for topic_id, _ in self.initializing)})

    def fold(self, key: Message, value: Any) -> None:
        """Apply a record."""
        match key:
            case ShareGroupMetadataKey():
                self.epoch, self.metadata_hash = (
                    (value.epoch, value.metadata_hash) if value else (FIRST_EPOCH, 0)
                )
            case ShareGroupMemberMetadataKey():
                if key.member_id in self.members:
                    self._subscribers -= Counter(self.members[key.member_id].subscribed_topic_names)
                self._subscribers.update(value.subscribed_topic_names if value else ())
                _put(self.members, key.member_id, value)
                if value is None:
                    self.known_topics.pop(key.member_id, None)
            case ShareGroupTargetAssignmentMetadataKey():
                self.assignment_epoch = value.assignment_epoch if value else FIRST_EPOCH
                self.assigned_at_ms = value.assignment_timestamp if value else 0
            case ShareGroupTargetAssignmentMemberKey():
                _put(self.targets, key.member_id, value and partition_pairs(value.topic_partitions))
            case ShareGroupCurrentMemberAssignmentKey():
                _put(self.assignments, key.member_id, value)
            case _:  # ShareGroupStatePartitionMetadataKey
                value = value or ShareGroupStatePartitionMetadataValue()
                self.initializing = partition_pairs(value.initializing_topics)
                self.initialized = {
                    topic.topic_id: sorted(topic.partitions) for topic in value.initialized_topics
                }
                self.deleting = [topic.topic_id for topic in value.deleting_topics]


def partition_pairs(topics: Iterable[Any]) -> list[TopicIdPartition]:
    """Flatten and sort the entries of a record, each with `topic_id` and `partitions`."""
    return sorted((topic.topic_id, index) for topic in topics for index in topic.partitions)


def _put(table: dict[str, V], member_id: str, value: V | None) -> None:
    if value is None:
        table.pop(member_id, None)
    else:
        table[member_id] = value
