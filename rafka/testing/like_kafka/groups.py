"""Kafka's handling of the heartbeats of consumer, share and streams groups, where Rafka's differs."""

from typing import Any

from rafka.core.api.consumer_group_heartbeat_request import ConsumerGroupHeartbeatRequest
from rafka.core.api.streams_group_heartbeat_request import StreamsGroupHeartbeatRequest
from rafka.core.coordinator.group.consumer.group import ConsumerGroup
from rafka.core.coordinator.group.consumer.topic_pattern import TopicPattern
from rafka.core.coordinator.group.modern.group import GroupError
from rafka.core.coordinator.group.streams.group import StreamsGroup
from rafka.core.message import Message
from rafka.core.message.base import replaced
from rafka.core.node.node import Node

JOIN_EPOCH = 0


class NewPatterns:
    """The patterns that members have subscribed to, but that the coordinator of this node has not seen yet.

    Kafka matches a new pattern in the background, so its topics are assigned one heartbeat later. Rafka does the
    same if it gets the pattern with the member's next heartbeat.
    """

    def __init__(self, node: Node) -> None:
        self._node = node
        self._withheld: dict[tuple[str, str], str] = {}
        """The pattern by group id and member id."""

    def delayed_in(self, request: ConsumerGroupHeartbeatRequest) -> ConsumerGroupHeartbeatRequest:
        """Take a new pattern out of a heartbeat, or put in the one that was taken out of the previous heartbeat."""
        member = request.group_id, request.member_id
        pattern = request.subscribed_topic_regex
        withheld = self._withheld.pop(member, None)
        if withheld is not None and pattern in (None, withheld):
            return replaced(request, subscribed_topic_regex=withheld)
        if not pattern or not request.member_id or not self._is_new(request.group_id, pattern):
            return request
        self._withheld[member] = pattern
        return replaced(request, subscribed_topic_regex="")

    def _is_new(self, group_id: str, pattern: str) -> bool:
        try:
            TopicPattern(pattern, (), group_id)
        except GroupError:
            return False  # Kafka, too, refuses an invalid pattern at once
        group = _find_group(self._node, group_id)
        return not (isinstance(group, ConsumerGroup) and pattern in group.regexes)


def repeats_static_join(
    node: Node, request: ConsumerGroupHeartbeatRequest | StreamsGroupHeartbeatRequest
) -> bool:
    """Return whether a static member joins again with the same member id, although it has not left."""
    if request.member_epoch != JOIN_EPOCH or request.instance_id is None:
        return False
    group, member_id = _find_group(node, request.group_id), request.member_id
    if isinstance(group, ConsumerGroup) and group.instances.get(request.instance_id) == member_id:
        return group.assignment(member_id).epoch >= JOIN_EPOCH
    if isinstance(group, StreamsGroup) and group.static_members.get(request.instance_id) == member_id:
        return group.tasks_of(member_id).epoch >= JOIN_EPOCH
    return False


def with_interval(interval_ms: int, response: Any) -> Message:
    """Give the response to a heartbeat the configured interval, which Rafka shortens during a rebalance."""
    edited: Message = (
        response if response.error_code else replaced(response, heartbeat_interval_ms=interval_ms)
    )
    return edited


def _find_group(node: Node, group_id: str) -> object:
    groups = (
        shard.modern.find(group_id) for shard in node.groups.shards.values() if shard.modern is not None
    )
    return next((group for group in groups if group is not None), None)
