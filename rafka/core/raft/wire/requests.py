"""Converts Raft requests to and from Kafka's messages (rafka.core.api); see also `responses.py`.

Rafka's Raft state machine has message classes of its own, in `raft`. Each begins with the sender's id, the
receiver's id, a correlation id and an epoch. A replica's key is its node id with its directory id. The aliases
`*_in` are the modules of Kafka's requests, and `piece_in` is that of FetchSnapshot.

A request for any partition but `__cluster_metadata` 0 gets INVALID_REQUEST. A request with another cluster id gets
INCONSISTENT_CLUSTER_ID; a request without one is accepted.

Fields that older versions lack get defaults: the addressee is the receiver, the sender's directory id is 0, and a
version 0 Vote is never a pre-vote. Source: KIP-595, 630, 853, 996, 1166; Kafka's `RaftUtil`,
`KafkaRaftClient.hasValidClusterId`.
"""

from collections.abc import Callable
from typing import Any, Final

from rafka.core.api import begin_quorum_epoch_request as begin_in
from rafka.core.api import end_quorum_epoch_request as end_in
from rafka.core.api import fetch_request as fetch_in
from rafka.core.api import fetch_snapshot_request as piece_in
from rafka.core.api import update_raft_voter_request as update_in
from rafka.core.api import vote_request as vote_in
from rafka.core.errors import ErrorCode
from rafka.core.message import Message
from rafka.core.raft import messages as raft
from rafka.core.raft.voters import ReplicaKey, Voter, VoterEndpoint
from rafka.core.shape import value
from rafka.core.time_units import MS
from rafka.core.types import ZERO_UUID, Uuid

TOPIC: Final = "__cluster_metadata"
TOPIC_ID: Final = Uuid(bytes(15) + b"\1")
"""Kafka's reserved id of the metadata topic."""
FETCH_BYTES_MAX: Final = 8 << 20
"""The size limit of a fetch response, which its first batch may exceed (Kafka's batch limit)."""


@value
class LocalReplica:
    """The cluster id, key and quorum endpoints of this replica."""

    cluster_id: str
    key: ReplicaKey
    endpoints: tuple[VoterEndpoint, ...]


# ---- requests going out ----------------------------------------------------------------------------


def request_body(message: raft.Request, here: LocalReplica) -> Message:
    """Convert a Raft request to Kafka's message."""
    return _REQUEST_BODIES[type(message)](message, here)


def _vote(message: raft.VoteRequest, local: LocalReplica) -> Message:
    partition = vote_in.PartitionData(
        replica_epoch=message.epoch,
        replica_id=message.candidate.id,
        replica_directory_id=Uuid(message.candidate.directory_id),
        voter_directory_id=Uuid(message.voter.directory_id),
        last_offset_epoch=message.last_epoch,
        last_offset=message.end_offset,
        pre_vote=message.pre_vote,
    )
    topics = [vote_in.TopicData(topic_name=TOPIC, partitions=[partition])]
    return vote_in.VoteRequest(cluster_id=local.cluster_id, voter_id=message.voter.id, topics=topics)


def _begin(message: raft.BeginQuorumEpochRequest, local: LocalReplica) -> Message:
    partition = begin_in.PartitionData(
        voter_directory_id=Uuid(message.voter.directory_id),
        leader_id=message.sender,
        leader_epoch=message.epoch,
    )
    return begin_in.BeginQuorumEpochRequest(
        cluster_id=local.cluster_id,
        voter_id=message.voter.id,
        topics=[begin_in.TopicData(topic_name=TOPIC, partitions=[partition])],
        leader_endpoints=[
            begin_in.LeaderEndpoint(name=e.name, host=e.host, port=e.port) for e in local.endpoints
        ],
    )


def _end(message: raft.EndQuorumEpochRequest, local: LocalReplica) -> Message:
    preferred = message.preferred_candidates
    partition = end_in.PartitionData(
        leader_id=message.sender,
        leader_epoch=message.epoch,
        preferred_successors=[key.id for key in preferred],
        preferred_candidates=[
            end_in.ReplicaInfo(candidate_id=key.id, candidate_directory_id=Uuid(key.directory_id))
            for key in preferred
        ],
    )
    return end_in.EndQuorumEpochRequest(
        cluster_id=local.cluster_id,
        topics=[end_in.TopicData(topic_name=TOPIC, partitions=[partition])],
        leader_endpoints=[
            end_in.LeaderEndpoint(name=e.name, host=e.host, port=e.port) for e in local.endpoints
        ],
    )


