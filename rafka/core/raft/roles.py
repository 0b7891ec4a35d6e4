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
    """The replica has not voted and knows no leader. At `deadline` it starts a pre-vote or looks for the leader."""

    NAME: ClassVar[str] = "unattached"
    deadline: int


@mutable
class Voted:
    """The replica has voted in this epoch, and waits for a leader until the election timeout at `deadline`."""

    NAME: ClassVar[str] = "voted"
    deadline: int


@mutable
class Nominee:
    """The state of an election that this replica runs, shared by Prospective and Candidate."""

    electorate: VoterSet
    """The voters at the start of the election."""
    deadline: int
    granted: dict[int, bool] = field(factory=dict)
    """Whether each voter that has answered granted its vote, by voter id."""
    waiting: dict[int, int] = field(factory=dict)
    """The correlation of the request to each voter that has not answered, by voter id."""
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
    """The replica has voted for itself and requests votes."""

    NAME: ClassVar[str] = "candidate"
    is_backing_off: bool = False
    """Whether it has lost the election, and waits for the deadline."""


@mutable
class Follower:
    """The replica fetches from the leader."""

    NAME: ClassVar[str] = "follower"
    leader_id: int
    deadline: int
    """When the fetch timeout expires."""
    in_flight: int = 0
    """The correlation of the pending request; 0 if there is none."""
    retry_at: int = 0
    """The time of the next request or retry."""
    has_fetched: bool = False
    """Whether the leader has responded, so that pre-votes are rejected (KIP-996)."""
    is_leader_gone: bool = False
    """Whether the leader has resigned."""
    is_cut_off: bool = False
    """Whether the connection to the leader has closed."""
    is_overdue: bool = False
    """Whether an observer's fetch timeout has passed since the leader's last response."""
    snapshot: SnapshotId | None = None
    """The snapshot being fetched."""
    snapshot_data: bytearray = field(factory=bytearray)
    """The snapshot bytes received so far."""


@mutable
class Progress:
    """The leader's view of another replica."""

    key: ReplicaKey
    end_offset: int = UNKNOWN_OFFSET
    """The end of the replica's durable log, or UNKNOWN_OFFSET."""
    fetched_at: int = 0
    """The time of its last fetch; 0 if it has never fetched."""
    caught_up_at: int = 0
    """The last time at which it had the leader's whole log; 0 if it never had."""
    end_when_fetched: int = 0
    """The leader's log end offset at the replica's last fetch."""
    has_acknowledged: bool = False
    """Whether the replica has acknowledged this leader, so BeginQuorumEpoch need not be resent."""
    begin_correlation: int = 0
    parked: FetchRequest | None = None
    """A fetch that waits for new data until `parked_until`."""
    parked_until: int = 0


@mutable
class VoterChange:
    """A change of the voter set that is appended but not committed. Its record ends at `end_offset`."""

    ticket: int
    end_offset: int
    request: tuple[int, int] | None = None
    """Sender and correlation, if an UpdateVoterRequest caused the change."""


@mutable
class Leader:
    """The replica appends, serves fetches and tracks the progress of the others."""

    NAME: ClassVar[str] = "leader"
    start_offset: int
    """The offset of the leader change record with which the epoch begins."""
    voters: dict[int, Progress]
    """The other voters by id."""
    is_voter: bool
    """Whether the leader is a voter. A removed leader continues until its removal is committed."""
    observers: dict[ReplicaKey, Progress] = field(factory=dict)
    high_watermark: int = UNKNOWN_OFFSET
    """UNKNOWN_OFFSET until the leader change record is committed.

    Records of earlier epochs are never committed by counting replicas (KIP-595).
    """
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
    round_at: int = NEVER
    """When the parked fetches of many observers are next looked at."""
    paused_until: int = 0
    """The earliest time for that, after the last round."""
    round_offset: int = 0
    """The high watermark at the last round."""


@mutable
class Resigned:
    """The epoch's former leader, which takes no other role in that epoch (KAFKA-18379)."""

    NAME: ClassVar[str] = "resigned"
    deadline: int
    """When the replica moves on to the next epoch."""
    preferred: tuple[ReplicaKey, ...] = ()
    waiting: dict[int, int] = field(factory=dict)
    """The correlation of the EndQuorumEpoch to each voter that has not responded."""
    resend_at: int = NEVER


Role = Unattached | Voted | Prospective | Candidate | Leader | Resigned | Follower
