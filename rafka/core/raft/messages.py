"""KRaft's requests and responses as plain values, without versions and topics.

Every message has the node ids `sender` and `to`, the `epoch` of its sender, and a `correlation` that a
response repeats: a replica takes a response only to a request that still waits for one. `error` is an
ErrorCode, 0 for none. The wire's own schemas (rafka.core.api) hold the same facts; `wire/` translates, and
refuses foreign cluster ids. Source: KIP-595 (Vote, BeginQuorumEpoch, EndQuorumEpoch, Fetch), KIP-630
(FetchSnapshot), KIP-853 (directory ids, UpdateRaftVoter), KIP-996 (pre_vote).
"""

from rafka.core.errors import ErrorCode
from rafka.core.raft.batch import RaftBatch
from rafka.core.raft.voters import ReplicaKey, Voter, VoterSet
from rafka.core.shape import value

NO_LEADER = -1
UNKNOWN_OFFSET = -1


@value
class SnapshotId:
    """Identifies a snapshot of all records below `end_offset`, the last of which has `epoch` (KIP-630)."""

    end_offset: int
    epoch: int


@value
class VoteRequest:
    """Requests a vote. `last_epoch` and `end_offset` describe the end of the candidate's log."""

    sender: int
    to: int
    correlation: int
    epoch: int
    candidate: ReplicaKey
    voter: ReplicaKey
    """The key of the replica that is asked."""
    last_epoch: int
    end_offset: int
    pre_vote: bool
    """Whether this is only a non-binding poll about the next epoch."""


@value
class VoteResponse:
    """Grants or rejects a vote. `leader_id` is the leader of `epoch`, or NO_LEADER."""

    sender: int
    to: int
    correlation: int
    epoch: int
    leader_id: int
    granted: bool
    pre_vote: bool
    error: ErrorCode = ErrorCode.NONE


@value
class BeginQuorumEpochRequest:
    """Announces the sender as the leader of `epoch` to the replica with the key `voter`."""

    sender: int
    to: int
    correlation: int
    epoch: int
    voter: ReplicaKey


@value
class BeginQuorumEpochResponse:
    sender: int
    to: int
    correlation: int
    epoch: int
    leader_id: int
    error: ErrorCode = ErrorCode.NONE


@value
class EndQuorumEpochRequest:
    """Announces the leader's resignation."""

    sender: int
    to: int
    correlation: int
    epoch: int
    preferred_candidates: tuple[ReplicaKey, ...]
    """The successors, with the most advanced log first."""


@value
class EndQuorumEpochResponse:
    sender: int
    to: int
    correlation: int
    epoch: int
    leader_id: int
    error: ErrorCode = ErrorCode.NONE


@value
class FetchRequest:
    """Requests records from `fetch_offset`, and acknowledges all earlier records as durable."""

    sender: int
    to: int
    correlation: int
    epoch: int
    replica: ReplicaKey
    fetch_offset: int
    last_epoch: int
    """The epoch of the record before `fetch_offset`."""
    high_watermark: int
    """The sender's high watermark. A leader with a higher one responds at once (KIP-1166)."""
    max_wait_ns: int
    """The longest time for which the leader may park the request."""


@value
class FetchResponse:
    """Carries the batches from the request's fetch offset, or else `diverging` or `snapshot`."""

    sender: int
    to: int
    correlation: int
    epoch: int
    leader_id: int
    fetch_offset: int
    batches: tuple[RaftBatch, ...]
    high_watermark: int
    """UNKNOWN_OFFSET until the leader has committed a record in its epoch."""
    diverging: tuple[int, int] | None = None
    """The epoch and end offset beyond which the two logs differ."""
    snapshot: SnapshotId | None = None
    """The snapshot to fetch, because the leader's log starts after it."""
    error: ErrorCode = ErrorCode.NONE


@value
class FetchSnapshotRequest:
    """Requests a snapshot's bytes from `position`."""

    sender: int
    to: int
    correlation: int
    epoch: int
    replica: ReplicaKey
    snapshot: SnapshotId
    position: int
    size_bytes_max: int


@value
class FetchSnapshotResponse:
    """The chunk of a snapshot at `position`. `size_bytes` and `voters` describe the whole snapshot."""

    sender: int
    to: int
    correlation: int
    epoch: int
    leader_id: int
    snapshot: SnapshotId
    position: int
    size_bytes: int
    data: bytes
    voters: VoterSet | None
    error: ErrorCode = ErrorCode.NONE


@value
class UpdateVoterRequest:
    """Reports a voter's new endpoints or kraft.version range (KIP-853)."""

    sender: int
    to: int
    correlation: int
    epoch: int
    voter: Voter


@value
class UpdateVoterResponse:
    sender: int
    to: int
    correlation: int
    epoch: int
    leader_id: int
    error: ErrorCode = ErrorCode.NONE


Request = (
    VoteRequest
    | BeginQuorumEpochRequest
    | EndQuorumEpochRequest
    | FetchRequest
    | FetchSnapshotRequest
    | UpdateVoterRequest
)
Response = (
    VoteResponse
    | BeginQuorumEpochResponse
    | EndQuorumEpochResponse
    | FetchResponse
    | FetchSnapshotResponse
    | UpdateVoterResponse
)
RaftMessage = Request | Response
