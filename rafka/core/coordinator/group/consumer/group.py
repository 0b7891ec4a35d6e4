"""The state of a consumer group (KIP-848), which results from applying its records.

Three epochs follow each other. The group epoch grows when members, subscriptions or topics change. The epoch of the
target assignment catches up when the assignor has run. A member's epoch catches up once the member has given up the
partitions that are not in its target.
"""

from collections import Counter
from collections.abc import Collection, Iterable
from typing import Any, ClassVar, Final, TypeVar

from rafka.core.coordinator.group.consumer.reconciliation import (
    STABLE,
    UNASSIGNED,
    CurrentAssignment,
    assignment_of,
    flattened,
)
from rafka.core.coordinator.group.consumer.topic_pattern import TopicPattern
from rafka.core.coordinator.group.modern.group import GroupError
from rafka.core.coordinator.group.modern.static_members import StaticMembers
from rafka.core.errors import ErrorCode
from rafka.core.message import Message
from rafka.core.shape import field, mutable
from rafka.core.stored.consumer_group_current_member_assignment_key import (
    ConsumerGroupCurrentMemberAssignmentKey,
)
from rafka.core.stored.consumer_group_member_metadata_key import ConsumerGroupMemberMetadataKey
from rafka.core.stored.consumer_group_member_metadata_value import ConsumerGroupMemberMetadataValue
from rafka.core.stored.consumer_group_metadata_key import ConsumerGroupMetadataKey
from rafka.core.stored.consumer_group_regular_expression_key import ConsumerGroupRegularExpressionKey
from rafka.core.stored.consumer_group_target_assignment_member_key import (
    ConsumerGroupTargetAssignmentMemberKey,
)
from rafka.core.stored.consumer_group_target_assignment_metadata_key import (
    ConsumerGroupTargetAssignmentMetadataKey,
)
from rafka.core.types import TopicIdPartition

CONSUMER: Final = "consumer"
FIRST_EPOCH: Final = 1
"""The epoch of a group without members and of its empty assignment. A joining member has epoch 0."""
K = TypeVar("K")


