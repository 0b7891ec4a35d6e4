"""The results of admin operations, as plain values."""

from collections.abc import Iterable
from typing import Any

from rafka.client.offsets import TopicPartition
from rafka.core.api.describe_groups_response import DescribedGroup
from rafka.core.api.metadata_response import MetadataResponse, MetadataResponseTopic
from rafka.core.config import sources
from rafka.core.shape import field, value
from rafka.core.types import Uuid


@value
class PartitionDescription:
    """A partition's leader (-1 for none), replicas and in-sync replicas, as node ids."""

    partition: int
    leader: int
    replicas: list[int]
    isr: list[int]


@value
class TopicDescription:
    """A topic and its partitions."""

    name: str
    topic_id: Uuid
    is_internal: bool
    partitions: list[PartitionDescription]


@value
class ConfigEntry:
    """One setting of a topic, broker or other resource."""

    name: str
    value: str | None
    """None if the setting is sensitive, or null."""
    source: int
    """Where the value comes from, by Kafka's numbers: 1 if it is set on the topic, 5 for the default."""
    is_read_only: bool
    is_sensitive: bool

    @property
    def is_default(self) -> bool:
        """Whether the config has its default value."""
        return self.source == sources.DEFAULT


@value
class GroupListing:
    """A group, as a listing of all groups shows it."""

    group_id: str
    protocol_type: str
    state: str
    type: str


@value
class MemberDescription:
    """One member of a group."""

    member_id: str
    instance_id: str | None
    client_id: str
    host: str
    partitions: list[TopicPartition]
    """The partitions that are assigned to it. Empty unless the group consists of consumers."""


@value
class RebalanceDescription:
    """When and why a group began to rebalance."""

    time_ms: int
    epoch: int
    """The generation or group epoch to which the rebalance led."""
    reason: str
    client_reason: str
    """The explanation that the member's client sent, or ""."""
    member_id: str
    """With `client_id` and `host`, the member that caused the rebalance. Empty if no single member did."""
    client_id: str
    host: str


@value
class GroupDescription:
    """A group and its members."""

    group_id: str
    state: str
    protocol_type: str
    assignor: str
    members: list[MemberDescription]
    type: str = "classic"
    """"classic", "consumer" (KIP-848), "share" or "streams"."""
    rebalances: list[RebalanceDescription] = field(factory=list, eq=False)
    """The last rebalances, oldest first. Empty if the broker keeps none, as with Apache Kafka."""


@value
class BrokerAddress:
    """A broker's id, address and rack."""

    node_id: int
    host: str
    port: int
    rack: str | None


@value
class ClusterDescription:
    """A cluster's id and brokers."""

    cluster_id: str | None
    controller_id: int
    """In a KRaft cluster this is any broker, which forwards requests to the controller."""
    brokers: list[BrokerAddress]


def describe_topic(reported: MetadataResponseTopic) -> TopicDescription:
    """Convert a topic of a Metadata response."""
    partitions = [
        PartitionDescription(
            partition.partition_index,
            partition.leader_id,
            list(partition.replica_nodes),
            list(partition.isr_nodes),
        )
        for partition in sorted(reported.partitions, key=lambda partition: partition.partition_index)
    ]
    return TopicDescription(
        reported.name or "", Uuid(bytes(reported.topic_id)), reported.is_internal, partitions
    )


def offline_partitions(metadata: MetadataResponse) -> set[TopicPartition]:
    """Return the partitions that have no leader among the brokers that are up."""
    brokers = {broker.node_id for broker in metadata.brokers}
    return {
        TopicPartition(topic.name or "", partition.partition_index)
        for topic in metadata.topics
        for partition in topic.partitions
        if partition.leader_id not in brokers
    }


def describe_group(reported: DescribedGroup, *, is_consumers: bool) -> GroupDescription:
    """Convert a group of a DescribeGroups response. Raises RemoteProtocolError for an unreadable assignment."""
    from rafka.client.group.protocol import read_assignment

    members = []
    for member in reported.members:
        assignment = read_assignment(member.member_assignment) if is_consumers else {}
        partitions = [
            TopicPartition(topic, index) for topic, indexes in assignment.items() for index in indexes
        ]
        members.append(
            MemberDescription(
                member.member_id, member.group_instance_id, member.client_id, member.client_host, partitions
            )
        )
    return GroupDescription(
        reported.group_id,
        reported.group_state,
        reported.protocol_type,
        reported.protocol_data,
        members,
        rebalances=describe_rebalances(reported.rebalances),
    )


def describe_rebalances(reported: Iterable[Any]) -> list[RebalanceDescription]:
    """Convert a group's rebalances. Each of the four describe responses has its own class for them."""
    return [
        RebalanceDescription(
            row.time_ms, row.epoch, row.reason, row.client_reason, row.member_id, row.client_id, row.host
        )
        for row in reported
    ]
