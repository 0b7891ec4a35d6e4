"""The values for partitions and offsets, and the script that sends ListOffsets to leaders."""

from collections.abc import Mapping
from typing import Final, NamedTuple

from rafka.client.errors import BrokerError, ClientError
from rafka.client.network.topology import Topology
from rafka.client.script import RequestStep, Steps
from rafka.core.api.list_offsets_request import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from rafka.core.api.list_offsets_response import ListOffsetsResponse
from rafka.core.errors import ErrorCode
from rafka.core.shape import value

EARLIEST: Final = -2
LATEST: Final = -1
EARLIEST_LOCAL: Final = -4
"""Asks for the first offset on the leader's disk. Earlier records are only in the object store (KIP-405)."""
EARLIEST_PENDING_UPLOAD: Final = -6
"""Asks for the first offset that the object store lacks."""
CONSUMER: Final = -1
"""The replica id that clients send."""
ISOLATION_LEVELS: Final = ("read_uncommitted", "read_committed")
"""The names of the isolation levels, by number."""
READ_UNCOMMITTED: Final = ISOLATION_LEVELS.index("read_uncommitted")
READ_COMMITTED: Final = ISOLATION_LEVELS.index("read_committed")


class TopicPartition(NamedTuple):
    """A partition of a topic."""

    topic: str
    partition: int

    def __str__(self) -> str:
        return f"{self.topic}-{self.partition}"


class Position(NamedTuple):
    """The offset of the next record to read, and the leader epoch of the record before it; -1 if unknown."""

    offset: int
    leader_epoch: int = -1


class ConsumedOffsets(NamedTuple):
    """Offsets for a transaction to commit, and the group member that has read up to them, if any."""

    group_id: str
    offsets: dict[TopicPartition, Position]
    generation: int = -1
    member_id: str = ""
    instance_id: str | None = None
    metadata: Mapping[TopicPartition, str] | None = None
    """Text to store with the offsets."""


@value
class OffsetAndTimestamp:
    """A record's offset and time, ms; -1 where there is none, as for the end of a partition."""

    offset: int
    timestamp: int


def ask_leaders(
    topology: Topology, wanted: Mapping[TopicPartition, int], isolation: int = 0, replica_id: int = CONSUMER
) -> Steps[tuple[dict[TopicPartition, OffsetAndTimestamp], list[ClientError]]]:
    """Send one request to each leader; return the offsets and the errors. The topology must know the topics."""
    offsets: dict[TopicPartition, OffsetAndTimestamp] = {}
    errors: list[ClientError] = []
    by_node: dict[int, dict[TopicPartition, int]] = {}
    for partition, timestamp in wanted.items():
        leader = _leader(topology, partition)
        if isinstance(leader, ClientError):
            errors.append(leader)
            continue
        by_node.setdefault(leader, {})[partition] = timestamp
    requests = [
        RequestStep(offsets_request(times, isolation, replica_id), node) for node, times in by_node.items()
    ]
    for reply in (yield requests) if requests else ():
        if isinstance(reply, ClientError):
            errors.append(reply)
            continue
        assert isinstance(reply, ListOffsetsResponse)
        for topic in reply.topics:
            for result in topic.partitions:
                partition = TopicPartition(topic.name, result.partition_index)
                if result.error_code:
                    errors.append(BrokerError(result.error_code, str(partition)))
                else:
                    offsets[partition] = OffsetAndTimestamp(result.offset, result.timestamp)
    return offsets, errors


def _leader(topology: Topology, topic_partition: TopicPartition) -> int | BrokerError:
    topic = topology.topics[topic_partition.topic]
    leader = topic.leaders.get(topic_partition.partition)
    if leader is None:
        return BrokerError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, str(topic_partition))
    return leader if leader >= 0 else BrokerError(ErrorCode.LEADER_NOT_AVAILABLE, str(topic_partition))


def offsets_request(
    times: Mapping[TopicPartition, int], isolation: int = 0, replica_id: int = CONSUMER
) -> ListOffsetsRequest:
    """Return the request for the offsets at these timestamps: ms, EARLIEST or LATEST."""
    topics: dict[str, ListOffsetsTopic] = {}
    for (name, index), timestamp in times.items():
        topic = topics.setdefault(name, ListOffsetsTopic(name=name))
        topic.partitions.append(ListOffsetsPartition(partition_index=index, timestamp=timestamp))
    return ListOffsetsRequest(replica_id=replica_id, isolation_level=isolation, topics=list(topics.values()))
