"""The state of one transactional id, and its record in __transaction_state in the bytes that Kafka 4.4 writes.

    key    int16 type 0, then TransactionLogKey
    value  int16 version, then TransactionLogValue; a tombstone removes the id

Every record holds the whole state. A transaction writes two records, so they are encoded by hand, at a fifth of the
cost of the generated codec. A test checks that both give the same bytes. Version 0 of the value has fixed-width
lengths; version 1 has compact lengths and tagged fields.

Sources: Kafka's `TransactionMetadata` and `TransactionLog`.
"""

from enum import IntEnum
from struct import Struct
from typing import Final

from rafka.core.coordinator.shard import ShardRecord
from rafka.core.errors import RemoteProtocolError
from rafka.core.grouping import grouped
from rafka.core.message import decode
from rafka.core.message.wire import put_uvarint
from rafka.core.shape import value
from rafka.core.stored.transaction_log_key import TransactionLogKey
from rafka.core.stored.transaction_log_value import TransactionLogValue

LAST_EPOCH: Final = 32766
"""The last epoch that a producer gets. The one above is kept for the markers that fence it."""
BUMPING_VERSION: Final = 2
"""From this transaction.version on, the end of every transaction bumps the epoch (KIP-890)."""
_KEY_TYPE: Final = b"\0\0"
_head = Struct(">hqhib")
_times = Struct(">qq")
_int16 = Struct(">h")
_int32 = Struct(">i")
_tagged_int16 = Struct(">BBh")
_tagged_int64 = Struct(">BBq")
"""A tagged field: its tag, its size and its value."""

TxnPartition = tuple[str, int]
"""A topic's name and a partition's index."""


class TransactionStatus(IntEnum):
    """Kafka's states by their stored numbers. The last two are never stored, but are valid in filters."""

    EMPTY = 0
    ONGOING = 1
    PREPARE_COMMIT = 2
    PREPARE_ABORT = 3
    COMPLETE_COMMIT = 4
    COMPLETE_ABORT = 5
    DEAD = 6
    PREPARE_EPOCH_FENCE = 7


PREPARED: Final = (TransactionStatus.PREPARE_COMMIT, TransactionStatus.PREPARE_ABORT)
"""The outcome is decided, and markers are being written."""
COMPLETED: Final = (TransactionStatus.COMPLETE_COMMIT, TransactionStatus.COMPLETE_ABORT)


@value
class TransactionMetadata:
    """The producer and the latest transaction of a transactional id. In every field, -1 stands for none."""

    producer_id: int
    epoch: int
    timeout_ms: int
    updated_ms: int
    status: TransactionStatus = TransactionStatus.EMPTY
    partitions: tuple[TxnPartition, ...] = ()
    started_ms: int = -1
    version: int = 0
    """The protocol version of the transaction, 0 or 2 (KIP-890)."""
    previous_id: int = -1
    """With `previous_epoch`, this identifies the retry of a request that changed the producer id or the epoch."""
    previous_epoch: int = -1
    next_id: int = -1
    """The producer id that takes over when the transaction completes, because this one has run out of epochs."""


def transaction_record(transactional_id: str, state: TransactionMetadata | None, level: int) -> ShardRecord:
    """Return the record of a state, or the tombstone for None. `level` is the cluster's transaction.version."""
    name = transactional_id.encode()
    key = _KEY_TYPE + _int16.pack(len(name)) + name
    if state is None:
        return key, None
    version = 1 if level or state.version else 0
    out = bytearray(_head.pack(version, state.producer_id, state.epoch, state.timeout_ms, state.status))
    if state.status is TransactionStatus.EMPTY:
        _put_count(out, -1, version)
    else:
        _put_partitions(out, state.partitions, version)
    out += _times.pack(state.updated_ms, state.started_ms)
    if version:
        _put_tags(out, state)
    return key, bytes(out)


def _put_partitions(out: bytearray, partitions: tuple[TxnPartition, ...], version: int) -> None:
    topics = grouped(partitions)
    _put_count(out, len(topics), version)
    for topic, indexes in topics.items():
        name = topic.encode()
        if version:
            put_uvarint(out, len(name) + 1)
        else:
            out += _int16.pack(len(name))
        out += name
        _put_count(out, len(indexes), version)
        for index in indexes:
            out += _int32.pack(index)
        if version:
            out += b"\0"  # no tagged fields


def _put_count(out: bytearray, count: int, version: int) -> None:
    if version:
        put_uvarint(out, count + 1)
    else:
        out += _int32.pack(count)


def _put_tags(out: bytearray, state: TransactionMetadata) -> None:
    tags = []
    if state.previous_id != -1:
        tags.append(_tagged_int64.pack(0, 8, state.previous_id))
    if state.next_id != -1:
        tags.append(_tagged_int64.pack(1, 8, state.next_id))
    if state.version:
        tags.append(_tagged_int16.pack(2, 2, state.version))
    put_uvarint(out, len(tags))
    out += b"".join(tags)


def read_transaction_record(record: ShardRecord) -> tuple[str, TransactionMetadata | None] | None:
    """Return the transactional id and the state of a record; None if it is malformed or of a later version."""
    key, content = record
    if key[:2] != _KEY_TYPE:
        return None
    try:
        transactional_id = decode(TransactionLogKey, 0, key[2:]).transactional_id
        if content is None:
            return transactional_id, None
        stored = decode(TransactionLogValue, int.from_bytes(content[:2]), content[2:])
    except RemoteProtocolError:
        return None
    if not TransactionStatus.EMPTY <= stored.transaction_status <= TransactionStatus.COMPLETE_ABORT:
        return None
    return transactional_id, _state_of(stored)


def _state_of(stored: TransactionLogValue) -> TransactionMetadata:
    status, epoch = TransactionStatus(stored.transaction_status), stored.producer_epoch
    previous_epoch = -1  # it is not stored, but follows from a bump
    if stored.client_transaction_version >= BUMPING_VERSION and status in PREPARED + COMPLETED:
        previous_epoch = epoch - 1 if epoch else LAST_EPOCH
    topics = stored.transaction_partitions or []
    return TransactionMetadata(
        producer_id=stored.producer_id,
        epoch=epoch,
        timeout_ms=stored.transaction_timeout_ms,
        updated_ms=stored.transaction_last_update_timestamp_ms,
        status=status,
        partitions=tuple((topic.topic, index) for topic in topics for index in topic.partition_ids),
        started_ms=stored.transaction_start_timestamp_ms,
        version=stored.client_transaction_version,
        previous_id=stored.previous_producer_id,
        previous_epoch=previous_epoch,
        next_id=stored.next_producer_id,
    )