def _fetch(message: raft.FetchRequest, local: LocalReplica) -> Message:
    partition = fetch_in.FetchPartition(
        current_leader_epoch=message.epoch,
        fetch_offset=message.fetch_offset,
        last_fetched_epoch=message.last_epoch,
        partition_max_bytes=FETCH_BYTES_MAX,
        replica_directory_id=Uuid(message.replica.directory_id),
        high_watermark=message.high_watermark,
    )
    return fetch_in.FetchRequest(
        cluster_id=local.cluster_id,
        replica_state=fetch_in.ReplicaState(replica_id=message.replica.id),
        max_wait_ms=-(-message.max_wait_ns // MS),  # rounded up
        max_bytes=FETCH_BYTES_MAX,
        topics=[fetch_in.FetchTopic(topic=TOPIC, topic_id=TOPIC_ID, partitions=[partition])],
    )


def _fetch_snapshot(message: raft.FetchSnapshotRequest, local: LocalReplica) -> Message:
    partition = piece_in.PartitionSnapshot(
        current_leader_epoch=message.epoch,
        snapshot_id=piece_in.SnapshotId(end_offset=message.snapshot.end_offset, epoch=message.snapshot.epoch),
        position=message.position,
        replica_directory_id=Uuid(message.replica.directory_id),
    )
    return piece_in.FetchSnapshotRequest(
        cluster_id=local.cluster_id,
        replica_id=message.replica.id,
        max_bytes=message.size_bytes_max,
        topics=[piece_in.TopicSnapshot(name=TOPIC, partitions=[partition])],
    )


def _update(message: raft.UpdateVoterRequest, local: LocalReplica) -> Message:
    voter = message.voter
    return update_in.UpdateRaftVoterRequest(
        cluster_id=local.cluster_id,
        current_leader_epoch=message.epoch,
        voter_id=voter.key.id,
        voter_directory_id=Uuid(voter.key.directory_id),
        listeners=[update_in.Listener(name=e.name, host=e.host, port=e.port) for e in voter.endpoints],
        k_raft_version_feature=update_in.KRaftVersionFeature(
            min_supported_version=voter.kraft_version_min, max_supported_version=voter.kraft_version_max
        ),
    )


_REQUEST_BODIES: Final[dict[type, Callable[[Any, LocalReplica], Message]]] = {
    raft.VoteRequest: _vote,
    raft.BeginQuorumEpochRequest: _begin,
    raft.EndQuorumEpochRequest: _end,
    raft.FetchRequest: _fetch,
    raft.FetchSnapshotRequest: _fetch_snapshot,
    raft.UpdateVoterRequest: _update,
}


# ---- requests coming in ----------------------------------------------------------------------------


def request_in(body: Message, here: LocalReplica, correlation: int) -> raft.Request | ErrorCode:
    """Convert Kafka's message to a Raft request, or return an error code. The response repeats `correlation`."""
    cluster_id: str | None = body.cluster_id  # type: ignore[attr-defined]  # all six have one
    if cluster_id not in (None, here.cluster_id):
        return ErrorCode.INCONSISTENT_CLUSTER_ID
    partition: Any = None
    if not isinstance(body, update_in.UpdateRaftVoterRequest):
        partition = only_partition(body)
        if partition is None:
            return ErrorCode.INVALID_REQUEST
    return _REQUESTS_IN[type(body)](body, partition, here.key, correlation)


def only_partition(body: Any) -> Any | None:
    """Return a message's entry for the metadata partition; None unless that is its only entry."""
    topics = body.responses if hasattr(body, "responses") else body.topics
    if len(topics) != 1 or len(topics[0].partitions) != 1:
        return None
    (topic,), (partition,) = topics, topics[0].partitions
    name = _first_of(topic, ("topic_name", "name", "topic"), "")
    is_ours = name == TOPIC or (not name and getattr(topic, "topic_id", ZERO_UUID) == TOPIC_ID)
    index = _first_of(partition, ("partition_index", "partition", "index"), 0)
    return partition if is_ours and index == 0 else None


def _first_of(thing: object, names: tuple[str, ...], default: object) -> object:
    """Return the field that a message calls by one of these names."""
    return next((getattr(thing, name) for name in names if hasattr(thing, name)), default)


def _vote_in(
    body: vote_in.VoteRequest, partition: vote_in.PartitionData, local_key: ReplicaKey, correlation: int
) -> raft.Request:
    return raft.VoteRequest(
        partition.replica_id,
        local_key.id,
        correlation,
        partition.replica_epoch,
        ReplicaKey(partition.replica_id, partition.replica_directory_id),
        _addressee(body.voter_id, partition.voter_directory_id, local_key),
        partition.last_offset_epoch,
        partition.last_offset,
        partition.pre_vote,
    )


def _addressee(voter_id: int, directory_id: Uuid, local_key: ReplicaKey) -> ReplicaKey:
    """Return the key that a request addresses; omitted parts default to this replica's."""
    return ReplicaKey(
        local_key.id if voter_id < 0 else voter_id,
        local_key.directory_id if directory_id == ZERO_UUID else directory_id,
    )


def _begin_in(
    body: begin_in.BeginQuorumEpochRequest,
    partition: begin_in.PartitionData,
    local_key: ReplicaKey,
    correlation: int,
) -> raft.Request:
    voter = _addressee(body.voter_id, partition.voter_directory_id, local_key)
    return raft.BeginQuorumEpochRequest(
        partition.leader_id, local_key.id, correlation, partition.leader_epoch, voter
    )


def _end_in(
    body: end_in.EndQuorumEpochRequest,
    partition: end_in.PartitionData,
    local_key: ReplicaKey,
    correlation: int,
) -> raft.Request:
    del body
    preferred = tuple(
        ReplicaKey(candidate.candidate_id, candidate.candidate_directory_id)
        for candidate in partition.preferred_candidates
    )
    if not preferred:  # version 0 has no directory ids
        preferred = tuple(
            local_key if voter_id == local_key.id else ReplicaKey(voter_id, ZERO_UUID)
            for voter_id in partition.preferred_successors
        )
    return raft.EndQuorumEpochRequest(
        partition.leader_id, local_key.id, correlation, partition.leader_epoch, preferred
    )


def _fetch_in(
    body: fetch_in.FetchRequest, partition: fetch_in.FetchPartition, local_key: ReplicaKey, correlation: int
) -> raft.Request | ErrorCode:
    numbers = (
        body.max_wait_ms,
        partition.fetch_offset,
        partition.last_fetched_epoch,
        partition.current_leader_epoch,
    )
    if min(numbers) < 0:
        return ErrorCode.INVALID_REQUEST
    # Version 15 has moved the replica's id into `replica_state`.
    replica_id = body.replica_id if body.replica_id >= 0 else body.replica_state.replica_id
    return raft.FetchRequest(
        replica_id,
        local_key.id,
        correlation,
        partition.current_leader_epoch,
        ReplicaKey(replica_id, partition.replica_directory_id),
        partition.fetch_offset,
        partition.last_fetched_epoch,
        partition.high_watermark,
        body.max_wait_ms * MS,
    )


def _fetch_snapshot_in(
    body: piece_in.FetchSnapshotRequest,
    partition: piece_in.PartitionSnapshot,
    local_key: ReplicaKey,
    correlation: int,
) -> raft.Request:
    return raft.FetchSnapshotRequest(
        body.replica_id,
        local_key.id,
        correlation,
        partition.current_leader_epoch,
        ReplicaKey(body.replica_id, partition.replica_directory_id),
        raft.SnapshotId(partition.snapshot_id.end_offset, partition.snapshot_id.epoch),
        partition.position,
        body.max_bytes,
    )


def _update_in(
    body: update_in.UpdateRaftVoterRequest, partition: None, local_key: ReplicaKey, correlation: int
) -> raft.Request:
    del partition
    voter = Voter(
        ReplicaKey(body.voter_id, body.voter_directory_id),
        tuple(VoterEndpoint(e.name, e.host, e.port) for e in body.listeners),
        body.k_raft_version_feature.min_supported_version,
        body.k_raft_version_feature.max_supported_version,
    )
    return raft.UpdateVoterRequest(body.voter_id, local_key.id, correlation, body.current_leader_epoch, voter)


_REQUESTS_IN: Final[dict[type, Callable[[Any, Any, ReplicaKey, int], raft.Request | ErrorCode]]] = {
    vote_in.VoteRequest: _vote_in,
    begin_in.BeginQuorumEpochRequest: _begin_in,
    end_in.EndQuorumEpochRequest: _end_in,
    fetch_in.FetchRequest: _fetch_in,
    piece_in.FetchSnapshotRequest: _fetch_snapshot_in,
    update_in.UpdateRaftVoterRequest: _update_in,
}
