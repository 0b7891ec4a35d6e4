"""Converts Raft responses to and from Kafka's messages; see also `requests.py`.

Rafka's Raft state machine has message classes of its own, in `raft`. The aliases `*_out` are the modules of Kafka's
responses. A "piece" is the part of a snapshot that one FetchSnapshot response carries.

Fields that Kafka's response lacks are taken from the request. Errors about the whole request (wrong cluster or
topic) are top-level; errors of the Raft machine are in the partition entry, with the known leader and epoch.
Batches and completed snapshots are checked by CRC, and damage is treated as a CORRUPT_MESSAGE response. Source:
KIP-595, 630, 853; Kafka's `RaftUtil`.
"""

from collections.abc import Callable
from typing import Any, Final

from rafka.core.api import begin_quorum_epoch_response as begin_out
from rafka.core.api import end_quorum_epoch_response as end_out
from rafka.core.api import fetch_response as fetch_out
from rafka.core.api import fetch_snapshot_response as piece_out
from rafka.core.api import update_raft_voter_response as update_out
from rafka.core.api import vote_response as vote_out
from rafka.core.errors import CorruptRecord, ErrorCode, code_of
from rafka.core.machine import Address
from rafka.core.message import Message
from rafka.core.raft import messages as raft
from rafka.core.raft.batch import RaftBatch
from rafka.core.raft.messages import NO_LEADER, UNKNOWN_OFFSET
from rafka.core.raft.storage.records import decoded_all, read_snapshot
from rafka.core.raft.voters import VoterSet
from rafka.core.raft.wire.requests import FETCH_BYTES_MAX, TOPIC, TOPIC_ID, only_partition
from rafka.core.types import Buffer

NONE: Final = ErrorCode.NONE
LeaderAddress = Address | None
"""The address of the leader that a response names, if known."""
Bytes = bytes | bytearray

ENDPOINTS_FROM: Final = {1: 16, 52: 1, 53: 1, 54: 1, 59: 1}
"""The first version that carries the leader's endpoint, by API key."""

# ---- going out -------------------------------------------------------------------------------------


def response_body(
    message: raft.Response, at: LeaderAddress, bytes_of: Callable[[RaftBatch], Buffer]
) -> Message:
    """Convert a Raft response to Kafka's message. `at` is the leader's address, and `bytes_of` encodes a batch."""
    if isinstance(message, raft.FetchResponse):
        return _fetch(message, at, bytes_of)
    return _BODIES[type(message)](message, at)


def refusal_body(asked: object, code: ErrorCode) -> Message:
    """Return the response to a request that does not reach the machine."""
    return _REFUSALS[type(asked).__name__](error_code=code)


_REFUSALS: Final[dict[str, Callable[..., Message]]] = {
    "VoteRequest": vote_out.VoteResponse,
    "BeginQuorumEpochRequest": begin_out.BeginQuorumEpochResponse,
    "EndQuorumEpochRequest": end_out.EndQuorumEpochResponse,
    "FetchRequest": fetch_out.FetchResponse,
    "FetchSnapshotRequest": piece_out.FetchSnapshotResponse,
    "UpdateRaftVoterRequest": update_out.UpdateRaftVoterResponse,
}


def _endpoints(message: Any, leader_address: LeaderAddress, cls: Callable[..., Any]) -> list[Any]:
    if leader_address is None or message.leader_id < 0:
        return []
    return [cls(node_id=message.leader_id, host=leader_address[0], port=leader_address[1])]


def _vote(message: raft.VoteResponse, leader_address: LeaderAddress) -> Message:
    partition = vote_out.PartitionData(
        error_code=message.error,
        leader_id=message.leader_id,
        leader_epoch=message.epoch,
        vote_granted=message.granted,
    )
    return vote_out.VoteResponse(
        topics=[vote_out.TopicData(topic_name=TOPIC, partitions=[partition])],
        node_endpoints=_endpoints(message, leader_address, vote_out.NodeEndpoint),
    )


def _begin(message: raft.BeginQuorumEpochResponse, leader_address: LeaderAddress) -> Message:
    partition = begin_out.PartitionData(
        error_code=message.error, leader_id=message.leader_id, leader_epoch=message.epoch
    )
    return begin_out.BeginQuorumEpochResponse(
        topics=[begin_out.TopicData(topic_name=TOPIC, partitions=[partition])],
        node_endpoints=_endpoints(message, leader_address, begin_out.NodeEndpoint),
    )


def _end(message: raft.EndQuorumEpochResponse, leader_address: LeaderAddress) -> Message:
    partition = end_out.PartitionData(
        error_code=message.error, leader_id=message.leader_id, leader_epoch=message.epoch
    )
    return end_out.EndQuorumEpochResponse(
        topics=[end_out.TopicData(topic_name=TOPIC, partitions=[partition])],
        node_endpoints=_endpoints(message, leader_address, end_out.NodeEndpoint),
    )


