"""Leader election: pre-vote, vote, BeginQuorumEpoch and EndQuorumEpoch.

A replica votes for one candidate per epoch, and only if the candidate's log is at least as up to date as its
own (Raft §5.2, §5.4.1). It votes even if its own log does not list it as a voter, since the candidate may
know a newer set (KIP-853). A candidate counts only the voters of its own latest set. A pre-vote is not
binding, and followers of a responsive leader reject it, so a partitioned replica does not depose the leader
when it returns (KIP-996).
Source: KIP-595, KIP-853, KIP-996; Kafka's `KafkaRaftClient.handleVoteRequest`, `EpochElection`.
"""

from rafka.core.errors import ErrorCode
from rafka.core.raft import follower, leader
from rafka.core.raft.effects import ElectionState
from rafka.core.raft.messages import (
    NO_LEADER,
    BeginQuorumEpochRequest,
    BeginQuorumEpochResponse,
    EndQuorumEpochRequest,
    EndQuorumEpochResponse,
    VoteRequest,
    VoteResponse,
)
from rafka.core.raft.roles import (
    NEVER,
    Candidate,
    Follower,
    Leader,
    Nominee,
    Prospective,
    Unattached,
    Voted,
)
from rafka.core.raft.state import Replica

NONE = ErrorCode.NONE


# ---- voting --------------------------------------------------------------------------------------


def on_vote_request(raft: Replica, message: VoteRequest, now: int) -> None:
    """Grant or reject a vote or pre-vote."""
    error = NONE
    if message.epoch < raft.epoch:
        error = ErrorCode.FENCED_LEADER_EPOCH
    elif message.voter != raft.key:
        error = ErrorCode.INVALID_VOTER_KEY  # addressed to this node's previous directory
    elif message.end_offset < 0 or not 0 <= message.last_epoch <= message.epoch:
        error = ErrorCode.INVALID_REQUEST
    granted = False
    if error is NONE:
        if message.epoch > raft.epoch:
            raft.become_unattached(message.epoch, now)
        granted = grants_pre_vote(raft, message) if message.pre_vote else grants_vote(raft, message)
        if granted and not message.pre_vote and raft.election.voted is None:
            vote(raft, message, now)
    raft.send(
        VoteResponse(
            raft.key.id,
            message.sender,
            message.correlation,
            raft.epoch,
            raft.leader_id,
            granted,
            message.pre_vote,
            error,
        )
    )


def vote(raft: Replica, message: VoteRequest, now: int) -> None:
    """Cast this epoch's vote and reset the election timeout, to give the candidate time to win."""
    voted = ElectionState(raft.epoch, message.candidate, NO_LEADER)
    raft.become(Voted(now + raft.election_timeout()), voted)


def is_up_to_date(raft: Replica, message: VoteRequest) -> bool:
    """Whether the candidate's log is at least as up to date as this log (Raft §5.4.1)."""
    return (message.last_epoch, message.end_offset) >= (raft.log.last_epoch, raft.log.end_offset)


def grants_vote(raft: Replica, message: VoteRequest) -> bool:
    """Whether the candidate gets the vote of this epoch."""
    role = raft.role
    if isinstance(role, Unattached | Voted | Prospective):
        voted = raft.election.voted
        if voted is not None:
            return voted == message.candidate
        return raft.leader_id == NO_LEADER and is_up_to_date(raft, message)
    return False  # this replica has voted for itself, or the epoch has a leader


def grants_pre_vote(raft: Replica, message: VoteRequest) -> bool:
    """Whether to grant a pre-vote. A leader, and a follower of a responsive leader, reject it."""
    role = raft.role
    if isinstance(role, Leader):
        return False
    if isinstance(role, Follower) and role.has_fetched and not (role.is_leader_gone or role.is_cut_off):
        return False
    return is_up_to_date(raft, message)


# ---- candidacy ------------------------------------------------------------------------------------


def become_prospective(raft: Replica, now: int) -> None:
    """Start a pre-vote."""
    assert raft.is_voter
    role = Prospective(raft.voters, now + raft.election_timeout())
    raft.become(role, raft.election)
    role.granted[raft.key.id] = True
    request_votes(raft, role, now, is_pre_vote=True)
    tally_votes(raft, role, now)


def become_candidate(raft: Replica, now: int) -> None:
    """Start an epoch with a vote for this replica. The vote counts, and requests leave, once it is durable."""
    role = Candidate(raft.voters, now + raft.election_timeout())
    raft.become(role, ElectionState(raft.epoch + 1, raft.key, NO_LEADER))
    request_votes(raft, role, now, is_pre_vote=False)


def request_votes(raft: Replica, role: Nominee, now: int, *, is_pre_vote: bool) -> None:
    """Send a VoteRequest to every voter that has not responded."""
    role.resend_at = now + raft.settings.request_timeout_ns
    log = raft.log
    for key in role.electorate.keys:
        if key == raft.key or key.id in role.granted:
            continue
        correlation = role.waiting[key.id] = raft.next_correlation()
        raft.send(
            VoteRequest(
                raft.key.id,
                key.id,
                correlation,
                raft.epoch,
                raft.key,
                key,
                log.last_epoch,
                log.end_offset,
                is_pre_vote,
            )
        )


