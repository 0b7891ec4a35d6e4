"""The roles of a replica. Each role holds only the data of that role: a follower cannot have votes.

An observer is not a role: it is a replica that the newest voter set of its log does not name, and it is only
ever Unattached or Follower, or Voted: a candidate may know a newer voter set, in which it is a voter
(KIP-853). The legal transitions are in `transitions.py`. All deadlines are monotonic nanoseconds. Source:
Kafka's `EpochState` classes; KIP-595, KIP-996.
"""

from typing import ClassVar

from rafka.core.machine import OffsetWaiters
from rafka.core.raft.messages import UNKNOWN_OFFSET, FetchRequest, SnapshotId
from rafka.core.raft.voters import ReplicaKey, VoterSet
from rafka.core.shape import field, mutable

NEVER = 1 << 63
"""A deadline that never expires."""


@mutable
class Unattached:
    """The replica has not voted and knows no leader. deadline: the next pre-vote or leader discovery."""

    NAME: ClassVar[str] = "unattached"
    deadline: int


@mutable
class Voted:
    """The replica has voted in this epoch and waits for a leader. deadline: the election timeout."""

    NAME: ClassVar[str] = "voted"
    deadline: int


@mutable
class Nominee:
    """The state shared by Prospective and Candidate: the voters at the start of the election, and their
    votes.

    waiting: correlation of the request to each voter that has not answered.
    """

    electorate: VoterSet
    deadline: int
    granted: dict[int, bool] = field(factory=dict)
    waiting: dict[int, int] = field(factory=dict)
    resend_at: int = NEVER

    @property
    def has_won(self) -> bool:
        """Whether a majority has granted its vote."""
        return sum(self.granted.values()) >= self.electorate.majority

    @property
    def has_lost(self) -> bool:
        """Whether a majority can no longer be reached."""
        refused = len(self.granted) - sum(self.granted.values())
        return len(self.electorate) - refused < self.electorate.majority


@mutable
class Prospective(Nominee):
    """The replica runs a pre-vote, without raising its epoch (KIP-996)."""

    NAME: ClassVar[str] = "prospective"


@mutable
class Candidate(Nominee):
    """The replica has voted for itself and requests votes. is_backing_off: it lost and awaits the deadline."""

    NAME: ClassVar[str] = "candidate"
    is_backing_off: bool = False


@mutable
class Follower:
    """The replica fetches from the leader. deadline: the fetch timeout.

    in_flight: the correlation of the pending request, 0 for none; retry_at: the time of the next request or
    retry; has_fetched: the leader has responded, so pre-votes are rejected (KIP-996); is_leader_gone: the
    leader has resigned; is_cut_off: the connection to the leader has closed.
    """

    NAME: ClassVar[str] = "follower"
    leader_id: int
    deadline: int
    in_flight: int = 0
    retry_at: int = 0
    has_fetched: bool = False
    is_leader_gone: bool = False
    is_cut_off: bool = False
    is_overdue: bool = False
    """Whether an observer's fetch timeout has passed since the leader's last response."""
    snapshot: SnapshotId | None = None
    """The snapshot being fetched."""
    snapshot_data: bytearray = field(factory=bytearray)
    """The snapshot bytes received so far."""


@mutable
class Progress:
    """The leader's view of another replica. end_offset: its durable log end, or UNKNOWN_OFFSET.

    fetched_at, caught_up_at: the times of its last fetch and of its last fetch at the log end; 0: never.
    parked: a fetch that waits for new data until parked_until.
    """

    key: ReplicaKey
    end_offset: int = UNKNOWN_OFFSET
    fetched_at: int = 0
    caught_up_at: int = 0
    end_when_fetched: int = 0
    """The leader's log end offset at the replica's last fetch."""
    has_acknowledged: bool = False
    """Whether the replica has acknowledged this leader, so BeginQuorumEpoch need not be resent."""
    begin_correlation: int = 0
    parked: FetchRequest | None = None
    parked_until: int = 0


@mutable
class VoterChange:
    """A change of the voter set that was appended and is not committed. end_offset: of its record."""

    ticket: int
    end_offset: int
    request: tuple[int, int] | None = None
    """Sender and correlation, if an UpdateVoterRequest caused the change."""


@mutable
class Leader:
    """The replica appends, serves fetches and tracks the progress of the others.

    start_offset: the offset of its leader change record. high_watermark: UNKNOWN_OFFSET until that record is
    committed; records of earlier epochs are never committed by counting replicas (KIP-595).
    """

    NAME: ClassVar[str] = "leader"
    start_offset: int
    voters: dict[int, Progress]
    """The other voters by id."""
    is_voter: bool
    """Whether the leader is a voter. A removed leader continues until its removal is committed."""
    observers: dict[ReplicaKey, Progress] = field(factory=dict)
    high_watermark: int = UNKNOWN_OFFSET
    waiters: OffsetWaiters[int] = field(factory=OffsetWaiters)
    """Tickets of proposals and reads, by the offset that must be committed."""
    change: VoterChange | None = None
    fetched: dict[int, bool] = field(factory=dict)
    """The voters that have fetched since the deadline was set."""
    deadline: int = 0
    """The check-quorum deadline: the leader resigns unless a majority has fetched by then."""
    begin_at: int = 0
    """The time of the next BeginQuorumEpoch."""
    shown_offset: int = 0
    """The highest end offset sent to any replica, including expired observers."""
    has_news: bool = False
    """Whether parked fetches may have new data; they are checked once, at the end of the turn."""


@mutable
class Resigned:
    """The epoch's former leader, which takes no other role in it (KAFKA-18379). deadline: when it leaves it."""

    NAME: ClassVar[str] = "resigned"
    deadline: int
    preferred: tuple[ReplicaKey, ...] = ()
    waiting: dict[int, int] = field(factory=dict)
    """The correlation of the EndQuorumEpoch to each voter that has not responded."""
    resend_at: int = NEVER


Role = Unattached | Voted | Prospective | Candidate | Leader | Resigned | Follower