def _fetch(
    message: raft.FetchResponse, leader_address: LeaderAddress, bytes_of: Callable[[RaftBatch], Buffer]
) -> Message:
    pieces: list[Buffer] = []
    room = FETCH_BYTES_MAX
    for batch in message.batches:
        data = bytes_of(batch)
        if pieces and len(data) > room:
            break  # the next fetch gets the rest
        pieces.append(data)
        room -= len(data)
    partition = fetch_out.PartitionData(
        error_code=message.error,
        high_watermark=message.high_watermark,
        current_leader=fetch_out.LeaderIdAndEpoch(leader_id=message.leader_id, leader_epoch=message.epoch),
        records=pieces or b"",
    )
    if message.diverging is not None:
        epoch, end_offset = message.diverging
        partition.diverging_epoch = fetch_out.EpochEndOffset(epoch=epoch, end_offset=end_offset)
    if message.snapshot is not None:
        named = message.snapshot
        partition.snapshot_id = fetch_out.SnapshotId(end_offset=named.end_offset, epoch=named.epoch)
    topic = fetch_out.FetchableTopicResponse(topic=TOPIC, topic_id=TOPIC_ID, partitions=[partition])
    return fetch_out.FetchResponse(
        responses=[topic], node_endpoints=_endpoints(message, leader_address, fetch_out.NodeEndpoint)
    )


def _fetch_snapshot(message: raft.FetchSnapshotResponse, leader_address: LeaderAddress) -> Message:
    named = message.snapshot
    partition = piece_out.PartitionSnapshot(
        error_code=message.error,
        snapshot_id=piece_out.SnapshotId(end_offset=named.end_offset, epoch=named.epoch),
        current_leader=piece_out.LeaderIdAndEpoch(leader_id=message.leader_id, leader_epoch=message.epoch),
        size=message.size_bytes,
        position=message.position,
        unaligned_records=message.data,
    )
    return piece_out.FetchSnapshotResponse(
        topics=[piece_out.TopicSnapshot(name=TOPIC, partitions=[partition])],
        node_endpoints=_endpoints(message, leader_address, piece_out.NodeEndpoint),
    )


def _update(message: raft.UpdateVoterResponse, leader_address: LeaderAddress) -> Message:
    host, port = ("", 0) if leader_address is None or message.leader_id < 0 else leader_address
    leader = update_out.CurrentLeader(
        leader_id=message.leader_id, leader_epoch=message.epoch, host=host, port=port
    )
    return update_out.UpdateRaftVoterResponse(error_code=message.error, current_leader=leader)


_BODIES: Final[dict[type, Callable[[Any, LeaderAddress], Message]]] = {
    raft.VoteResponse: _vote,
    raft.BeginQuorumEpochResponse: _begin,
    raft.EndQuorumEpochResponse: _end,
    raft.FetchSnapshotResponse: _fetch_snapshot,
    raft.UpdateVoterResponse: _update,
}


# ---- coming in -------------------------------------------------------------------------------------


def response_in(body: Message, asked: raft.Request, before: Bytes = b"") -> raft.Response:
    """Convert Kafka's message to the Raft response to `asked`. `before` has the snapshot bytes received so far."""
    if isinstance(body, update_out.UpdateRaftVoterResponse):
        return _update_in(body, asked)
    code = code_of(body.error_code)  # type: ignore[attr-defined]  # all have one
    partition = only_partition(body) if code is NONE else None
    if partition is None:
        return failed(asked, ErrorCode.INVALID_REQUEST if code is NONE else code)
    return _RESPONSES_IN[type(asked)](partition, asked, before)


def failed(
    asked: raft.Request, code: ErrorCode, epoch: int | None = None, leader_id: int = NO_LEADER
) -> raft.Response:
    """Return an error response that names the given leader. `epoch` defaults to that of the request."""
    frame = _frame(asked, epoch)
    match asked:
        case raft.VoteRequest():
            return raft.VoteResponse(*frame, leader_id, granted=False, pre_vote=asked.pre_vote, error=code)
        case raft.BeginQuorumEpochRequest():
            return raft.BeginQuorumEpochResponse(*frame, leader_id, code)
        case raft.EndQuorumEpochRequest():
            return raft.EndQuorumEpochResponse(*frame, leader_id, code)
        case raft.FetchRequest():
            return raft.FetchResponse(*frame, leader_id, asked.fetch_offset, (), UNKNOWN_OFFSET, error=code)
        case raft.FetchSnapshotRequest():
            return _no_piece(asked, leader_id, frame[3], code)
        case raft.UpdateVoterRequest():
            return raft.UpdateVoterResponse(*frame, leader_id, code)


