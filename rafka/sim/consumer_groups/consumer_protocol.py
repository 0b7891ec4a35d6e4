"""A simulated group member that speaks the consumer protocol (KIP-848).

It revokes partitions at its own pace, and changes its subscription. Its methods are scripts: generators that yield
requests and receive the responses.
"""

import attrs

from rafka.core.api.consumer_group_heartbeat_request import ConsumerGroupHeartbeatRequest, TopicPartitions
from rafka.core.api.metadata_request import MetadataRequest
from rafka.core.coordinator.group.consumer.heartbeat import LEAVE, LEAVE_FOR_NOW
from rafka.core.coordinator.group.consumer.reconciliation import by_topic, flattened
from rafka.core.errors import ErrorCode
from rafka.core.types import TopicIdPartition, Uuid
from rafka.sim.clients.scripted_client import WorkloadScript
from rafka.sim.consumer_groups.member import FORGOTTEN, GROUP_ID, ORDERS, ORDERS_PATTERN, PartitionOwner
from rafka.sim.consumer_groups.oracle import CONSUMER_SESSION_MS


@attrs.define(eq=False)
class HeartbeatScript:
    """Keeps a member in its group with ConsumerGroupHeartbeat."""

    member: PartitionOwner
    topics: list[str] | None = None
    """The subscribed topics, or None to subscribe to all of them by a pattern."""
    assignor: str | None = None
    is_stuck: bool = False
    """Whether it keeps its partitions until it is removed."""
    _assigned: list[TopicIdPartition] = attrs.field(factory=list)
    _names: dict[Uuid, str] = attrs.field(factory=dict)
    _has_news: bool = True
    """Whether the next heartbeat must have all fields, because the coordinator may not know the member's state."""

    def step(self) -> WorkloadScript:
        """Send one heartbeat, and act on the response."""
        member, chance, shared = self.member, self.member.chance, self.member.oracle.shared
        if not shared.is_over and chance.happens(0.03 if member.epoch else 0.6):
            self.topics = chance.one_of(
                None, list(ORDERS), [topic for topic in ORDERS if chance.happens(0.5)]
            )
            self._has_news = True
        request, sent_ns, reported = self._request(member.epoch), shared.clock.time_ns, member.owned
        self._has_news = True
        response = yield from member.call(request)
        if response is None or response.error_code:
            if response and response.error_code in (*FORGOTTEN, ErrorCode.FENCED_MEMBER_EPOCH):
                self.is_stuck = False
                member.reset()
            return
        member.epoch = response.member_epoch
        if response.assignment is not None:
            self._assigned = flattened(response.assignment.topic_partitions)
        if any(topic_id not in self._names for topic_id, _ in self._assigned):
            metadata = yield from member.route.ask(MetadataRequest(topics=None))
            self._names |= {topic.topic_id: topic.name for topic in (metadata.topics if metadata else ())}
            return
        assigned = {(self._names[topic_id], index) for topic_id, index in self._assigned}
        if reported <= assigned or (not self.is_stuck and chance.happens(0.4)):
            member.own(assigned)
        self._has_news = member.owned != reported or bool(member.lease.unanswered)
        if reported <= assigned:  # otherwise its rebalance timeout is running
            yield from member.consume(sent_ns)
        yield from member.commit_as_zombie()

    def leave(self) -> WorkloadScript:
        """Say once that the member leaves."""
        will_return = self.member.instance_id is not None and self.member.chance.happens(0.8)
        yield from self.member.call(self._request(LEAVE_FOR_NOW if will_return else LEAVE))

    def _request(self, epoch: int) -> ConsumerGroupHeartbeatRequest:
        member = self.member
        request = ConsumerGroupHeartbeatRequest(
            group_id=GROUP_ID, member_id=member.member_id, member_epoch=epoch, instance_id=member.instance_id
        )
        if self._has_news or not epoch:
            ids = {name: topic_id for topic_id, name in self._names.items()}
            owned = by_topic((ids[name], index) for name, index in member.owned)
            request.topic_partitions = [
                TopicPartitions(topic_id=topic_id, partitions=indexes) for topic_id, indexes in owned
            ]
            request.subscribed_topic_names = self.topics or []
            request.subscribed_topic_regex = ORDERS_PATTERN if self.topics is None else ""
            request.rebalance_timeout_ms, request.server_assignor = CONSUMER_SESSION_MS, self.assignor
        return request
