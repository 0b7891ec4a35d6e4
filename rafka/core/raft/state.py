"""The state of one replica: election state, log, role, and messages that wait for the disk.

Every message reveals the replica's epoch and vote, so messages wait in `_held` until the election file is
durable (KIP-595; KAFKA-10533). A follower acknowledges records by fetching from its durable offset, and a
leader counts itself only up to that offset.

Time is an argument, in monotonic nanoseconds; randomness comes from `entropy`. Only this file changes the
role.
"""

from collections import deque

from rafka.core.errors import ErrorCode
from rafka.core.machine import Entropy
from rafka.core.raft.effects import (
    Apply,
    ElectionState,
    RaftEffect,
    RaftNote,
    RoleChanged,
    SaveElection,
    Snapshot,
    TicketResolved,
)
from rafka.core.raft.forced import is_superseded
from rafka.core.raft.log import RaftLog
from rafka.core.raft.messages import NO_LEADER, RaftMessage
from rafka.core.raft.roles import (
    NEVER,
    Candidate,
    Follower,
    Leader,
    Prospective,
    Resigned,
    Role,
    Unattached,
    Voted,
)
from rafka.core.raft.settings import RaftSettings
from rafka.core.raft.transitions import is_legal
from rafka.core.raft.voters import ReplicaKey, VoterSet
from rafka.core.shape import field, mutable