def _no_piece(
    request: raft.FetchSnapshotRequest, leader_id: int, epoch: int, code: ErrorCode
) -> raft.Response:
    """Return a FetchSnapshot response with an error and no bytes."""
    return raft.FetchSnapshotResponse(
        *_frame(request, epoch), leader_id, request.snapshot, request.position, 0, b"", None, code
    )


def _frame(request: raft.Request, epoch: int | None = None) -> tuple[int, int, int, int]:
    """Return sender, receiver, correlation and epoch of a response."""
    return request.to, request.sender, request.correlation, request.epoch if epoch is None else epoch


def _vote_in(partition: vote_out.PartitionData, request: raft.VoteRequest, before: Bytes) -> raft.Response:
    del before
    return raft.VoteResponse(
        *_frame(request, partition.leader_epoch),
        partition.leader_id,
        partition.vote_granted,
        request.pre_vote,
        code_of(partition.error_code),
    )


def _begin_in(
    partition: begin_out.PartitionData, request: raft.BeginQuorumEpochRequest, before: Bytes
) -> raft.Response:
    del before
    return raft.BeginQuorumEpochResponse(
        *_frame(request, partition.leader_epoch), partition.leader_id, code_of(partition.error_code)
    )


def _end_in(
    partition: end_out.PartitionData, request: raft.EndQuorumEpochRequest, before: Bytes
) -> raft.Response:
    del before
    return raft.EndQuorumEpochResponse(
        *_frame(request, partition.leader_epoch), partition.leader_id, code_of(partition.error_code)
    )


def _fetch_in(partition: fetch_out.PartitionData, request: raft.FetchRequest, before: Bytes) -> raft.Response:
    del before
    code = code_of(partition.error_code)
    batches: tuple[RaftBatch, ...] = ()
    try:
        batches = decoded_all(_joined(partition.records))
    except CorruptRecord:
        code = ErrorCode.CORRUPT_MESSAGE
    leader, diverging, named = partition.current_leader, partition.diverging_epoch, partition.snapshot_id
    return raft.FetchResponse(
        *_frame(request, leader.leader_epoch),
        leader.leader_id,
        request.fetch_offset,
        batches,
        partition.high_watermark,
        (diverging.epoch, diverging.end_offset) if diverging.epoch >= 0 else None,
        raft.SnapshotId(named.end_offset, named.epoch) if named.end_offset >= 0 else None,
        code,
    )


def _fetch_snapshot_in(
    partition: piece_out.PartitionSnapshot, request: raft.FetchSnapshotRequest, before: Bytes
) -> raft.Response:
    leader = partition.current_leader
    code = code_of(partition.error_code)
    if code is not NONE:
        return _no_piece(request, leader.leader_id, leader.leader_epoch, code)
    data = bytes(_joined(partition.unaligned_records))
    voters: VoterSet | None = None
    # With the last piece, the whole snapshot is checked, and its voters are read for the state machine.
    if partition.position + len(data) >= partition.size:
        try:
            voters = read_snapshot(bytes(before[: partition.position]) + data).voters
        except CorruptRecord:
            return _no_piece(request, leader.leader_id, leader.leader_epoch, ErrorCode.CORRUPT_MESSAGE)
    return raft.FetchSnapshotResponse(
        *_frame(request, leader.leader_epoch),
        leader.leader_id,
        raft.SnapshotId(partition.snapshot_id.end_offset, partition.snapshot_id.epoch),
        partition.position,
        partition.size,
        data,
        voters,
    )


def _update_in(body: update_out.UpdateRaftVoterResponse, request: raft.Request) -> raft.Response:
    leader = body.current_leader
    code = code_of(body.error_code)
    if leader.leader_epoch < 0:
        return failed(request, code)
    return raft.UpdateVoterResponse(*_frame(request, leader.leader_epoch), leader.leader_id, code)


def _joined(records: Any) -> Buffer:
    """Return a response's records as one buffer, as they are when decoded from the wire."""
    if records is None:
        return b""
    return b"".join(records) if isinstance(records, list | tuple) else records


_RESPONSES_IN: Final[dict[type, Callable[[Any, Any, Bytes], raft.Response]]] = {
    raft.VoteRequest: _vote_in,
    raft.BeginQuorumEpochRequest: _begin_in,
    raft.EndQuorumEpochRequest: _end_in,
    raft.FetchRequest: _fetch_in,
    raft.FetchSnapshotRequest: _fetch_snapshot_in,
}


def leader_in(body: Any) -> dict[int, Address]:
    """Return the node addresses in a response."""
    if isinstance(body, update_out.UpdateRaftVoterResponse):
        leader = body.current_leader
        return {leader.leader_id: (leader.host, leader.port)} if leader.host else {}
    return {endpoint.node_id: (endpoint.host, endpoint.port) for endpoint in body.node_endpoints}
