"""The quorum's state for DescribeQuorum (KIP-595, KIP-836, KIP-853)."""

from rafka.core.raft.messages import UNKNOWN_OFFSET
from rafka.core.raft.roles import Leader, Progress
from rafka.core.raft.state import Replica
from rafka.core.raft.voters import ReplicaKey, Voter
from rafka.core.shape import value


@value
class ReplicaState:
    """One replica as the leader knows it. The ages are in nanoseconds, and -1 means never."""

    key: ReplicaKey
    log_end_offset: int
    fetch_age_ns: int
    caught_up_age_ns: int


@value
class QuorumInfo:
    """The leader's view of the quorum."""

    leader_id: int
    leader_epoch: int
    high_watermark: int
    """-1 until the leader has committed a record in its epoch."""
    voters: tuple[ReplicaState, ...]
    observers: tuple[ReplicaState, ...]
    nodes: tuple[Voter, ...]


def describe(raft: Replica, now: int) -> QuorumInfo | None:
    """Return the leader's view of all replicas; None if this replica is not the leader."""
    role = raft.role
    if not isinstance(role, Leader):
        return None
    leader_state = ReplicaState(raft.key, raft.log.end_offset, 0, 0)
    voters = [state_of(progress, now) for progress in role.voters.values()]
    observers = [state_of(progress, now) for progress in role.observers.values()]
    (voters if role.is_voter else observers).append(leader_state)
    return QuorumInfo(
        raft.key.id,
        raft.epoch,
        role.high_watermark,
        tuple(sorted(voters, key=_key)),
        tuple(sorted(observers, key=_key)),
        tuple(raft.voters.voters.values()),
    )


def state_of(progress: Progress, now: int) -> ReplicaState:
    """Return the leader's view of one replica."""
    if progress.end_offset == UNKNOWN_OFFSET:
        return ReplicaState(progress.key, UNKNOWN_OFFSET, _age(progress.fetched_at, now), -1)
    return ReplicaState(
        progress.key,
        progress.end_offset,
        _age(progress.fetched_at, now),
        _age(progress.caught_up_at, now),
    )


def _age(time_ns: int, now: int) -> int:
    return now - time_ns if time_ns else -1


def _key(state: ReplicaState) -> ReplicaKey:
    return state.key
