"""The cached metadata of a cluster: broker addresses and partition leaders.

A response with an older leader epoch never replaces a newer leader. An isolated broker reports former leaders, on which
the newest offsets would be out of range.
"""

from collections.abc import Iterable
from typing import Any

from rafka.client.errors import RETRIABLE, BrokerError
from rafka.core.api.metadata_request import MetadataRequest, MetadataRequestTopic
from rafka.core.api.metadata_response import MetadataResponse, MetadataResponseTopic
from rafka.core.errors import ErrorCode
from rafka.core.shape import value
from rafka.core.types import ZERO_UUID, Uuid
from rafka.speedups import hot


@hot
@value
class TopicLeaders:
    """A topic's last known metadata."""

    name: str
    topic_id: Uuid
    error: int
    """The topic's error code, or 0."""
    leaders: dict[int, int]
    """The leader's node id by partition, or -1 for a partition without a leader."""
    epochs: dict[int, int]
    """The leader epoch by partition."""

    @property
    def is_settled(self) -> bool:
        """Whether no refresh is needed: all partitions have leaders, or the error is permanent."""
        if self.error:
            return self.error not in RETRIABLE
        return all(leader >= 0 for leader in self.leaders.values())

    @property
    def problem(self) -> str:
        """Why the metadata is not settled."""
        if self.error == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
            return f"the topic {self.name} does not exist"
        return f"a partition of the topic {self.name} has no leader"


@hot
class Topology:
    """The client's cache of the cluster's brokers and topics. A `partition` is whatever a user has given."""

    def __init__(self) -> None:
        self.version = 0
        """The number of updates so far, by which callers detect a change."""
        self.cluster_id: str | None = None
        self.controller_id = -1
        self.addresses: dict[int, tuple[str, int]] = {}
        self.topics: dict[str, TopicLeaders] = {}
        self.names: dict[Uuid, str] = {}

    def learn(self, answer: MetadataResponse) -> None:
        """Apply a Metadata response. Topics that it does not mention stay unchanged."""
        self.version += 1
        self.cluster_id = answer.cluster_id
        self.controller_id = answer.controller_id
        if answer.brokers:  # a broker that is starting may know of none yet
            self.addresses = {broker.node_id: (broker.host, broker.port) for broker in answer.brokers}
        for reported in answer.topics:
            if reported.name is not None:
                self._learn_topic(reported.name, reported)

    @hot
    def leader(self, name: str, partition: Any) -> int:
        """Return a partition's leader; -1 if there is none or it is unknown."""
        topic = self.topics.get(name)
        return -1 if topic is None else topic.leaders.get(partition, -1)

    @hot
    def epoch(self, name: str, partition: Any) -> int:
        """Return a partition's leader epoch; -1 if it is unknown (KIP-320)."""
        topic = self.topics.get(name)
        return -1 if topic is None else topic.epochs.get(partition, -1)

    @hot
    def topic_id(self, name: str) -> Uuid:
        """Return a topic's id; zeros if it is unknown."""
        topic = self.topics.get(name)
        return ZERO_UUID if topic is None else topic.topic_id

    @hot
    def name_of(self, name: str, topic_id: Uuid) -> str:
        """Return the name of a topic in an answer, which newer versions identify only by id; "" if it is unknown."""
        return name or self.names.get(Uuid(bytes(topic_id)), "")

    def counts(self, names: Iterable[str]) -> dict[str, int]:
        """Return the partition counts of those topics that exist."""
        return {name: len(self.topics[name].leaders) for name in names if self._is_there(name)}

    def _is_there(self, name: str) -> bool:
        return name in self.topics and not self.topics[name].error

    def _learn_topic(self, name: str, reported: MetadataResponseTopic) -> None:
        topic_id = Uuid(bytes(reported.topic_id))
        cached = self.topics.get(name) or TopicLeaders(name, ZERO_UUID, 0, {}, {})
        if topic_id == ZERO_UUID and reported.error_code:
            topic_id = cached.topic_id  # a broker that is starting may not know it yet
        epochs = dict(cached.epochs) if cached.topic_id == topic_id != ZERO_UUID else {}
        leaders = {}
        for partition in reported.partitions:
            index, epoch = partition.partition_index, partition.leader_epoch
            if epoch < epochs.get(index, -1):  # stale metadata (KIP-320)
                leaders[index] = cached.leaders.get(index, -1)
            else:
                leaders[index], epochs[index] = partition.leader_id, epoch
        self.topics[name] = TopicLeaders(name, topic_id, reported.error_code, leaders, epochs)
        if topic_id != ZERO_UUID:
            self.names[topic_id] = name


def metadata_request(names: Iterable[str] | None, *, may_create: bool = False) -> MetadataRequest:
    """Return the request for the brokers and these topics; None: all topics."""
    topics = None if names is None else [MetadataRequestTopic(name=name) for name in names]
    return MetadataRequest(topics=topics, allow_auto_topic_creation=may_create)


def tenant_refusal(response: object) -> BrokerError | None:
    """Return the error in a Metadata response from a broker that does not admit the connection to a tenant."""
    code = response.error_code if isinstance(response, MetadataResponse) else 0
    if code == ErrorCode.CLUSTER_AUTHORIZATION_FAILED:
        return BrokerError(code, "the tenant", "it does not exist, or this user does not belong to it")
    if code == ErrorCode.POLICY_VIOLATION:
        return BrokerError(code, "the tenant", "it has reached max.connections")
    return None
