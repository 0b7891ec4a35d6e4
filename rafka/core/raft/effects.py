"""The effects of a Raft replica: plain values that ask its owner to send, write or apply something.

The replica does no I/O itself. A RaftMessage among its effects is to be sent to `message.to`.

There are two stores on disk: the election file, and the log with its snapshots. A write carries a token, a number
that grows with each write to its store. The owner acknowledges each token exactly once, by `Raft.election_synced`
or `Raft.log_synced`, when all operations up to it on the same store are durable. A store performs and acknowledges
operations in order; the two stores are not ordered against each other. A crash may keep any prefix of a store's
unacknowledged operations.
Source: KIP-595 (quorum-state); KIP-630 (snapshots).
"""

from rafka.core.errors import ErrorCode
from rafka.core.raft.batch import RaftBatch
from rafka.core.raft.messages import RaftMessage, SnapshotId
from rafka.core.raft.voters import ReplicaKey, VoterSet
from rafka.core.shape import value


@value
class ElectionState:
    """The content of quorum-state: the epoch, this replica's vote in it, and its leader if known."""

    epoch: int = 0
    voted: ReplicaKey | None = None
    leader_id: int = -1


@value
class Snapshot:
    """The state machine's bytes and the voter set as of id.end_offset."""

    id: SnapshotId
    data: bytes
    voters: VoterSet


@value
class SaveElection:
    """Replace the election file, atomically."""

    election: ElectionState
    token: int


@value
class AppendLog:
    """Append batches at the end of the log."""

    batches: tuple[RaftBatch, ...]
    token: int


@value
class TruncateLog:
    """Remove every batch from end_offset on."""

    end_offset: int
    token: int


@value
class SaveSnapshot:
    """Write a snapshot atomically."""

    snapshot: Snapshot
    token: int


@value
class ResetLog:
    """Empty the log and restart it at start_offset, where a snapshot ends."""

    start_offset: int
    token: int


@value
class DeleteBefore:
    """Delete the log below start_offset, and older snapshots. A crash may harmlessly undo this."""

    start_offset: int


@value
class Apply:
    """Apply a committed batch to the state machine. Batches come in order, once per process lifetime."""

    batch: RaftBatch


@value
class Restore:
    """Reset the state machine to a snapshot."""

    snapshot: Snapshot


@value
class TicketResolved:
    """The result of a proposal, a read or a voter change.

    NOT_LEADER_OR_FOLLOWER after an append means that the outcome is unknown: the records may still commit.
    """

    ticket: int
    """The number that the caller passed with its command, to recognise the result."""
    error: ErrorCode
    offset: int = -1
    """The committed end offset, or -1 after an error."""


@value
class RoleChanged:
    """The replica has a new role. `leader_id` is -1 if the leader is unknown."""

    role: str
    epoch: int
    leader_id: int


@value
class RaftNote:
    """An entry for the log output: a short fixed phrase and a related number."""

    text: str
    offset: int = -1


RaftEffect = (
    RaftMessage
    | SaveElection
    | AppendLog
    | TruncateLog
    | SaveSnapshot
    | ResetLog
    | DeleteBefore
    | Apply
    | Restore
    | TicketResolved
    | RoleChanged
    | RaftNote
)