@mutable
class ConsumerGroup:
    """A group that uses the consumer protocol. Its dictionaries of members are keyed by member id."""

    commits_offsets: ClassVar[bool] = True
    admits_classic_members: ClassVar[bool] = True

    group_id: str
    group_type: str = CONSUMER
    epoch: int = FIRST_EPOCH
    metadata_hash: int = 0
    """A hash of the subscribed topics' ids, partition counts and racks, by which the group notices a change
    (KIP-1101).
    """
    target_epoch: int = FIRST_EPOCH
    target_timestamp: int = 0
    """The wall time in ms at which the assignor last ran, or 0."""
    members: dict[str, ConsumerGroupMemberMetadataValue] = field(factory=dict)
    targets: dict[str, list[TopicIdPartition]] = field(factory=dict)
    assignments: dict[str, CurrentAssignment] = field(factory=dict)
    resolved: dict[str, list[str]] = field(factory=dict)
    """The topics that match each subscribed regular expression."""

    # Indexes, so that a heartbeat costs the same in a group of any size. The counters count members.
    instances: StaticMembers = field(factory=StaticMembers)
    held: Counter[TopicIdPartition] = field(factory=Counter)
    """How many members hold each partition, either assigned or still being revoked."""
    names: Counter[str] = field(factory=Counter)
    """How many members subscribe to each topic by name."""
    regexes: Counter[str] = field(factory=Counter)
    assignors: Counter[str] = field(factory=Counter)
    classic_protocols: Counter[str] = field(factory=Counter)
    classic_count: int = 0

    # Caches, which are not stored.
    patterns: dict[str, TopicPattern] = field(factory=dict)
    subscribers: dict[str, tuple[str, str, tuple[str, ...] | None]] = field(factory=dict)
    """With an authorizer: the principal, host and groups of each member with a pattern, from its last heartbeat."""
    authorized_at: int = -1
    """The value of the ACLs' `changed_at` that `resolved` reflects."""
    refreshed_at: int = -1
    """The store's metadata epoch at which `metadata_hash` and `resolved` were last found to be current."""

    @property
    def is_empty(self) -> bool:
        """Whether the group has no members."""
        return not self.members

    @property
    def state(self) -> str:
        """The state that ListGroups and ConsumerGroupDescribe show."""
        if not self.members:
            return "Empty"
        if self.epoch > self.target_epoch:
            return "Assigning"
        return "Stable" if all(map(self.is_reconciled, self.members)) else "Reconciling"

    @property
    def preferred_assignor(self) -> str | None:
        """The assignor that most members ask for."""
        return max(self.assignors, key=lambda name: (self.assignors[name], name), default=None)

    def assignment(self, member_id: str) -> CurrentAssignment:
        """Return a member's current assignment."""
        return self.assignments.get(member_id, UNASSIGNED)

    def is_reconciled(self, member_id: str) -> bool:
        """Whether a member has reached its target."""
        current = self.assignment(member_id)
        return current.state == STABLE and current.epoch == self.target_epoch

    def topics_of(self, member_id: str) -> list[str]:
        """Return the topics that a member subscribes to, by name or by regular expression."""
        member = self.members[member_id]
        return sorted(
            {*member.subscribed_topic_names, *self.resolved.get(member.subscribed_topic_regex or "", ())}
        )

    def subscribed_topics(self) -> Collection[str]:
        """Return the topics that any member subscribes to."""
        return set(self.names).union(*self.resolved.values())

    def validate(self, member_id: str, instance_id: str | None) -> None:
        """Check that a request's ids name a member. Raises: GroupError."""
        if instance_id is None:
            if member_id not in self.members:
                message = f"Member {member_id} is not a member of group {self.group_id}."
                raise GroupError(ErrorCode.UNKNOWN_MEMBER_ID, message)
        elif instance_id not in self.instances:
            raise GroupError(ErrorCode.UNKNOWN_MEMBER_ID, f"Instance id {instance_id} is unknown.")
        elif self.instances[instance_id] != member_id:
            message = f"Instance id {instance_id} now belongs to member {self.instances[instance_id]}."
            raise GroupError(ErrorCode.FENCED_INSTANCE_ID, message)

    def fold(self, key: Message, value: Any) -> None:
        """Apply one record of __consumer_offsets to the group. A value of None is a tombstone.

        Kafka 4.0's records of partition metadata are ignored: the hash has replaced them.
        """
        match key:
            case ConsumerGroupCurrentMemberAssignmentKey(member_id=member_id):
                _count(self.held, self.assignment(member_id).held, -1)
                _put(self.assignments, member_id, value and assignment_of(value))
                _count(self.held, self.assignment(member_id).held, 1)
                return
            case ConsumerGroupTargetAssignmentMemberKey(member_id=member_id):
                _put(self.targets, member_id, value and sorted(flattened(value.topic_partitions)))
                return
            case ConsumerGroupTargetAssignmentMetadataKey():
                self.target_epoch = value.assignment_epoch if value else FIRST_EPOCH
                self.target_timestamp = value.assignment_timestamp if value else 0
            case ConsumerGroupMemberMetadataKey(member_id=member_id):
                before = self.members[member_id].instance_id if member_id in self.members else None
                self.instances.move(member_id, before, value and value.instance_id)
                self._index(member_id, -1)
                _put(self.members, member_id, value)
                self._index(member_id, 1)
            case ConsumerGroupMetadataKey():
                self.epoch, self.metadata_hash = (
                    (value.epoch, value.metadata_hash) if value else (FIRST_EPOCH, 0)
                )
            case ConsumerGroupRegularExpressionKey(regular_expression=regex):
                _put(self.resolved, regex, value and sorted(value.topics))
            case _:
                pass
        # The two kinds of assignment records have returned above. Any other record may make the cached hash and the
        # resolved patterns stale.
        self.refreshed_at = -1

    def _index(self, member_id: str, change: int) -> None:
        """Add a member to the counters (`change` 1), or remove it from them (-1)."""
        member = self.members.get(member_id)
        if member is None:
            return
        _count(self.names, member.subscribed_topic_names, change)
        _count(self.regexes, filter(None, [member.subscribed_topic_regex]), change)
        _count(self.assignors, filter(None, [member.server_assignor]), change)
        if (classic := member.classic_member_metadata) is not None:
            self.classic_count += change
            _count(
                self.classic_protocols,
                dict.fromkeys(protocol.name for protocol in classic.supported_protocols),
                change,
            )


def _put(entries: dict[str, K], key: str, value: K | None) -> None:
    if value is None:
        entries.pop(key, None)
    else:
        entries[key] = value


def _count(counts: Counter[K], keys: Iterable[K], change: int) -> None:
    for key in keys:
        counts[key] += change
        if not counts[key]:
            del counts[key]
