"""The changes that a request or a timer makes to a consumer group (KIP-848), for members of either protocol.

A change of members, subscriptions or topics raises the group's epoch. The assignor then computes a new target
assignment, and each member is reconciled with its target at its next heartbeat. Every change is a record:
`store.write` applies it to the group at once, and adds it to the `GroupUpdate` that the coordinator will append.

Nothing here refuses a request, so callers validate first. The timers:

    ("session", member)     no heartbeat within the session timeout
    ("revocation", member)  partitions not given up within the rebalance timeout
    ("join", member)        a classic member has not rejoined, or
    ("sync", member)        has not fetched its assignment, within the rebalance timeout
    ("patterns",)           more topics are to be matched
"""

from collections.abc import Collection, Hashable, Iterable, Mapping
from typing import Final

from rafka.core.coordinator.group.consumer.assignors import ASSIGNORS, MemberSubscription
from rafka.core.coordinator.group.consumer.group import CONSUMER, ConsumerGroup
from rafka.core.coordinator.group.consumer.pattern_access import visible_matches
from rafka.core.coordinator.group.consumer.reconciliation import (
    CurrentAssignment,
    by_topic,
    reconciled,
    without_unsubscribed,
)
from rafka.core.coordinator.group.consumer.topic_pattern import STEP_COST_MAX, STEP_PAUSE_MS, TopicPattern
from rafka.core.coordinator.group.history import (
    ID_REUSED,
    JOINED,
    REPLACED,
    RESUBSCRIBED,
    TOPICS_CHANGED,
    Cause,
    caused_by,
)
from rafka.core.coordinator.group.modern.group import GroupError
from rafka.core.coordinator.group.modern.store import GroupStore
from rafka.core.coordinator.group.rebalance import GroupUpdate
from rafka.core.metadata.configs.group_configs import group_config
from rafka.core.stored.consumer_group_current_member_assignment_key import (
    ConsumerGroupCurrentMemberAssignmentKey,
)
from rafka.core.stored.consumer_group_member_metadata_key import ConsumerGroupMemberMetadataKey
from rafka.core.stored.consumer_group_member_metadata_value import ConsumerGroupMemberMetadataValue
from rafka.core.stored.consumer_group_metadata_key import ConsumerGroupMetadataKey
from rafka.core.stored.consumer_group_metadata_value import ConsumerGroupMetadataValue
from rafka.core.stored.consumer_group_regular_expression_key import ConsumerGroupRegularExpressionKey
from rafka.core.stored.consumer_group_regular_expression_value import ConsumerGroupRegularExpressionValue
from rafka.core.stored.consumer_group_target_assignment_member_key import (
    ConsumerGroupTargetAssignmentMemberKey,
)
from rafka.core.stored.consumer_group_target_assignment_member_value import (
    ConsumerGroupTargetAssignmentMemberValue,
    TopicPartition,
)
from rafka.core.stored.consumer_group_target_assignment_metadata_key import (
    ConsumerGroupTargetAssignmentMetadataKey,
)
from rafka.core.stored.consumer_group_target_assignment_metadata_value import (
    ConsumerGroupTargetAssignmentMetadataValue,
)
from rafka.core.types import TopicIdPartition, Uuid

MEMBER_TIMERS: Final = ("session", "revocation", "join", "sync")


