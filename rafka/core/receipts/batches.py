"""Reads a log's batches for its hash tree: their leaves, and the hashes of their records.

A *receipt* proves that a record is in a partition. It rests on a Merkle tree with one leaf per batch, and on a
second tree of the records within that batch.

A leaf is the hash of a batch as it was appended, without the encryption on disk, which a new key changes.
Compaction leaves a trace in every batch that it changes. So a replica can tell from its own bytes whether a batch
`is_intact`, and all replicas that have it intact compute the same leaf.
"""

from collections.abc import Iterator
from operator import lt
from typing import Final

from rafka.core.errors import CorruptRecord, ErrorCode, RafkaError
from rafka.core.log.log import ON_LOOP_BYTES, Log
from rafka.core.receipts.merkle import parents
from rafka.core.record.batch import Batch, Header
from rafka.core.record.compression import NONE, Codecs
from rafka.core.record.hashing import row_hashes
from rafka.core.record.reader import RecordRow, rows_in, rows_of
from rafka.core.record.stream import ITEM_NS, RUN_ITEMS, CpuSteps, RecordStream
from rafka.core.script import Script, T
from rafka.core.shape import field, mutable

RECORDS_MAX: Final = 1 << 18
"""The records of a larger batch have no receipts: the batch's tree is built in memory."""
_ONE_RUN_BYTES: Final = 20 << 10
_KEPT_ROWS_BYTES: Final = 1 << 20


class ProofRefusal(RafkaError):
    """A proof cannot be given, or a tree cannot grow. The message is for the client or the operator."""

    def __init__(self, code: ErrorCode, message: str) -> None:
        super().__init__(message)
        self.code = code


@mutable
class RecordHashes:
    """The hashes of the records that a batch has now, by offset."""

    hashes: dict[int, bytes] = field(factory=dict)
    rows: dict[int, RecordRow] = field(factory=dict)
    """The records themselves; of a large batch, only some."""


def read_batches(log: Log, offset: int, size_bytes: int = ON_LOOP_BYTES) -> Script[list[Batch]]:
    """Return decrypted batches, from the first that ends after `offset`. Raises ProofRefusal."""
    return unless_failed((yield from log.read_batches(offset, size_bytes)))


def first_intact_offset(log: Log, at_least: int = 0) -> Script[int]:
    """Return the smallest offset from which the log has every batch intact. Raises ProofRefusal."""
    start = expected = max(at_least, log.log_start_offset)

    def take(header: Header) -> None:
        nonlocal start, expected
        if not header.is_intact:
            start = header.last_offset + 1
        elif header.base_offset > expected:
            start = header.base_offset
        expected = header.last_offset + 1

    unless_failed((yield from log.each_header(expected, take)))
    return start


def hash_records(batch: Batch, codecs: Codecs, wanted: int = -1) -> CpuSteps[RecordHashes]:
    """Hash the records of a batch, and keep the one at offset `wanted` in any case. Raises ProofRefusal."""
    header, record_hashes, size_bytes = batch[1], RecordHashes(), 0
    if header.last_offset_delta >= RECORDS_MAX:
        why = f"The records of a batch of more than {RECORDS_MAX} have no receipts: send smaller batches."
        raise ProofRefusal(ErrorCode.INVALID_RECORD, why)
    offsets: list[int] = []
    try:
        for rows, run_bytes, cost in _runs(batch, codecs):
            size_bytes += run_bytes
            run_offsets = [row[4] for row in rows]
            offsets += run_offsets
            record_hashes.hashes.update(zip(run_offsets, row_hashes(rows), strict=True))
            if size_bytes <= _KEPT_ROWS_BYTES:
                record_hashes.rows.update(zip(run_offsets, rows, strict=True))
            elif wanted in run_offsets:
                record_hashes.rows[wanted] = rows[run_offsets.index(wanted)]
            # The estimated CPU time of finding, decoding and hashing the run. The caller may pause here.
            yield 3 * cost + run_bytes
    except CorruptRecord as error:
        raise _unreadable(error.reason) from None
    # The offsets must increase strictly, and lie within the range that the header states.
    if not all(map(lt, [header.base_offset - 1, *offsets], [*offsets, header.last_offset + 1])):
        raise _unreadable("their offsets are out of order")
    return record_hashes


def _runs(batch: Batch, codecs: Codecs) -> Iterator[tuple[list[RecordRow], int, int]]:
    """Yield a batch's records in runs, each with its size and the cost of finding it. Raises CorruptRecord."""
    data, header = batch
    if header.codec == NONE and len(data) <= _ONE_RUN_BYTES:  # decoding at once takes half the work
        yield rows_of(data), len(data), header.count * ITEM_NS
        return
    for piece, records, cost in RecordStream(data, header, codecs):
        # From the start of the first record to the end of the last.
        run = piece[records[0][0] : records[-1][2]] if records else b""
        yield rows_in(run, header, len(records)), len(run), cost


def _unreadable(reason: str) -> ProofRefusal:
    return ProofRefusal(
        ErrorCode.INVALID_RECORD, f"The producer sent a batch with unreadable records: {reason}."
    )


def tree_levels(hashes: list[bytes]) -> CpuSteps[list[list[bytes]]]:
    """Return every level of the tree of a batch's record hashes, from these up to the root."""
    levels = [hashes]
    while len(below := levels[-1]) > 1:
        levels.append([])
        for start in range(0, len(below), RUN_ITEMS):
            hashes_of_step = below[start : start + RUN_ITEMS]
            levels[-1] += parents(hashes_of_step)
            yield len(hashes_of_step) * ITEM_NS // 2
    return levels


def unless_failed(result: T | ErrorCode) -> T:
    """Return the result of a read of the log. Raises ProofRefusal."""
    if isinstance(result, ErrorCode):
        raise _refusal(result)
    return result


def _refusal(code: ErrorCode) -> ProofRefusal:
    if code is ErrorCode.OFFSET_OUT_OF_RANGE:
        return ProofRefusal(code, "The record has just been deleted.")
    return ProofRefusal(
        ErrorCode.KAFKA_STORAGE_ERROR, f"The broker cannot read or decrypt its log: {code.name}."
    )
