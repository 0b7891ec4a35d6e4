"""Reads a log's batches for its tree: their leaves, and the hashes of their records.

A leaf is the hash of a batch as it was appended, without the encryption on disk, which a new key changes. Compaction
leaves a trace in every batch that it changes. So a replica can tell from its own bytes whether a batch `is_intact`, and
all replicas that have it intact compute the same leaf.
"""

from collections.abc import Iterator
from functools import partial
from operator import lt
from typing import Final

from rafka.core.effects import HashBatches, Read
from rafka.core.errors import CorruptRecord, ErrorCode, RafkaError
from rafka.core.events import Loaded
from rafka.core.log.directory import IDENTITY, ensure
from rafka.core.log.log import Log
from rafka.core.log.read import index_loader, offsets, search, segment_reader
from rafka.core.log.read.cpu_budget import CpuBudget
from rafka.core.log.read.segment_reader import Moved
from rafka.core.receipts.merkle import HASH_BYTES, parents
from rafka.core.record.batch import ENCRYPTED, HEADER_BYTES, Batch, Header, check, size_at
from rafka.core.record.compression import NONE, Codecs
from rafka.core.record.hashing import leaf_hash, row_hashes
from rafka.core.record.reader import RecordRow, rows_in, rows_of
from rafka.core.record.stream import ITEM_NS, RUN_ITEMS, CpuSteps, RecordStream
from rafka.core.script import Script, T
from rafka.core.shape import field, mutable
from rafka.core.types import File, FileSlice

ON_LOOP_BYTES: Final = 256 << 10
"""The most that one step reads into the core, unless one batch is larger."""
OFF_LOOP_BYTES: Final = 4 << 20
RECORDS_MAX: Final = 1 << 18
"""The records of a larger batch have no receipts: the batch's tree is built in memory."""
_ONE_RUN_BYTES: Final = 20 << 10
_KEPT_ROWS_BYTES: Final = 1 << 20

HashedBatch = tuple[Header, bytes, memoryview | None]
"""A batch's header and leaf, and the batch if it was read into the core."""


class ProofRefusal(RafkaError):
    """A document cannot be given, or a tree cannot go on. The message is for the client or the operator."""

    def __init__(self, code: ErrorCode, message: str) -> None:
        super().__init__(message)
        self.code = code


@mutable
class RecordHashes:
    """The hashes of the records that a batch has now, by offset. rows: the records, or some of a large batch."""

    hashes: dict[int, bytes] = field(factory=dict)
    rows: dict[int, RecordRow] = field(factory=dict)


def read_batches(log: Log, offset: int, size_bytes: int = ON_LOOP_BYTES) -> Script[list[Batch]]:
    """Return decrypted batches, from the first that ends after `offset`. Raises ProofRefusal."""

    def attempt() -> Script[list[Batch]]:
        return (yield from _read(log, (yield from _slice_at(log, offset, size_bytes))))

    return _unless_failed((yield from search.with_retries(log, attempt)))


def read_header(log: Log, offset: int) -> Script[Header]:
    """Return the header of the first batch that ends after `offset`, which needs no key. Raises ProofRefusal."""

    def attempt() -> Script[Header]:
        return check((yield from _bytes_of(log, (yield from _slice_at(log, offset, 1)))))

    return _unless_failed((yield from search.with_retries(log, attempt)))


def read_leaves(log: Log, offset: int, *, is_urgent: bool) -> Script[list[HashedBatch]]:
    """Hash batches, from the first that ends after `offset`. Raises ProofRefusal.

    The driver does it off the loop, except for encrypted batches, and for a few that a client waits for.
    """

    def attempt() -> Script[list[HashedBatch]]:
        piece = yield from _slice_at(log, offset, OFF_LOOP_BYTES)
        if not log.config.encryption_key_ids and not (is_urgent and piece.length <= ON_LOOP_BYTES):
            hashed = yield from _hash_off_loop(log, piece)
            if hashed and all(header.codec != ENCRYPTED for header, _, _ in hashed):
                return hashed
        batches = yield from _read(log, (yield from _slice_at(log, offset, ON_LOOP_BYTES)))
        return [(header, leaf_hash(batch), batch) for batch, header in batches]

    return _unless_failed((yield from search.with_retries(log, attempt)))


def first_intact_offset(log: Log, at_least: int = 0) -> Script[int]:
    """Return the smallest offset from which the log has every batch intact. Raises ProofRefusal."""
    start = expected = max(at_least, log.log_start_offset)

    def take(header: Header) -> bool:
        nonlocal start, expected
        if header.last_offset >= expected:
            if not header.is_intact:
                start = header.last_offset + 1
            elif header.base_offset > expected:
                start = header.base_offset
            expected = header.last_offset + 1
        return False

    def attempt() -> Script[int]:
        for segment in log.segments[max(log.segment_index(expected), 0) :]:
            if segment not in log.segments:
                raise Moved
            if (offset := max(expected, segment.base_offset)) < min(log.end_of(segment), log.written_offset):
                if not segment.knows(offset):
                    yield from index_loader.load(log, segment)
                yield from search.find_header(log, segment, segment.near(offset), take)
        return start

    return _unless_failed((yield from search.with_retries(log, attempt)))