class GroupTransition:
    """Changes one group within one decision."""

    def __init__(self, store: GroupStore, group: ConsumerGroup, update: GroupUpdate) -> None:
        self.store = store
        self.group = group
        self.update = update
        self.config = group_config(store.image, group.group_id)

    # ---- members -------------------------------------------------------------------------------

    def subscribe(
        self,
        member_id: str,
        member: ConsumerGroupMemberMetadataValue,
        owned: Collection[TopicIdPartition] | None,
        client_reason: str | None = None,
    ) -> None:
        """Store a member's metadata, update the group, target and member epochs, and renew the member's session.

        `owned` has the partitions that the member reports, or is None if it does not report them.
        """
        group = self.group
        before = group.members.get(member_id)
        assignor = self.assignor()
        if member != before:
            self.write_member(member_id, member)
        has_other_topics = _subscription(member) != _subscription(before)
        has_other_rack = before is not None and member.rack_id != before.rack_id
        reason = None
        if has_other_topics:
            reason = JOINED if before is None else RESUBSCRIBED
        elif has_other_rack:
            reason = "the member moved to another rack"
        elif self.assignor() != assignor:
            reason = "the members prefer another assignor"
        self.refresh(None if reason is None else caused_by(member_id, member, reason, client_reason))
        self.assign()
        if has_other_topics or not group.is_reconciled(member_id):
            self._reconcile(member_id, owned, has_other_topics)
        self.start_session(member_id)

    def take_over(self, old_id: str, new_id: str) -> None:
        """Give a static member's subscription, target and partitions to its next incarnation (KIP-345)."""
        group = self.group
        member = group.members[old_id]
        target = group.targets.get(old_id, [])
        old = group.assignment(old_id)
        if new_id != old_id and new_id in group.members:
            self.remove({new_id: caused_by(new_id, group.members[new_id], ID_REUSED)})
        self.store.log_removal(group, caused_by(old_id, member, REPLACED), self.update)
        self._erase(old_id)
        self.write_member(new_id, member)
        self.write_target(new_id, target)
        self.write_assignment(new_id, CurrentAssignment(0, 0, old.state, old.assigned, old.revoking))

    def remove(self, causes: Mapping[str, Cause]) -> None:
        """Remove one or more members, which frees their partitions. `causes` is by member id."""
        for member_id, cause in causes.items():
            self.store.log_removal(self.group, cause, self.update)
            self._erase(member_id)
        self.refresh(next(iter(causes.values())))
        if self.group.is_empty:
            self.write_target_epoch(0)

    def _erase(self, member_id: str) -> None:
        self.write_assignment(member_id, None)
        self.write_target(member_id, None)
        self.write_member(member_id, None)
        self.stop_timers(member_id)

    def _reconcile(
        self, member_id: str, owned: Collection[TopicIdPartition] | None, has_other_topics: bool
    ) -> None:
        """Move a member one step towards its target, and revoke the topics that it has unsubscribed from."""
        group = self.group
        after = before = group.assignment(member_id)
        topic_ids = set(self.topic_ids(member_id))
        if not group.is_reconciled(member_id):
            target = [
                partition for partition in group.targets.get(member_id, ()) if partition[0] in topic_ids
            ]
            after = reconciled(before, target, group.target_epoch, owned, group.held)
        if has_other_topics:
            after = without_unsubscribed(after, topic_ids, owned)
        if after != before:
            self.write_assignment(member_id, after)
            self.store.clear_timer(group, ("revocation", member_id))
            self.await_revocation(member_id)

    # ---- the group's epoch and its target ------------------------------------------------------

    def refresh(self, cause: Cause | None = None) -> None:
        """Bump the group's epoch if there is a cause, or if its topics have changed."""
        group = self.group
        store = self.store
        if cause is None and group.refreshed_at == store.metadata_epoch:
            return
        has_other_matches, is_resolved = self._resolve_patterns()
        metadata_hash = store.metadata_hash(group.subscribed_topics())
        if cause is not None or has_other_matches or metadata_hash != group.metadata_hash:
            store.log_rebalance(group, group.epoch + 1, cause or Cause(TOPICS_CHANGED), self.update)
            self.write_epoch(group.epoch + 1, metadata_hash)
        if is_resolved:
            group.refreshed_at = store.metadata_epoch
        else:
            store.set_timer(group, ("patterns",), STEP_PAUSE_MS, self.update)

    def _resolve_patterns(self) -> tuple[bool, bool]:
        """Match topics against the patterns within a work budget, and store the results that are complete.

        Returns whether any stored result has changed, and whether all patterns are resolved.
        """
        group = self.group
        image = self.store.image
        group.patterns = {
            regex: compiled for regex, compiled in group.patterns.items() if regex in group.regexes
        }
        changed: dict[str, ConsumerGroupRegularExpressionValue | None]
        changed = {regex: None for regex in group.resolved if regex not in group.regexes}
        budget = STEP_COST_MAX
        is_resolved = True
        for regex in group.regexes:
            # `regexes` has the subscribed expressions, `patterns` their matchers, and `resolved` the stored results.
            # Matchers are not stored, so they are missing after the group has been loaded.
            if regex not in group.patterns and budget > 0:
                try:
                    group.patterns[regex] = TopicPattern(regex, image.topics, group.group_id)
                except GroupError:
                    continue  # only Apache Kafka, an earlier coordinator, can compile it: keep its result
                budget -= group.patterns[regex].setup_cost
            pattern = group.patterns.get(regex)
            if pattern is not None:
                budget = pattern.step(budget)
            if pattern is None or pattern.untried:
                is_resolved = False
                continue
            topics = visible_matches(group, regex, pattern.matches, image)
            if topics != group.resolved.get(regex):
                changed[regex] = ConsumerGroupRegularExpressionValue(
                    topics=topics, version=image.offset, timestamp=self.update.now.wall
                )
        for regex, value in changed.items():
            key = ConsumerGroupRegularExpressionKey(group_id=group.group_id, regular_expression=regex)
            self.store.write(key, value, self.update)
        return bool(changed), is_resolved

    def assignor(self) -> str:
        """Return the name of the assignor in effect."""
        preferred = self.group.preferred_assignor
        enabled = self.config.consumer_assignors
        return preferred if preferred is not None and preferred in enabled else enabled[0]

    def assign(self) -> None:
        """Compute a new target if the last is outdated, at most once in an assignment interval (KIP-1263)."""
        group = self.group
        now = self.update.now
        is_recent = 0 <= now.wall - group.target_timestamp < self.config.consumer_assignment_interval_ms
        if group.target_epoch >= group.epoch or (is_recent and group.target_timestamp):
            return
        members = {}
        topic_ids: dict[Hashable, tuple[Uuid, ...]] = {}
        for member_id, member in group.members.items():
            key = _subscription(member)
            if key not in topic_ids:
                topic_ids[key] = self.topic_ids(member_id)
            previous = group.targets.get(member_id, ())
            members[member_id] = MemberSubscription(
                topic_ids[key], previous, member.instance_id, member.rack_id
            )
        has_racks = any(member.rack for member in members.values())
        racks = {
            topic.topic_id: [
                self.store.racks_of(partition) if has_racks else () for partition in topic.partitions
            ]
            for topic in filter(None, map(self.store.image.topic, group.subscribed_topics()))
        }
        for member_id, target in ASSIGNORS[self.assignor()](members, racks).items():
            if sorted(target) != group.targets.get(member_id):
                self.write_target(member_id, target)
        self.write_target_epoch(now.wall)

    def topic_ids(self, member_id: str) -> tuple[Uuid, ...]:
        """Return the ids of the existing topics that a member subscribes to."""
        topics = map(self.store.image.topic, self.group.topics_of(member_id))
        return tuple(topic.topic_id for topic in topics if topic is not None)

    # ---- timers --------------------------------------------------------------------------------

    def start_session(self, member_id: str) -> None:
        """Expect a member's next heartbeat."""
        self.store.set_timer(
            self.group, ("session", member_id), self.session_timeout_ms(member_id), self.update
        )

    def session_timeout_ms(self, member_id: str) -> int:
        """Return a member's session timeout. A classic member has chosen its own."""
        classic = self.group.members[member_id].classic_member_metadata
        return self.config.consumer_session_timeout_ms if classic is None else classic.session_timeout_ms

    def await_revocation(self, member_id: str) -> None:
        """Limit the time for a revocation, if there is one. A classic member revokes by rejoining."""
        group = self.group
        if group.assignment(member_id).revoking and group.members[member_id].classic_member_metadata is None:
            self.expect("revocation", member_id)

    def expect(self, timer: str, member_id: str) -> None:
        """Start a member's timer with its rebalance timeout, unless the timer is already running."""
        if not self.store.has_timer(self.group, (timer, member_id)):
            timeout_ms = max(self.group.members[member_id].rebalance_timeout_ms, 0)
            self.store.set_timer(self.group, (timer, member_id), timeout_ms, self.update)

    def stop_timers(self, member_id: str) -> None:
        """Cancel all timers of a member."""
        for timer in MEMBER_TIMERS:
            self.store.clear_timer(self.group, (timer, member_id))

    # ---- records -------------------------------------------------------------------------------

    def write_member(self, member_id: str, member: ConsumerGroupMemberMetadataValue | None) -> None:
        """Store or remove a member's subscription."""
        key = ConsumerGroupMemberMetadataKey(group_id=self.group.group_id, member_id=member_id)
        self.store.write(key, member, self.update)

    def write_assignment(self, member_id: str, current: CurrentAssignment | None) -> None:
        """Store or remove a member's current assignment."""
        key = ConsumerGroupCurrentMemberAssignmentKey(group_id=self.group.group_id, member_id=member_id)
        self.store.write(key, None if current is None else current.stored(), self.update)

    def write_target(self, member_id: str, target: Iterable[TopicIdPartition] | None) -> None:
        """Store or remove a member's target."""
        key = ConsumerGroupTargetAssignmentMemberKey(group_id=self.group.group_id, member_id=member_id)
        rows = [
            TopicPartition(topic_id=topic, partitions=indexes) for topic, indexes in by_topic(target or ())
        ]
        value = None if target is None else ConsumerGroupTargetAssignmentMemberValue(topic_partitions=rows)
        self.store.write(key, value, self.update)

    def write_epoch(self, epoch: int, metadata_hash: int) -> None:
        """Store the group's epoch, and the hash of its topics in that epoch."""
        value = ConsumerGroupMetadataValue(epoch=epoch, metadata_hash=metadata_hash)
        self.store.write(ConsumerGroupMetadataKey(group_id=self.group.group_id), value, self.update)

    def write_target_epoch(self, timestamp: int) -> None:
        """Store that the targets belong to the current group epoch. `timestamp` is when the assignor ran, or 0."""
        key = ConsumerGroupTargetAssignmentMetadataKey(group_id=self.group.group_id)
        value = ConsumerGroupTargetAssignmentMetadataValue(
            assignment_epoch=self.group.epoch, assignment_timestamp=timestamp
        )
        self.store.write(key, value, self.update)


def create_group(store: GroupStore, group_id: str, epoch: int, update: GroupUpdate) -> GroupTransition:
    """Write the first record of a group whose id is free."""
    store.write(ConsumerGroupMetadataKey(group_id=group_id), ConsumerGroupMetadataValue(epoch=epoch), update)
    return GroupTransition(store, store.manager(CONSUMER).groups[group_id], update)


def _subscription(member: ConsumerGroupMemberMetadataValue | None) -> tuple[str, ...]:
    """Return a member's regular expression and topic names as one comparable value."""
    return ("",) if member is None else (member.subscribed_topic_regex or "", *member.subscribed_topic_names)
