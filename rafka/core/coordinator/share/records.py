"""The records of __share_group_state, in the bytes that Kafka 4.4 writes, and the state that they add up to.

A share partition is one topic partition as one share group consumes it. Its state is a start offset, and ranges of
later offsets with their delivery states and counts.

A key is an int16 type and a message, and a value an int16 version and a message. A snapshot (type 0) replaces a
share partition's state, or removes it if it has no value. An update (type 1) is merged into the state. Source:
Kafka's `ShareCoordinatorRecordHelpers`, `ShareGroupOffset`.
"""

from typing import Final, NamedTuple

from rafka.core.coordinator.shard import ShardRecord
from rafka.core.errors import RemoteProtocolError
from rafka.core.message import decode, encode
from rafka.core.share.state import (
    NO_START_OFFSET,
    SharePartitionKey,
    StateRange,
    combine,
    combine_into,
    state_ranges,
)
from rafka.core.stored import share_snapshot_value, share_update_value
from rafka.core.stored.share_snapshot_key import ShareSnapshotKey
from rafka.core.stored.share_snapshot_value import ShareSnapshotValue
from rafka.core.stored.share_update_value import ShareUpdateValue

_SNAPSHOT: Final = b"\0\0"
_UPDATE: Final = b"\0\1"
_VERSION: Final = b"\0\0"


class StoredShareState(NamedTuple):
    """The stored state of one share partition, as the share coordinator holds it in memory."""

    snapshot_epoch: int
    state_epoch: int
    """The group epoch at which the share partition was initialized."""
    leader_epoch: int
    start_offset: int
    delivery_complete_count: int
    """The number of offsets after the start offset whose delivery is complete, or -1 if unknown."""
    ranges: list[StateRange]
    updates: int = 0
    """The number of update records since the last snapshot."""
    snapshot_start_offset: int = NO_START_OFFSET
    """The start offset in the last snapshot."""
    log_epoch: int = -1
    """The leader epoch of the log's last batch at the last write, or -1 if unknown. Kafka lacks this tagged field.

    No record of a later epoch has been delivered, whatever its offset.
    """
    placed_offset: int = NO_START_OFFSET
    """The start offset with which a mirror has initialized the state, if one has. Kafka lacks this tagged field."""

    @property
    def is_placed(self) -> bool:
        """Whether the start offset is a copy of another cluster's, and not the progress of consumers here."""
        return self.start_offset == self.placed_offset != NO_START_OFFSET


def snapshot_record(key: SharePartitionKey, state: StoredShareState | None, wall_ms: int) -> ShardRecord:
    """Return the record that stores a whole state, or removes it."""
    if state is None:
        return _SNAPSHOT + _encoded_key(key), None
    snapshot = ShareSnapshotValue(
        snapshot_epoch=state.snapshot_epoch,
        state_epoch=state.state_epoch,
        leader_epoch=state.leader_epoch,
        start_offset=state.start_offset,
        delivery_complete_count=state.delivery_complete_count,
        log_epoch=state.log_epoch,
        placed_offset=state.placed_offset,
        create_timestamp=wall_ms,
        write_timestamp=wall_ms,
        state_batches=[
            share_snapshot_value.StateBatch(**state_range._asdict()) for state_range in state.ranges
        ],
    )
    return _SNAPSHOT + _encoded_key(key), _VERSION + encode(snapshot, 0)


def update_record(key: SharePartitionKey, state: StoredShareState, changed: list[StateRange]) -> ShardRecord:
    """Return the record that leads to `state` from a state that lacks only the changed ranges."""
    update = ShareUpdateValue(
        snapshot_epoch=state.snapshot_epoch,
        leader_epoch=state.leader_epoch,
        start_offset=state.start_offset,
        delivery_complete_count=state.delivery_complete_count,
        log_epoch=state.log_epoch,
        state_batches=[share_update_value.StateBatch(**state_range._asdict()) for state_range in changed],
    )
    return _UPDATE + _encoded_key(key), _VERSION + encode(update, 0)


def share_key_of(record: ShardRecord) -> SharePartitionKey | None:
    """Decode a record's key; None if it is malformed or of an unknown type."""
    if record[0][:2] not in (_SNAPSHOT, _UPDATE):
        return None
    try:
        key = decode(ShareSnapshotKey, 0, record[0][2:])
    except RemoteProtocolError:
        return None
    return SharePartitionKey(key.group_id, key.topic_id, key.partition)


def state_after(record: ShardRecord, state: StoredShareState | None) -> StoredShareState | None:
    """Return the state after a record is applied to it.

    A malformed record is ignored, and so is an update whose snapshot has been pruned from the log.
    """
    key, data = record
    try:
        if key[:2] == _SNAPSHOT:
            return None if data is None else _restored(decode(ShareSnapshotValue, 0, data[2:]))
        if state is None or data is None:
            return state
        update = decode(ShareUpdateValue, 0, data[2:])
    except RemoteProtocolError:
        return state
    start = state.start_offset if update.start_offset == NO_START_OFFSET else update.start_offset
    return state._replace(
        leader_epoch=max(state.leader_epoch, update.leader_epoch),
        start_offset=start,
        delivery_complete_count=update.delivery_complete_count,
        ranges=combine_into(state.ranges, state_ranges(update.state_batches), start),
        updates=state.updates + 1,
        log_epoch=update.log_epoch,
    )


def _restored(snapshot: ShareSnapshotValue) -> StoredShareState:
    return StoredShareState(
        snapshot.snapshot_epoch,
        snapshot.state_epoch,
        snapshot.leader_epoch,
        snapshot.start_offset,
        snapshot.delivery_complete_count,
        combine(state_ranges(snapshot.state_batches), snapshot.start_offset),
        snapshot_start_offset=snapshot.start_offset,
        log_epoch=snapshot.log_epoch,
        placed_offset=snapshot.placed_offset,
    )


def _encoded_key(key: SharePartitionKey) -> bytes:
    """Encode a key of either type; their fields are the same."""
    return encode(ShareSnapshotKey(group_id=key.group_id, topic_id=key.topic_id, partition=key.partition), 0)