def hash_records(batch: Batch, codecs: Codecs, wanted: int = -1) -> CpuSteps[RecordHashes]:
    """Hash the records of a batch, and keep the one at offset `wanted` in any case. Raises ProofRefusal."""
    header, found, size_bytes = batch[1], RecordHashes(), 0
    if header.last_offset_delta >= RECORDS_MAX:
        why = f"The records of a batch of more than {RECORDS_MAX} have no receipts: send smaller batches."
        raise ProofRefusal(ErrorCode.INVALID_RECORD, why)
    offsets: list[int] = []
    try:
        for rows, run_bytes, cost in _runs(batch, codecs):
            size_bytes += run_bytes
            some = [row[4] for row in rows]
            offsets += some
            found.hashes.update(zip(some, row_hashes(rows), strict=True))
            if size_bytes <= _KEPT_ROWS_BYTES:
                found.rows.update(zip(some, rows, strict=True))
            elif wanted in some:
                found.rows[wanted] = rows[some.index(wanted)]
            yield 3 * cost + run_bytes
    except CorruptRecord as error:
        raise _unreadable(error.reason) from None
    if not all(map(lt, [header.base_offset - 1, *offsets], [*offsets, header.last_offset + 1])):
        raise _unreadable("their offsets are out of order")
    return found


def _runs(batch: Batch, codecs: Codecs) -> Iterator[tuple[list[RecordRow], int, int]]:
    """Yield a batch's records in runs, each with its size and the cost of finding it. Raises CorruptRecord."""
    data, header = batch
    if header.codec == NONE and len(data) <= _ONE_RUN_BYTES:  # half the work of a stream
        yield rows_of(data), len(data), header.count * ITEM_NS
        return
    for piece, records, cost in RecordStream(data, header, codecs):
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
        for at in range(0, len(below), RUN_ITEMS):
            some = below[at : at + RUN_ITEMS]
            levels[-1] += parents(some)
            yield len(some) * ITEM_NS // 2
    return levels


def paced(log: Log, budget: CpuBudget, steps: CpuSteps[T]) -> Script[T]:
    """Run a computation, and let the loop serve others in between."""
    return budget.run(steps, partial(_pause, log))


def _pause(log: Log) -> Script[None]:
    yield Read(File(f"{log.directory}/{IDENTITY}"), 0, 1)


def _slice_at(log: Log, offset: int, size_bytes: int) -> Script[FileSlice]:
    location = log.find(offset) or (yield from offsets.lookup_once(log, offset))
    if isinstance(location, ErrorCode):
        raise _refusal(location)
    pieces = log.slices(location, size_bytes, log.written_offset, at_least_one=True)
    if not pieces or not log.is_current(location):
        raise Moved
    return pieces[0]


def _bytes_of(log: Log, piece: FileSlice) -> Script[memoryview]:
    segment = next((one for one in reversed(log.segments) if one.file == piece.file), None)
    if segment is None:
        raise Moved
    return memoryview((yield from segment_reader.read(log, segment, piece.position, piece.length)))


def _read(log: Log, piece: FileSlice) -> Script[list[Batch]]:
    data = yield from _bytes_of(log, piece)
    batches: list[Batch] = []
    while not batches or (len(data) >= HEADER_BYTES and size_at(data, 0)[1] <= len(data)):
        header = check(data)
        batches.append(log.keyring.decrypt((data[: header.size_bytes], header)))
        data = data[header.size_bytes :]
    return batches


def _hash_off_loop(log: Log, piece: FileSlice) -> Script[list[HashedBatch]]:
    if log.is_swapping:
        return []
    generation = log.generation
    loaded = yield HashBatches(piece.file, piece.position, piece.length)
    if log.generation != generation or log.is_swapping:
        raise Moved
    ensure(loaded)
    assert isinstance(loaded, Loaded)
    data, step = loaded.data, HEADER_BYTES + HASH_BYTES
    return [(Header(data, at), data[at + HEADER_BYTES : at + step], None) for at in range(0, len(data), step)]


def _unless_failed(result: T | ErrorCode) -> T:
    if isinstance(result, ErrorCode):
        raise _refusal(result)
    return result


def _refusal(code: ErrorCode) -> ProofRefusal:
    if code is ErrorCode.OFFSET_OUT_OF_RANGE:
        return ProofRefusal(code, "The record has just been deleted.")
    return ProofRefusal(
        ErrorCode.KAFKA_STORAGE_ERROR, f"The broker cannot read or decrypt its log: {code.name}."
    )
