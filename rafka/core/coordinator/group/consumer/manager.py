"""The consumer groups (KIP-848) of one shard, which is one partition of __consumer_offsets.

The manager dispatches their requests and timers, and checks who may commit and fetch offsets. The `GroupStore`
holds the records and timers, and a `GroupTransition` changes one group.
"""

from collections.abc import Hashable, Iterator
from typing import Any

from rafka.core.api.consumer_group_describe_request import ConsumerGroupDescribeRequest
from rafka.core.api.offset_commit_request import OffsetCommitRequest
from rafka.core.client_identity import ClientIdentity
from rafka.core.coordinator.group.consumer.classic_members import answer_classic
from rafka.core.coordinator.group.consumer.describe import describe
from rafka.core.coordinator.group.consumer.group import CONSUMER, ConsumerGroup
from rafka.core.coordinator.group.consumer.heartbeat import answer_heartbeat
from rafka.core.coordinator.group.consumer.migration import fence
from rafka.core.coordinator.group.consumer.transition import GroupTransition
from rafka.core.coordinator.group.history import (
    NOT_REJOINED,
    NOT_REVOKED,
    NOT_SYNCED,
    caused_by,
    session_expired,
)
from rafka.core.coordinator.group.modern.group import GroupManager
from rafka.core.coordinator.group.modern.store import GroupStore
from rafka.core.coordinator.group.modern.types import is_modern
from rafka.core.coordinator.group.rebalance import GroupUpdate
from rafka.core.coordinator.shard import MetadataChange
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.message import Message
from rafka.core.metadata.features import GROUP_FEATURE
from rafka.core.shape import field, mutable
from rafka.core.types import TopicIdPartition

_TIMER_REASONS: dict[Hashable, str] = {"revocation": NOT_REVOKED, "join": NOT_REJOINED, "sync": NOT_SYNCED}


@mutable
class ConsumerGroupManager:
    """The `GroupManager` of consumer groups."""

    store: GroupStore
    groups: dict[str, ConsumerGroup] = field(factory=dict)

    def new_group(self, group_id: str) -> ConsumerGroup:
        """Return a group without records."""
        return ConsumerGroup(group_id)

    def handle(self, event: Requested, client: ClientIdentity, update: GroupUpdate) -> Message:
        """Answer a request of the consumer protocol, or a classic one for a consumer group. Raises: GroupError."""
        body: Any = event.body
        if not is_modern(body):  # JoinGroup, SyncGroup, Heartbeat or LeaveGroup of a classic member
            return answer_classic(
                GroupTransition(self.store, self.groups[body.group_id], update), event, client
            )
        self.store.require(CONSUMER, GROUP_FEATURE)
        if isinstance(body, ConsumerGroupDescribeRequest):
            return describe(self.store, body)
        return answer_heartbeat(self.store, body, event.api_version, client, update)

    def resume(self, group: ConsumerGroup, update: GroupUpdate) -> None:
        """Start the timers that the members lack, after the shard was loaded or a write was rolled back."""
        change = GroupTransition(self.store, group, update)
        for member_id in group.members:
            if not self.store.has_timer(group, ("session", member_id)):
                change.start_session(member_id)
            change.await_revocation(member_id)

    def on_timer(self, group: ConsumerGroup, timer: tuple[Hashable, ...], update: GroupUpdate) -> None:
        """Continue matching topics against regular expressions, or remove the member whose timer has expired."""
        change = GroupTransition(self.store, group, update)
        match timer:
            case ("patterns",):
                change.refresh()
            case (name, str(member_id)) if member_id in group.members:
                if name != "revocation" or group.assignment(member_id).revoking:
                    reason = _TIMER_REASONS.get(name) or session_expired(change.session_timeout_ms(member_id))
                    fence(change, {member_id: caused_by(member_id, group.members[member_id], reason)})
            case _:
                pass

    def metadata_changed(self, change: MetadataChange, update: GroupUpdate) -> None:
        """Report changed topics to the regular expressions. A group notices the change at its next heartbeat."""
        del update
        for group in self.groups.values():
            for pattern in group.patterns.values():
                pattern.topics_changed(change.changed_topics, change.deleted_topics)

    def refusal_of_commit(
        self, group: ConsumerGroup, request: OffsetCommitRequest, version: int
    ) -> ErrorCode:
        """Accept a member's epoch, or an older one in which it already had all these partitions (KIP-1251)."""
        epoch, member = request.generation_id_or_member_epoch, group.members.get(request.member_id)
        if member is None:
            return ErrorCode.NONE if epoch < 0 and group.is_empty else ErrorCode.UNKNOWN_MEMBER_ID
        if member.classic_member_metadata is None and version < 9:
            return ErrorCode.UNSUPPORTED_VERSION
        current = group.assignment(request.member_id)
        if epoch < current.epoch:
            held = current.held
            if all(partition in held and held[partition] <= epoch for partition in self._existing(request)):
                return ErrorCode.NONE
        return self.refusal_of_fetch(group, request.member_id, epoch)

    def refusal_of_fetch(self, group: ConsumerGroup, member_id: str | None, member_epoch: int) -> ErrorCode:
        """Accept an administrator, who names no member, and a member in its epoch."""
        if member_id is None and member_epoch < 0:
            return ErrorCode.NONE
        if member_id is None or member_id not in group.members:
            return ErrorCode.UNKNOWN_MEMBER_ID
        if member_epoch == group.assignment(member_id).epoch:
            return ErrorCode.NONE
        is_classic = group.members[member_id].classic_member_metadata is not None
        return ErrorCode.ILLEGAL_GENERATION if is_classic else ErrorCode.STALE_MEMBER_EPOCH

    def _existing(self, request: OffsetCommitRequest) -> Iterator[TopicIdPartition]:
        """Yield those partitions of a commit that exist."""
        image = self.store.image
        for request_topic in request.topics:
            if topic := image.topic(request_topic.name) or image.topic_by_id(request_topic.topic_id):
                indexes = (partition.partition_index for partition in request_topic.partitions)
                yield from (
                    (topic.topic_id, index) for index in indexes if 0 <= index < len(topic.partitions)
                )


def new_manager(store: GroupStore) -> GroupManager[ConsumerGroup]:
    """Create the manager for a shard."""
    return ConsumerGroupManager(store)
