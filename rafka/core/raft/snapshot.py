"""Snapshots: taken of applied state, sent in chunks to lagging replicas, and installed atomically (KIP-630).

A snapshot's id is the end offset of the records it covers (exclusive: KAFKA-14618) and the epoch of the last
record in it. It is never above the high watermark. The log prefix is deleted only when the snapshot is
durable, so one of the two always exists. A fetched snapshot replaces the log when it is durable; meanwhile
the replica neither fetches nor starts elections. Source: KIP-630; Kafka's
`KafkaRaftClient.handleFetchSnapshotRequest`, `KafkaRaftLog.truncateToLatestSnapshot`.
"""

from rafka.core.errors import ErrorCode
from rafka.core.raft import leader
from rafka.core.raft.effects import Restore, SaveSnapshot, Snapshot
from rafka.core.raft.follower import is_expected
from rafka.core.raft.messages import FetchSnapshotRequest, FetchSnapshotResponse, SnapshotId
from rafka.core.raft.roles import Follower, Leader
from rafka.core.raft.state import Replica

NONE = ErrorCode.NONE


def save(raft: Replica, end_offset: int, data: bytes) -> bool:
    """Save a snapshot of the applied state below `end_offset`, a batch boundary; False if not possible now.

    `data` is the state machine's own encoding. It must not be empty, and must not change afterwards.
    """
    log = raft.log
    assert data
    assert end_offset <= raft.applied_offset
    if raft.saving is not None or end_offset <= log.start_offset or not log.is_batch_end(end_offset):
        return False
    snapshot = Snapshot(SnapshotId(end_offset, log.epoch_at(end_offset)), data, log.voters_at(end_offset))
    _write(raft, snapshot, is_installing=False)
    return True


def _write(raft: Replica, snapshot: Snapshot, *, is_installing: bool) -> None:
    log = raft.log
    log.flush()
    raft.saving = snapshot
    raft.is_installing = is_installing
    raft.saving_token = log.next_token(log.handed_offset)
    raft.out.append(SaveSnapshot(snapshot, raft.saving_token))


def saved(raft: Replica) -> None:
    """Handle a durable snapshot: install it, or drop the log prefix that it covers."""
    snapshot = raft.saving
    raft.saving = None
    was_fetched = raft.is_installing
    raft.is_installing = False
    assert snapshot is not None
    if was_fetched:
        install(raft, snapshot)
    else:
        raft.log.begin_after(snapshot)


def install(raft: Replica, snapshot: Snapshot) -> None:
    """Reset log and state machine to a fetched snapshot, unless the high watermark has reached it."""
    end_offset = snapshot.id.end_offset
    if end_offset <= raft.high_watermark:
        return
    assert not isinstance(raft.role, Leader), "a replica starts no election while it installs a snapshot"
    raft.log.reset_to(snapshot)
    raft.high_watermark = raft.applied_offset = end_offset
    raft.out.append(Restore(snapshot))


# ---- sending --------------------------------------------------------------------------------------


def on_request(raft: Replica, message: FetchSnapshotRequest, now: int) -> None:
    """Send a chunk of the latest snapshot. The request counts as a fetch for check-quorum."""
    error = leader.refusal(raft, message.epoch)
    role = raft.role
    snapshot = raft.log.snapshot
    if error is NONE:
        assert isinstance(role, Leader)
        leader.record_fetch(raft, role, leader.progress_of(role, message.replica), now)
        if snapshot is None or snapshot.id != message.snapshot:
            error = ErrorCode.SNAPSHOT_NOT_FOUND
        elif not 0 <= message.position < len(snapshot.data) or message.size_bytes_max <= 0:
            error = ErrorCode.POSITION_OUT_OF_RANGE
    data = b""
    size_bytes = 0
    voters = None
    if error is NONE:
        assert snapshot is not None
        data = snapshot.data[message.position : message.position + message.size_bytes_max]
        size_bytes = len(snapshot.data)
        voters = snapshot.voters
    raft.send(
        FetchSnapshotResponse(
            raft.key.id,
            message.sender,
            message.correlation,
            raft.epoch,
            raft.leader_id,
            message.snapshot,
            message.position,
            size_bytes,
            data,
            voters,
            error,
        )
    )


# ---- receiving ------------------------------------------------------------------------------------


def on_response(raft: Replica, message: FetchSnapshotResponse, now: int) -> None:
    """Collect the next chunk, and write the snapshot once it is complete."""
    raft.learn(message.epoch, message.leader_id, now)
    if not is_expected(raft, message.sender, message.epoch, message.correlation):
        return
    role = raft.role
    assert isinstance(role, Follower)
    role.in_flight = 0
    if message.error is not NONE:
        role.snapshot = None  # the next fetch names the leader's current snapshot
        role.retry_at = now + raft.settings.retry_backoff_ns
        return
    role.deadline = now + raft.settings.fetch_timeout_ns
    role.retry_at = now
    if message.snapshot != role.snapshot or message.position != len(role.snapshot_data):
        role.snapshot = None
        return
    role.snapshot_data += message.data
    if len(role.snapshot_data) >= message.size_bytes and message.voters is not None:
        role.snapshot = None
        if raft.saving is None:
            # While a local snapshot is being written, this one is dropped and fetched again.
            whole = Snapshot(message.snapshot, bytes(role.snapshot_data), message.voters)
            _write(raft, whole, is_installing=True)
        role.snapshot_data.clear()
