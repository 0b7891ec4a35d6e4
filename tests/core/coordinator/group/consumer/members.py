"""Members of both protocols that send one request at a time through `ask(request, version)`."""

from rafka.client.group.protocol import assignment_of, read_assignment
from rafka.core.api.consumer_group_describe_request import ConsumerGroupDescribeRequest
from rafka.core.api.consumer_group_heartbeat_request import ConsumerGroupHeartbeatRequest, TopicPartitions
from rafka.core.api.heartbeat_request import HeartbeatRequest
from rafka.core.api.join_group_request import JoinGroupRequest, JoinGroupRequestProtocol
from rafka.core.api.sync_group_request import SyncGroupRequest, SyncGroupRequestAssignment
from rafka.core.coordinator.group.consumer.reconciliation import by_topic, flattened
from rafka.core.coordinator.group.records import framed
from rafka.core.stored.consumer_protocol_subscription import ConsumerProtocolSubscription, TopicPartition

TIMEOUT_MS = 300_000


def describe(ask, group):
    (described,) = ask(ConsumerGroupDescribeRequest(group_ids=[group]), 1).groups
    described.members.sort(key=lambda member: member.member_id)
    return described


class RawMember:
    """A member of the consumer protocol. owned: pairs of topic id and index."""

    def __init__(self, ask, group, topics, member_id, instance_id=None):
        self.ask, self.group, self.topics = ask, group, topics
        self.member_id, self.instance_id, self.epoch, self.owned = member_id, instance_id, 0, []

    def send(self, version=1, **fields):
        """Send a heartbeat, and ignore its response."""
        own = {
            "group_id": self.group,
            "member_id": self.member_id,
            "instance_id": self.instance_id,
            "member_epoch": self.epoch,
            "rebalance_timeout_ms": TIMEOUT_MS,
            "subscribed_topic_names": self.topics,
            "topic_partitions": [TopicPartitions(topic_id=t, partitions=p) for t, p in by_topic(self.owned)],
        }
        return self.ask(ConsumerGroupHeartbeatRequest(**own | fields), version)

    def beat(self, version=1, **fields):
        response = self.send(version, **fields)
        if not response.error_code:
            self.epoch = max(response.member_epoch, 0)
            if response.assignment or not self.epoch:
                self.owned = flattened(response.assignment.topic_partitions) if self.epoch else []
        return response


class RawClassicMember:
    """A cooperative member of the classic protocol. owned: indexes by topic name."""

    def __init__(self, ask, group, topics, instance_id=None):
        self.ask, self.group, self.topics = ask, group, topics
        self.member_id, self.instance_id, self.epoch, self.owned = "", instance_id, -1, {}

    def _ids(self):
        return {"group_id": self.group, "member_id": self.member_id, "group_instance_id": self.instance_id}

    def join(self, **fields):
        """Return the error code; None if the request is parked."""
        owned = [TopicPartition(topic=topic, partitions=indexes) for topic, indexes in self.owned.items()]
        metadata = framed(1, ConsumerProtocolSubscription(topics=self.topics, owned_partitions=owned), 1)
        own = self._ids() | {
            "session_timeout_ms": TIMEOUT_MS,
            "rebalance_timeout_ms": TIMEOUT_MS,
            "protocol_type": "consumer",
            "protocols": [JoinGroupRequestProtocol(name="sticky", metadata=metadata)],
        }
        response = self.ask(JoinGroupRequest(**own | fields), 9 if self.instance_id else 3)
        if response and not response.error_code:
            self.member_id, self.epoch = response.member_id, response.generation_id
        return response and response.error_code

    def sync(self, takes=None, **fields):
        """takes: what it assigns to itself if it is the leader."""
        share = SyncGroupRequestAssignment(member_id=self.member_id, assignment=assignment_of(takes or {}))
        own = self._ids() | {
            "generation_id": self.epoch,
            "protocol_type": "consumer",
            "protocol_name": "sticky",
        }
        response = self.ask(SyncGroupRequest(assignments=[share], **own | fields), 5)
        if response and not response.error_code:
            self.owned = {topic: sorted(some) for topic, some in read_assignment(response.assignment).items()}
        return response and response.error_code

    def beat(self, **fields):
        return self.ask(
            HeartbeatRequest(**self._ids() | {"generation_id": self.epoch} | fields), 4
        ).error_code