@mutable
class Replica:
    """The state of one replica, and the steps that all its roles share."""

    key: ReplicaKey
    """Its node id and the id of its directory."""
    settings: RaftSettings
    entropy: Entropy
    bootstrap: tuple[int, ...] = ()
    """The ids of nodes that an observer may ask for the leader."""
    out: list[RaftEffect] = field(factory=list)
    election: ElectionState = field(factory=ElectionState)
    role: Role = field(factory=lambda: Unattached(NEVER))
    high_watermark: int = 0
    """The known committed offset. It never decreases within a process lifetime."""
    applied_offset: int = 0
    """The end offset of the batches given to the state machine."""
    log: RaftLog = field(init=False)
    correlation: int = 0
    """The last correlation issued."""
    election_token: int = 0
    """The token of the latest write of the election file. A token is a counter that the disk's answer repeats."""
    synced_token: int = 0
    """The last acknowledged token of the election file."""
    needed_token: int = 0
    """The token that makes epoch and vote durable. No message leaves before it is acknowledged."""
    saving: Snapshot | None = None
    """The local or fetched snapshot being written."""
    saving_token: int = 0
    is_installing: bool = False
    """Whether `saving` was fetched and will replace the log. Fetches and elections pause meanwhile."""
    has_listener: bool = True
    """Whether the others can fetch from this replica."""
    _held: deque[tuple[int, RaftMessage]] = field(factory=deque)
    """The messages that wait for the election file, each with the token that releases it."""

    def __attrs_post_init__(self) -> None:
        self.log = RaftLog(self.out)

    # ---- queries ---------------------------------------------------------------------------------

    @property
    def epoch(self) -> int:
        """Return the current epoch."""
        return self.election.epoch

    @property
    def leader_id(self) -> int:
        """Return the leader of the current epoch; NO_LEADER if unknown."""
        return self.election.leader_id

    @property
    def voters(self) -> VoterSet:
        """Return the latest voter set of the log."""
        return self.log.voters.latest

    @property
    def is_voter(self) -> bool:
        """Whether this replica is in the latest voter set."""
        return self.log.voters.latest.has(self.key)

    @property
    def may_stand(self) -> bool:
        """Whether this replica may start an election. If not, it looks for the leader, as an observer does.

        A voter whose log is from before a forced quorum (`forced.py`) may not: it must not win the next epoch of
        the quorum that has replaced it.
        """
        return self.is_voter and self.has_listener and not is_superseded(self.log.last_epoch, self.epoch)

    @property
    def is_alone(self) -> bool:
        """Whether this replica is the only voter."""
        voters = self.log.voters.latest
        return len(voters) == 1 and voters.has(self.key)

    # ---- outputs ---------------------------------------------------------------------------------

    def next_correlation(self) -> int:
        """Issue the correlation for a request."""
        self.correlation += 1
        return self.correlation

    def send(self, message: RaftMessage) -> None:
        """Send a message as soon as epoch and vote are durable."""
        if self.needed_token <= self.synced_token:
            self.out.append(message)
        else:
            self._held.append((self.needed_token, message))

    def release(self, token: int) -> None:
        """Send the messages that waited for this token of the election file."""
        assert self.synced_token < token <= self.election_token
        self.synced_token = token
        held = self._held
        while held and held[0][0] <= token:
            self.out.append(held.popleft()[1])

    def answer(self, ticket: int, error: ErrorCode, offset: int = -1) -> None:
        """Report the outcome of a caller's operation. The ticket is the number that the caller gave it."""
        self.out.append(TicketResolved(ticket, error, offset))

    def note(self, text: str, offset: int = -1) -> None:
        """Emit an entry for the log output."""
        self.out.append(RaftNote(text, offset))

    # ---- committing ------------------------------------------------------------------------------

    def commit(self, high_watermark: int) -> None:
        """Raise the high watermark and apply the newly committed batches."""
        if high_watermark <= self.high_watermark:
            return
        self.high_watermark = high_watermark
        log = self.log
        while self.applied_offset < high_watermark:
            batches = log.read(self.applied_offset, 64, high_watermark)
            if not batches:
                break
            for batch in batches:
                self.out.append(Apply(batch))
            self.applied_offset = batches[-1].end_offset

    # ---- role transitions ------------------------------------------------------------------------

    def save(self, election: ElectionState) -> None:
        """Write the election file. A new epoch or vote holds back messages until it is durable."""
        former, self.election = self.election, election
        self.election_token += 1
        if former.epoch != election.epoch or former.voted != election.voted:
            self.needed_token = self.election_token
        self.out.append(SaveElection(election, self.election_token))

    def become(self, role: Role, election: ElectionState) -> None:
        """Take another role, in this epoch or a higher one."""
        old = self.role
        assert is_legal(old.NAME, role.NAME, old_epoch=self.election.epoch, new_epoch=election.epoch), (
            f"{old.NAME} in {self.election.epoch} becomes {role.NAME} in {election.epoch}"
        )
        if isinstance(old, Leader):
            self._stop_leading(old)
        if election != self.election:
            self.save(election)
        self.role = role
        self.out.append(RoleChanged(role.NAME, election.epoch, election.leader_id))

    def _stop_leading(self, leader: Leader) -> None:
        """Resolve all pending tickets with an unknown outcome."""
        for ticket in leader.waiters.abandon():
            self.answer(ticket, ErrorCode.NOT_LEADER_OR_FOLLOWER)
        if leader.change is not None and leader.change.request is None:
            self.answer(leader.change.ticket, ErrorCode.NOT_LEADER_OR_FOLLOWER)

    def become_unattached(self, epoch: int, now: int) -> None:
        """Move to a higher epoch whose leader is unknown.

        A higher epoch alone does not extend a running election timeout.
        """
        deadline = now if self.is_alone else now + self.election_timeout()
        role = self.role
        if isinstance(role, Unattached | Voted | Prospective | Candidate):
            deadline = min(deadline, role.deadline)
        self.become(Unattached(deadline), ElectionState(epoch))

    def become_follower(self, epoch: int, leader_id: int, now: int) -> None:
        """Follow the leader of `epoch`, and fetch at once."""
        assert leader_id != self.key.id
        voted = self.election.voted if epoch == self.election.epoch else None
        role = Follower(leader_id, now + self.settings.fetch_timeout_ns, retry_at=now)
        self.become(role, ElectionState(epoch, voted, leader_id))

    def become_resigned(self, now: int, preferred: tuple[ReplicaKey, ...]) -> None:
        """Resign, and schedule EndQuorumEpoch with the preferred successors."""
        others = {key.id: 0 for key in self.voters.keys if key.id != self.key.id}
        role = Resigned(now + self.election_timeout(), preferred, others, now)
        self.become(role, ElectionState(self.epoch, self.election.voted, self.key.id))

    def election_timeout(self) -> int:
        """Draw a random election timeout between once and twice the setting."""
        timeout_ns = self.settings.election_timeout_ns
        return timeout_ns + self.entropy.below(timeout_ns)

    # ---- epoch discovery --------------------------------------------------------------------------

    def learn(self, epoch: int, leader_id: int, now: int) -> None:
        """Adopt the epoch and leader that a message names; ignore older epochs."""
        election = self.election
        if epoch < election.epoch or (epoch == election.epoch and election.leader_id != NO_LEADER):
            return
        if leader_id == self.key.id:
            leader_id = NO_LEADER  # a message cannot make this replica the leader
        if epoch > election.epoch and leader_id == NO_LEADER:
            self.become_unattached(epoch, now)
        elif leader_id != NO_LEADER:
            self.become_follower(epoch, leader_id, now)
