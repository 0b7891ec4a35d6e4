"""`<offset>.snapshot`: the producer state of a log when it ended at that offset.

The format is Kafka's, followed by a section that Kafka ignores: each producer's batches before its last. Without them
a producer that retries several batches after a restart would be refused.

    version   int16   1
    crc       uint32  CRC-32C of everything that follows
    count     int32, then for each producer:
        producer_id              int64
        producer_epoch           int16
        last_sequence            int32   -1: no batch of this epoch is known, and last_offset is -1
        last_offset              int64   the last of the last batch
        offset_delta             int32   the records in it, less one
        timestamp                int64   ms
        coordinator_epoch        int32   of the transaction coordinator; -1: unknown
        current_txn_first_offset int64   -1: no transaction is open
    count     int32, then for each producer with former batches:
        producer_id              int64
        batches                  int32, then oldest first: first_sequence int32, last_sequence int32, offset int64
    only in a log with transactions (`log/transactions.py`):
        settled_offset           int64
        count                    int32, then marker offset, producer id and first offset, each int64
        count                    int32, then a `.txnindex` file's base offset, size and CRC-32C, each int64

Source: Kafka's `ProducerStateManager`.
"""

from collections.abc import Mapping
from struct import Struct, error
from typing import Any

from rafka.core.log.producer_table import BatchMetadata, ProducerStateEntry
from rafka.core.log.producers import SEQUENCES
from rafka.core.record.crc32c import crc32c
from rafka.core.record.stream import CpuSteps, finish
from rafka.core.shape import value

SNAPSHOT = ".snapshot"
VERSION = 1
ENTRY_NS = 1_500
"""The estimated CPU time of encoding one producer."""

_head = Struct(">hI")
_count = Struct(">i")
_entry = Struct(">qhiqiqiq")
_former = Struct(">qi")
_batch = Struct(">iiq")
_row = Struct(">qqq")


@value
class TransactionSnapshot:
    """The state of a log's transactions, as a snapshot stores it. It corresponds to `LogTransactions`."""

    open: dict[int, int]
    """The first offset of each open transaction, by producer id."""
    coordinator_epochs: dict[int, int]
    """The epoch of the transaction coordinator, by producer id."""
    settled_offset: int
    """The offset from which `ended` has every marker. Earlier transactions are called settled."""
    ended: list[tuple[int, int, int]]
    """The marker's offset, the producer id and the first offset of each ended transaction that is not yet settled."""
    indexes: list[tuple[int, int, int]]
    """The base offset, the size and the CRC-32C of each `.txnindex` file. The entries themselves are not stored."""


def snapshot_of(
    states: Mapping[int, ProducerStateEntry], transactions: TransactionSnapshot | None = None
) -> bytes:
    """Encode a snapshot in one step."""
    return finish(snapshot_steps(states, transactions))


def snapshot_steps(
    states: Mapping[int, ProducerStateEntry], transactions: TransactionSnapshot | None
) -> CpuSteps[bytes]:
    """Encode a snapshot in steps that yield their CPU time. The arguments must not change between the steps."""
    epochs, starts = (
        ({}, {}) if transactions is None else (transactions.coordinator_epochs, transactions.open)
    )
    parts = [_count.pack(len(states))]
    former: list[bytes] = []
    former_count = 0
    for producer, (epoch, batches, wall_ms) in states.items():
        last_sequence, last_offset, delta = -1, -1, 0
        if batches:
            first, last_sequence, offset = batches[-1]
            delta = (last_sequence - first) % SEQUENCES
            last_offset = offset + delta
        transaction = epochs.get(producer, -1), starts.get(producer, -1)
        parts.append(_entry.pack(producer, epoch, last_sequence, last_offset, delta, wall_ms, *transaction))
        if len(batches) > 1:
            former_count += 1
            former.append(_former.pack(producer, len(batches) - 1))
            former += [_batch.pack(*batch) for batch in batches[:-1]]
        yield ENTRY_NS
    if transactions is not None:
        former.append(transactions.settled_offset.to_bytes(8))
        for rows in (transactions.ended, transactions.indexes):
            former += [_count.pack(len(rows)), *(_row.pack(*row) for row in rows)]
    content = b"".join([*parts, _count.pack(former_count), *former])
    return _head.pack(VERSION, crc32c(content)) + content


