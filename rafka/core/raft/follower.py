"""The follower role: fetch, append, truncate a diverging suffix, and detect a failed leader.

A fetch acknowledges all records below its offset as durable, so it is sent only when the whole log is synced.
One request is in flight at a time.
Source: KIP-595 (Fetch, diverging epoch), KIP-630 (snapshot id); Kafka's
`KafkaRaftClient.handleFetchResponse`, `RaftLog.truncateToEndOffset`.
"""

from rafka.core.errors import ErrorCode
from rafka.core.raft.messages import FetchRequest, FetchResponse, FetchSnapshotRequest
from rafka.core.raft.roles import NEVER, Follower
from rafka.core.raft.state import Replica


def fetch(raft: Replica, role: Follower, now: int) -> None:
    """Send the next Fetch or FetchSnapshot to the leader, if it is due."""
    if now < role.retry_at or waits_for_disk(raft):
        return
    role.in_flight = raft.next_correlation()
    role.retry_at = now + raft.settings.request_timeout_ns
    if role.snapshot is not None:
        raft.send(
            FetchSnapshotRequest(
                raft.key.id,
                role.leader_id,
                role.in_flight,
                raft.election.epoch,
                raft.key,
                role.snapshot,
                len(role.snapshot_data),
                raft.settings.snapshot_bytes_max,
            )
        )
        return
    wait_ns = 0 if role.is_cut_off else raft.settings.fetch_wait_ns  # probe a disconnected leader at once
    raft.send(fetch_request(raft, role.leader_id, role.in_flight, wait_ns))


def fetch_request(raft: Replica, to: int, correlation: int, wait_ns: int) -> FetchRequest:
    """Build a fetch from the log's durable offset."""
    log = raft.log
    return FetchRequest(
        raft.key.id,
        to,
        correlation,
        raft.election.epoch,
        raft.key,
        log.durable_offset,
        log.epoch_at(log.durable_offset),
        raft.high_watermark,
        wait_ns,
    )


def on_fetch_response(raft: Replica, message: FetchResponse, now: int) -> None:
    """Handle a fetch response if it matches the request in flight and the current epoch."""
    raft.learn(message.epoch, message.leader_id, now)
    role = raft.role
    if not is_expected(raft, message.sender, message.epoch, message.correlation):
        return
    assert isinstance(role, Follower)
    role.in_flight = 0
    if message.error is not ErrorCode.NONE:
        role.retry_at = now + raft.settings.retry_backoff_ns
        if message.error is ErrorCode.NETWORK_EXCEPTION and not role.is_cut_off:
            role.is_cut_off = True
            role.deadline = min(role.deadline, now + disconnect_timeout_ns(raft))
        elif message.error is ErrorCode.NOT_LEADER_OR_FOLLOWER and not role.is_leader_gone:
            # The leader has resigned or restarted, and never leads this epoch again.
            role.is_leader_gone = True
            role.deadline = min(role.deadline, now + disconnect_timeout_ns(raft))
        return
    role.is_cut_off = False
    role.deadline = now + raft.settings.fetch_timeout_ns
    role.has_fetched = True
    role.is_overdue = False
    role.retry_at = now
    if message.diverging is not None:
        truncate(raft, role, message.diverging, now)
    elif message.snapshot is not None:
        if message.snapshot.end_offset > raft.high_watermark:
            role.snapshot = message.snapshot
            role.snapshot_data.clear()
    else:
        append(raft, message)
        advance(raft, message.high_watermark)


def disconnect_timeout_ns(raft: Replica) -> int:
    """Return the timeout for a disconnected leader: between an eighth and a quarter of the fetch timeout.

    All followers notice a killed process at once. A live leader answers the retry well within this time, and
    its other followers reject a premature pre-vote (KIP-996). Kafka waits for the full fetch timeout.
    """
    eighth = raft.settings.fetch_timeout_ns >> 3
    return eighth + raft.entropy.below(eighth + 1)


def is_expected(raft: Replica, sender: int, epoch: int, correlation: int) -> bool:
    """Whether a response matches the follower's request in flight."""
    role = raft.role
    return (
        isinstance(role, Follower)
        and epoch == raft.election.epoch
        and sender == role.leader_id
        and role.in_flight != 0  # 0 means that no request is in flight
        and correlation == role.in_flight
    )


def append(raft: Replica, message: FetchResponse) -> None:
    """Append the fetched batches that continue the log."""
    log = raft.log
    for batch in message.batches:
        if batch.base_offset != log.end_offset or not log.last_epoch <= batch.epoch <= message.epoch:
            raft.note("batches that do not follow on the log", batch.base_offset)
            return
        log.append(batch)


def advance(raft: Replica, high_watermark: int) -> None:
    """Adopt the leader's high watermark, capped at the log end offset."""
    raft.commit(min(high_watermark, raft.log.end_offset))


def truncate(raft: Replica, role: Follower, diverging: tuple[int, int], now: int) -> None:
    """Truncate to the last offset at which the log may match the leader's; the next fetch checks again.

    Committed records are never truncated (KAFKA-12460): a leader that demands it has lost them.
    """
    epoch, end_offset = diverging
    log = raft.log
    own_epoch, own_end = log.end_of_epoch(epoch)
    target = min(own_end, end_offset) if own_epoch == epoch else own_end
    if target < raft.high_watermark or target < log.start_offset:
        raft.note("a leader asks to cut what is committed", target)
        role.retry_at = now + raft.settings.retry_backoff_ns
        return
    log.truncate(target)


def waits_for_disk(raft: Replica) -> bool:
    """Whether the next fetch must wait for a sync or a snapshot installation."""
    return raft.is_installing or raft.log.durable_offset < raft.log.end_offset


def deadline(raft: Replica, role: Follower) -> int:
    """Return the follower's next timeout; disk completions wake it separately."""
    if raft.is_installing:
        return NEVER
    return role.deadline if waits_for_disk(raft) else min(role.deadline, role.retry_at)
