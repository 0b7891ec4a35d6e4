"""Requests to a group's coordinator and their responses, for the library and the command line."""

from collections.abc import Iterable, Mapping

from rafka.client.errors import ClientError, check
from rafka.client.network.topology import Topology
from rafka.client.offsets import Position, TopicPartition
from rafka.client.script import Steps, call
from rafka.core.api.find_coordinator_request import FindCoordinatorRequest
from rafka.core.api.find_coordinator_response import FindCoordinatorResponse
from rafka.core.api.offset_commit_request import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from rafka.core.api.offset_fetch_request import (
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopics,
)
from rafka.core.api.offset_fetch_response import OffsetFetchResponse
from rafka.core.errors import ErrorCode
from rafka.core.message.wire import STRING_LENGTH_MAX

DEAD = "Dead"
"""The state of a group that does not exist."""
GROUP_KEY, TRANSACTION_KEY = 0, 1
"""The key types of FindCoordinator."""
STALE_MEMBER = frozenset(
    (
        ErrorCode.UNKNOWN_MEMBER_ID,
        ErrorCode.ILLEGAL_GENERATION,
        ErrorCode.REBALANCE_IN_PROGRESS,
        ErrorCode.FENCED_INSTANCE_ID,
        ErrorCode.GROUP_ID_NOT_FOUND,
    )
)
"""The errors for a commit from a member outside the current generation."""


def find_coordinator(topology: Topology, key: str, key_type: int = GROUP_KEY) -> Steps[int]:
    """Return the node id of the coordinator of a group or transactional id, and note its address."""
    kind = "group" if key_type == GROUP_KEY else "transactional id"
    if len(key.encode(errors="replace")) > STRING_LENGTH_MAX:  # a broker would only close the connection
        raise ClientError(f"{kind} {key[:40]}...: use a name of at most {STRING_LENGTH_MAX} bytes")
    request = FindCoordinatorRequest(key_type=key_type, coordinator_keys=[key])
    (coordinator,) = (yield from call(request, FindCoordinatorResponse)).coordinators
    check(coordinator.error_code, f"the coordinator of {kind} {key}", coordinator.error_message, key)
    # Overwrite a known address too, because it may have changed.
    topology.addresses[coordinator.node_id] = coordinator.host, coordinator.port
    return coordinator.node_id


def commit_request(
    topology: Topology,
    group_id: str,
    offsets: Mapping[TopicPartition, Position],
    member_id: str,
    generation: int,
    instance_id: str | None = None,
    metadata: Mapping[TopicPartition, str] | None = None,
) -> OffsetCommitRequest:
    """Return the request that commits offsets. A client that is no member has the generation -1."""
    topics: dict[str, OffsetCommitRequestTopic] = {}
    for (name, index), (offset, epoch) in offsets.items():
        topic = topics.setdefault(name, OffsetCommitRequestTopic(name=name, topic_id=topology.topic_id(name)))
        topic.partitions.append(
            OffsetCommitRequestPartition(
                partition_index=index, committed_offset=offset, committed_leader_epoch=epoch
            )
        )
        if metadata:
            topic.partitions[-1].committed_metadata = metadata[TopicPartition(name, index)]
    return OffsetCommitRequest(
        group_id=group_id,
        generation_id_or_member_epoch=generation,
        member_id=member_id,
        group_instance_id=instance_id if generation >= 0 else None,
        topics=list(topics.values()),
    )


def offset_fetch_request(
    topology: Topology,
    group_id: str,
    partitions: Iterable[tuple[str, int]] | None,
    *,
    require_stable: bool = False,
    with_placed: bool = False,
) -> OffsetFetchRequest:
    """Return the request for the committed offsets of these partitions; None: of all.

    With `with_placed`, Rafka says which of the offsets a mirror has copied from another cluster.
    """
    topics: dict[str, OffsetFetchRequestTopics] = {}
    for name, index in partitions or ():
        topic = topics.setdefault(name, OffsetFetchRequestTopics(name=name, topic_id=topology.topic_id(name)))
        topic.partition_indexes.append(index)
    group = OffsetFetchRequestGroup(
        group_id=group_id,
        topics=None if partitions is None else list(topics.values()),
        with_placed=with_placed,
    )
    return OffsetFetchRequest(groups=[group], require_stable=require_stable)


def read_offsets(
    topology: Topology, response: OffsetFetchResponse, group_id: str
) -> dict[TopicPartition, Position]:
    """Return the committed offsets, without those of unknown topic ids. Raises BrokerError."""
    (group,) = response.groups
    check(group.error_code, f"the offsets of group {group_id}", resource=group_id)
    offsets: dict[TopicPartition, Position] = {}
    for topic in group.topics:
        name = topology.name_of(topic.name, topic.topic_id)
        for result in topic.partitions if name else ():
            partition = TopicPartition(name, result.partition_index)
            check(result.error_code, f"the offset of {partition}", resource=str(partition))
            if result.committed_offset >= 0:
                offsets[partition] = Position(result.committed_offset, result.committed_leader_epoch)
    return offsets