def crc_of(data: bytes) -> int:
    """Return the CRC that is stored in a snapshot's header."""
    return int(_head.unpack_from(data)[1])


def states_in(data: bytes) -> dict[int, ProducerStateEntry] | None:
    """Parse a snapshot; None if it is corrupt."""
    try:
        version, crc = _head.unpack_from(data)
        content = memoryview(data)[_head.size :]
        if version != VERSION or crc32c(content) != crc:
            return None
        states, position = _producers(content)
        if position < len(content):
            _add_former(states, content, position)
    except (error, KeyError):
        return None
    return states


def transactions_in(data: bytes) -> TransactionSnapshot | None:
    """Parse the transactions in a snapshot whose CRC has been checked; None if the log had none."""
    content = memoryview(data)[_head.size :]
    entries, position = _rows(_entry, content, 0)
    (count,) = _count.unpack_from(content, position)
    position += _count.size
    # Skip the section with the producers' earlier batches.
    for _ in range(count):
        position += _former.size + _former.unpack_from(content, position)[1] * _batch.size
    if position == len(content):
        return None
    ended, indexes_position = _rows(_row, content, position + 8)
    # In an entry, [0] is the producer id, [6] the coordinator epoch, and [7] the first offset of the open
    # transaction.
    return TransactionSnapshot(
        open={
            producer: first
            for first, producer in sorted((entry[7], entry[0]) for entry in entries)
            if first >= 0
        },
        coordinator_epochs={entry[0]: entry[6] for entry in entries if entry[6] >= 0},
        settled_offset=int.from_bytes(content[position : position + 8]),
        ended=ended,
        indexes=_rows(_row, content, indexes_position)[0],
    )


def _rows(layout: Struct, content: memoryview, position: int) -> tuple[list[Any], int]:
    """Read a count and that many rows; return the rows and their end."""
    start = position + _count.size
    end = start + _count.unpack_from(content, position)[0] * layout.size
    return list(layout.iter_unpack(content[start:end])), end


def _producers(content: memoryview) -> tuple[dict[int, ProducerStateEntry], int]:
    """Parse Kafka's part of a snapshot. Return each producer with its last batch, and the end of that part."""
    states: dict[int, ProducerStateEntry] = {}
    position = _count.size
    for _ in range(_count.unpack_from(content)[0]):
        producer, epoch, last, last_offset, delta, wall_ms, _, _ = _entry.unpack_from(content, position)
        if last_offset - delta >= 1 << 63:
            raise error("the base offset of a batch has more than 64 bits")
        last_batch: BatchMetadata = ((last - delta) % SEQUENCES, last, last_offset - delta)
        states[producer] = (epoch, (last_batch,) if last_offset >= 0 else (), wall_ms)
        position += _entry.size
    return states, position


def _add_former(states: dict[int, ProducerStateEntry], content: memoryview, position: int) -> None:
    """Parse the section with each producer's earlier batches, and add them to `states`."""
    (count,) = _count.unpack_from(content, position)
    position += _count.size
    for _ in range(count):
        producer, batch_count = _former.unpack_from(content, position)
        position += _former.size
        end = position + batch_count * _batch.size
        former: tuple[BatchMetadata, ...] = tuple(
            _batch.unpack_from(content, batch_position)
            for batch_position in range(position, end, _batch.size)
        )
        epoch, last, wall_ms = states[producer]
        states[producer] = (epoch, former + last, wall_ms)
        position = end
