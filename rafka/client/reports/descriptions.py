"""The results of admin operations, as plain values."""

from rafka.client.offsets import TopicPartition
from rafka.core.api.describe_groups_response import DescribedGroup
from rafka.core.api.metadata_response import MetadataResponse, MetadataResponseTopic
from rafka.core.shape import value
from rafka.core.types import Uuid

DEFAULT_SOURCE = 5


@value
class PartitionDescription:
    """leader: -1 for none; replicas, isr: node ids."""

    partition: int
    leader: int
    replicas: list[int]
    isr: list[int]


@value
class TopicDescription:
    name: str
    topic_id: Uuid
    is_internal: bool
    partitions: list[PartitionDescription]


@value
class ConfigEntry:
    """value: None if it is sensitive, or null; source: Kafka's number, 1 for set on the topic, 5 for the default."""

    name: str
    value: str | None
    source: int
    is_read_only: bool
    is_sensitive: bool

    @property
    def is_default(self) -> bool:
        """Whether the config has its default value."""
        return self.source == DEFAULT_SOURCE


@value
class GroupListing:
    group_id: str
    protocol_type: str
    state: str
    type: str


@value
class MemberDescription:
    """partitions: assigned to it; none for groups that are not of consumers."""

    member_id: str
    instance_id: str | None
    client_id: str
    host: str
    partitions: list[TopicPartition]


@value
class GroupDescription:
    """type: classic, consumer (KIP-848), share or streams."""

    group_id: str
    state: str
    protocol_type: str
    assignor: str
    members: list[MemberDescription]
    type: str = "classic"


@value
class BrokerAddress:
    node_id: int
    host: str
    port: int
    rack: str | None


@value
class ClusterDescription:
    """controller_id: in KRaft clusters, any broker, which forwards requests to the controller."""

    cluster_id: str | None
    controller_id: int
    brokers: list[BrokerAddress]


def describe_topic(reported: MetadataResponseTopic) -> TopicDescription:
    """Convert a topic of a Metadata response."""
    partitions = [
        PartitionDescription(p.partition_index, p.leader_id, list(p.replica_nodes), list(p.isr_nodes))
        for p in sorted(reported.partitions, key=lambda p: p.partition_index)
    ]
    return TopicDescription(
        reported.name or "", Uuid(bytes(reported.topic_id)), reported.is_internal, partitions
    )


def offline_partitions(metadata: MetadataResponse) -> set[TopicPartition]:
    """Return the partitions that have no leader among the brokers that are up."""
    brokers = {one.node_id for one in metadata.brokers}
    return {
        TopicPartition(topic.name or "", one.partition_index)
        for topic in metadata.topics
        for one in topic.partitions
        if one.leader_id not in brokers
    }


def describe_group(reported: DescribedGroup, *, is_consumers: bool) -> GroupDescription:
    """Convert a group of a DescribeGroups response. Raises RemoteProtocolError for an unreadable assignment."""
    from rafka.client.group.protocol import read_assignment

    members = []
    for one in reported.members:
        assignment = read_assignment(one.member_assignment) if is_consumers else {}
        places = [TopicPartition(topic, n) for topic, indexes in assignment.items() for n in indexes]
        members.append(
            MemberDescription(one.member_id, one.group_instance_id, one.client_id, one.client_host, places)
        )
    return GroupDescription(
        reported.group_id, reported.group_state, reported.protocol_type, reported.protocol_data, members
    )
