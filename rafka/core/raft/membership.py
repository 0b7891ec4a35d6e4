"""Online membership changes, one voter at a time (KIP-853).

A change is a record with the new voter set. It takes effect when it is appended; the next one must wait until it is
committed, and none may begin before the leader has committed in its own epoch: otherwise two leaders could each
change the set of the other, and their majorities need not overlap (Ongaro's note of 2015 on the dissertation's
§4.1).

A *ticket* is a number that the caller chooses, and with which the outcome of its change is reported later.

Source: KIP-853; Kafka's `AddVoterHandler`, `RemoveVoterHandler`, `UpdateVoterHandler`.
"""

from rafka.core.errors import ErrorCode
from rafka.core.raft import leader
from rafka.core.raft.batch import VOTERS
from rafka.core.raft.messages import UNKNOWN_OFFSET, UpdateVoterRequest, UpdateVoterResponse
from rafka.core.raft.roles import Leader, VoterChange
from rafka.core.raft.state import Replica
from rafka.core.raft.voters import ReplicaKey, Voter, VoterSet

NONE = ErrorCode.NONE


def add(raft: Replica, voter: Voter, ticket: int, now: int) -> None:
    """Add a voter, or answer with the error of `add_refusal`."""
    error = add_refusal(raft, voter.key, now)
    if error is not NONE:
        raft.answer(ticket, error)
        return
    change(raft, raft.voters.adding(voter), now, ticket)


def add_refusal(raft: Replica, key: ReplicaKey, now: int) -> ErrorCode:
    """Return NONE if a replica can be added. It must have caught up, so that it does not stall commits.

    Errors: NOT_LEADER_OR_FOLLOWER; REQUEST_TIMED_OUT (try again: a change is under way, the leader is new,
    or the replica lags); DUPLICATE_VOTER (the id votes already, from this or another directory).
    """
    error = change_refusal(raft)
    if error is NONE and key.id in raft.voters.voters:
        error = ErrorCode.DUPLICATE_VOTER
    if error is NONE and not is_caught_up(raft, key, now):
        error = ErrorCode.REQUEST_TIMED_OUT
    return error


def remove(raft: Replica, key: ReplicaKey, ticket: int, now: int) -> None:
    """Remove a voter. A leader that removes itself leads until that is committed."""
    error = remove_refusal(raft, key)
    if error is not NONE:
        raft.answer(ticket, error)
        return
    change(raft, raft.voters.removing(key), now, ticket)
    role = raft.role
    assert isinstance(role, Leader)
    leader.advance(raft, role, now)  # a smaller majority may already commit more


def remove_refusal(raft: Replica, key: ReplicaKey) -> ErrorCode:
    """Return NONE if a voter can be removed.

    Otherwise return the error of `change_refusal`, VOTER_NOT_FOUND, or INVALID_REQUEST for the last voter.
    """
    error = change_refusal(raft)
    if error is NONE and not raft.voters.has(key):
        error = ErrorCode.VOTER_NOT_FOUND
    if error is NONE and len(raft.voters) == 1:
        error = ErrorCode.INVALID_REQUEST
    return error


def on_update_request(raft: Replica, message: UpdateVoterRequest, now: int) -> None:
    """Update a voter's endpoints or kraft.version range in the voter set."""
    error = leader.refusal(raft, message.epoch)
    if error is NONE:
        error = change_refusal(raft)
    if error is NONE and not raft.voters.has(message.voter.key):
        error = ErrorCode.VOTER_NOT_FOUND
    if error is NONE and not message.voter.endpoints:
        error = ErrorCode.INVALID_REQUEST
    if error is NONE and raft.voters.voters[message.voter.key.id] != message.voter:
        change(raft, raft.voters.updating(message.voter), now, 0, (message.sender, message.correlation))
        role = raft.role
        assert isinstance(role, Leader)
        leader.advance(raft, role, now)
        return
    raft.send(
        UpdateVoterResponse(
            raft.key.id, message.sender, message.correlation, raft.epoch, raft.leader_id, error
        )
    )


def on_update_response(raft: Replica, message: UpdateVoterResponse, now: int) -> None:
    """Adopt the response's epoch. The caller checks the voter set to decide on a retry."""
    raft.learn(message.epoch, message.leader_id, now)


def change_refusal(raft: Replica) -> ErrorCode:
    """Return the error that prevents a voter change now, or NONE."""
    role = raft.role
    if not isinstance(role, Leader):
        return ErrorCode.NOT_LEADER_OR_FOLLOWER
    if role.high_watermark == UNKNOWN_OFFSET or raft.log.voters.latest_offset >= role.high_watermark:
        return ErrorCode.REQUEST_TIMED_OUT
    assert role.change is None, "its record would not be committed"
    return NONE


def is_caught_up(raft: Replica, key: ReplicaKey, now: int) -> bool:
    """Whether an observer has recently been at the log end."""
    role = raft.role
    assert isinstance(role, Leader)
    progress = role.observers.get(key)
    if progress is None or progress.caught_up_at == 0:
        return False
    return now - progress.caught_up_at < raft.settings.caught_up_ns


def change(
    raft: Replica, voters: VoterSet, now: int, ticket: int, request: tuple[int, int] | None = None
) -> None:
    """Append the new voter set, which takes effect at once.

    If a voter has asked for the change, `request` has its node id and correlation, and it gets the answer instead
    of the ticket.
    """
    role = raft.role
    assert isinstance(role, Leader)
    assert raft.voters.overlaps(voters), "majorities of sets that follow one another meet"
    batch = leader.append(raft, role, VOTERS, voters)
    role.change = VoterChange(ticket, batch.end_offset, request)
    leader.update_voter_progress(raft, role, now)