def on_vote_response(raft: Replica, message: VoteResponse, now: int) -> None:
    """Count a response if it matches the latest request of this epoch."""
    raft.learn(message.epoch, message.leader_id, now)
    role = raft.role
    if not isinstance(role, Prospective | Candidate) or message.epoch != raft.epoch:
        return
    if role.waiting.get(message.sender) != message.correlation:
        return
    is_in_pre_vote = isinstance(role, Prospective)
    if message.pre_vote is not is_in_pre_vote:
        return
    del role.waiting[message.sender]
    role.granted[message.sender] = message.granted
    tally_votes(raft, role, now)


def own_vote_synced(raft: Replica, now: int) -> None:
    """The election file is durable: a candidate's own vote counts from now on."""
    role = raft.role
    if isinstance(role, Candidate) and raft.key.id not in role.granted:
        role.granted[raft.key.id] = True
        tally_votes(raft, role, now)


def tally_votes(raft: Replica, role: Prospective | Candidate, now: int) -> None:
    """Act on an election that is won or can no longer be won."""
    if isinstance(role, Prospective):
        if role.has_won:
            become_candidate(raft, now)
        elif role.has_lost:
            withdraw(raft, now)
    elif role.has_won:
        granting = tuple(voter_id for voter_id, granted in role.granted.items() if granted)
        leader.start(raft, granting, now)
    elif role.has_lost and not role.is_backing_off:
        role.is_backing_off = True
        role.resend_at = NEVER
        role.deadline = now + raft.entropy.below(raft.settings.election_backoff_max_ns)


def withdraw(raft: Replica, now: int) -> None:
    """End a failed pre-vote: follow the known leader, or wait for one."""
    if raft.leader_id not in (NO_LEADER, raft.key.id):
        raft.become_follower(raft.epoch, raft.leader_id, now)
        return
    timeout = now + raft.election_timeout()
    raft.become(Unattached(timeout) if raft.election.voted is None else Voted(timeout), raft.election)


def tick(raft: Replica, role: Prospective | Candidate, now: int) -> None:
    """Resend unanswered vote requests, and give up at the election timeout."""
    if now >= role.deadline:
        if isinstance(role, Prospective):
            withdraw(raft, now)
        elif raft.is_voter:
            become_prospective(raft, now)
    elif now >= role.resend_at:
        request_votes(raft, role, now, is_pre_vote=isinstance(role, Prospective))


# ---- start and end of an epoch -----------------------------------------------------------------------


def on_begin_request(raft: Replica, message: BeginQuorumEpochRequest, now: int) -> None:
    """Follow the elected leader."""
    error = NONE
    if message.epoch < raft.epoch:
        error = ErrorCode.FENCED_LEADER_EPOCH
    elif message.voter != raft.key:
        error = ErrorCode.INVALID_VOTER_KEY
    else:
        raft.learn(message.epoch, message.sender, now)
        if isinstance(raft.role, Prospective) and raft.leader_id == message.sender:
            raft.become_follower(raft.epoch, message.sender, now)
    raft.send(
        BeginQuorumEpochResponse(
            raft.key.id, message.sender, message.correlation, raft.epoch, raft.leader_id, error
        )
    )


def on_end_request(raft: Replica, message: EndQuorumEpochRequest, now: int) -> None:
    """Handle the leader's resignation: start an election after a backoff that depends on rank (KIP-595)."""
    error = NONE
    if message.epoch < raft.epoch:
        error = ErrorCode.FENCED_LEADER_EPOCH
    else:
        raft.learn(message.epoch, message.sender, now)
        role = raft.role
        if isinstance(role, Follower) and role.leader_id == message.sender:
            role.is_leader_gone = True
            role.deadline = min(role.deadline, now + successor_backoff_ns(raft, message))
    raft.send(
        EndQuorumEpochResponse(
            raft.key.id, message.sender, message.correlation, raft.epoch, raft.leader_id, error
        )
    )


def successor_backoff_ns(raft: Replica, message: EndQuorumEpochRequest) -> int:
    """Return the delay before an election: zero for the first successor, doubling for each later one.

    A restarted leader names no successors. The epoch has no leader then, and the delay is random.
    """
    preferred = message.preferred_candidates
    if not preferred:
        return follower.disconnect_timeout_ns(raft)
    if raft.key not in preferred:
        return raft.election_timeout()
    rank = preferred.index(raft.key)
    longest = raft.settings.election_backoff_max_ns
    # The delay doubles with each rank, and the last successor waits half of the maximum.
    return 0 if rank == 0 else min(longest, (longest >> (len(preferred) - 1)) << (rank - 1))
