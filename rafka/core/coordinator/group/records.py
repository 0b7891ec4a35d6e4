"""The records of __consumer_offsets, in the bytes that Kafka 4.4 writes.

key    int16 type, then the key message at version 0: type 1 is an offset, type 2 is a group
value  int16 version, then the value message at it; no value at all is a tombstone

Offsets are written at version 4, or at 1 when the client asked for a retention of its own (OffsetCommit 2-4),
the only version with an expire timestamp; groups at version 3. Every older version is read. `modern/store.py` has
the other types. Sources: Kafka's GroupCoordinatorRecordHelpers and GroupCoordinatorRecordSerde.
"""

from collections.abc import Iterable
from struct import Struct
from typing import Final

from rafka.core.api.offset_commit_request import OffsetCommitRequestPartition
from rafka.core.coordinator.shard import ShardRecord
from rafka.core.errors import RemoteProtocolError
from rafka.core.message import Message, decode, encode
from rafka.core.message.wire import put_uvarint
from rafka.core.stored.group_metadata_key import GroupMetadataKey
from rafka.core.stored.group_metadata_value import GroupMetadataValue
from rafka.core.stored.offset_commit_key import OffsetCommitKey
from rafka.core.stored.offset_commit_value import OffsetCommitValue
from rafka.core.types import Uuid

OFFSET_KEY: Final = 1
GROUP_KEY: Final = 2
GROUP_VALUE_VERSION: Final = 3
OFFSET_VALUE_VERSION: Final = 4
OFFSET_VALUE_VERSION_WITH_EXPIRY: Final = 1

_INDEX: Final = Struct(">i")
_BEFORE_METADATA: Final = Struct(">hqi")
"""The start of an offset's value: version, offset and leader epoch."""
_AFTER_METADATA: Final = Struct(">q3s16s")
"""The end of an offset's value: commit timestamp, `_TOPIC_ID_TAG` and topic id."""
_TOPIC_ID_TAG: Final = bytes((1, 0, 16))
"""The number of tagged fields, and the tag and size of the only one."""


def offset_row(group_id: str, topic: str, partition: int, committed: OffsetCommitValue | None) -> ShardRecord:
    """Return the record that commits an offset, or removes it when `committed` is None."""
    key = OffsetCommitKey(group=group_id, topic=topic, partition=partition)
    if committed is None:
        return framed(OFFSET_KEY, key, 0), None
    expires = committed.expire_timestamp != -1
    version = OFFSET_VALUE_VERSION_WITH_EXPIRY if expires else OFFSET_VALUE_VERSION
    return framed(OFFSET_KEY, key, 0), framed(version, committed, version)


def is_by_mirror(partition: OffsetCommitRequestPartition) -> bool:
    """Whether a commit copies another cluster's offset. Only a mirror says which offset it expects to replace."""
    return partition.expected_offset >= -1


def commit_rows(
    group_id: str, topic: str, topic_id: Uuid, offsets: Iterable[OffsetCommitRequestPartition], wall_ms: int
) -> list[ShardRecord]:
    """Return the same records as `offset_row` for the offsets of one topic, but faster. The offsets have no expiry."""
    # The keys differ only in their last field, the partition index.
    prefix = offset_row(group_id, topic, 0, None)[0][: -_INDEX.size]
    suffix = _AFTER_METADATA.pack(wall_ms, _TOPIC_ID_TAG, topic_id)
    rows: list[ShardRecord] = []
    for partition in offsets:
        if is_by_mirror(partition):
            placed = OffsetCommitValue(
                offset=partition.committed_offset,
                leader_epoch=partition.committed_leader_epoch,
                metadata=partition.committed_metadata or "",
                commit_timestamp=wall_ms,
                topic_id=topic_id,
                is_placed=True,
            )
            rows.append(offset_row(group_id, topic, partition.partition_index, placed))
            continue
        metadata = (partition.committed_metadata or "").encode()
        value = bytearray(
            _BEFORE_METADATA.pack(
                OFFSET_VALUE_VERSION, partition.committed_offset, partition.committed_leader_epoch
            )
        )
        put_uvarint(value, len(metadata) + 1)
        rows.append((prefix + _INDEX.pack(partition.partition_index), bytes(value + metadata + suffix)))
    return rows


def group_row(group_id: str, group: GroupMetadataValue | None) -> ShardRecord:
    """Return the record that stores a generation of a group, or removes the group when None."""
    key = framed(GROUP_KEY, GroupMetadataKey(group=group_id), 0)
    return key, None if group is None else framed(GROUP_VALUE_VERSION, group, GROUP_VALUE_VERSION)


def key_of(key: bytes) -> OffsetCommitKey | GroupMetadataKey | None:
    """Decode a key; None if it is of a type that classic groups do not have, or malformed."""
    record_type = int.from_bytes(key[:2], "big")
    try:
        # Type 0 is an older number for the same key.
        if record_type in (0, OFFSET_KEY):
            return decode(OffsetCommitKey, 0, key[2:])
        if record_type == GROUP_KEY:
            return decode(GroupMetadataKey, 0, key[2:])
    except RemoteProtocolError:
        return None
    return None


def offset_value(value: bytes) -> OffsetCommitValue | None:
    """Decode the value of an offset, of any version; None if it is malformed."""
    try:
        return decode(OffsetCommitValue, int.from_bytes(value[:2], "big"), value[2:])
    except RemoteProtocolError:
        return None


def group_value(value: bytes) -> GroupMetadataValue | None:
    """Decode the value of a group, of any version; None if it is malformed."""
    try:
        return decode(GroupMetadataValue, int.from_bytes(value[:2], "big"), value[2:])
    except RemoteProtocolError:
        return None


def framed(number: int, message: Message, version: int) -> bytes:
    """Encode a message with an int16 prefix: the record type for a key, or the version for a value."""
    return number.to_bytes(2, "big") + encode(message, version)
