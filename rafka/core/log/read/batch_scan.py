"""Lists a log's batches from their headers, for readers that choose single batches and still send them zero-copy."""

from collections.abc import Sequence
from typing import NamedTuple

from rafka.core.errors import CorruptRecord, ErrorCode
from rafka.core.log.formats.txn_index import AbortedRange
from rafka.core.log.read import search, segment_reader
from rafka.core.log.state import LogState
from rafka.core.record.batch import Header, check
from rafka.core.script import Script
from rafka.core.types import File


class ScannedBatch(NamedTuple):
    """The offsets and the location of one batch with data records."""

    first_offset: int
    last_offset: int
    file: File
    position: int
    size_bytes: int
    transaction_owner: int = -1
    """The batch's producer id if it is transactional; otherwise -1."""


class BatchScan(NamedTuple):
    """The result of a scan: all batches with data records from the requested offset to before `end_offset`."""

    batches: list[ScannedBatch]
    end_offset: int
    generation: int
    """The log's generation during the scan, which changes when segments are truncated or replaced.

    The positions are valid only as long as the log has that generation.
    """
    aborted: Sequence[AbortedRange] = ()
    """The aborted transactions among batches from the object store, which the local log does not know."""


def scan_batches(log: LogState, offset: int, end: int) -> Script[BatchScan | ErrorCode]:
    """List the batches with offsets in [offset, end), up to the end of one segment. The errors are `lookup`'s."""
    return (yield from search.with_retries(log, lambda: _scan(log, offset, end)))


def read_batch_at(log: LogState, offset: int) -> Script[memoryview | ErrorCode | None]:
    """Read, check and decrypt the batch that holds an offset; None if it was deleted or compacted away."""
    return (yield from search.with_retries(log, lambda: _read(log, offset)))


def _scan(log: LogState, offset: int, end: int) -> Script[BatchScan]:
    offset, end = max(offset, log.log_start_offset), min(end, log.written_offset)
    if offset >= end:
        return BatchScan([], offset, log.generation)
    segment = log.segment_of(offset)
    position = yield from search.position_near(log, segment, offset)
    batches: list[ScannedBatch] = []
    reached = offset

    def is_last(header: Header) -> bool:
        nonlocal position, reached
        first, last = header.base_offset, header.last_offset
        reached = first if first >= end else max(reached, last + 1)
        if last >= offset and first < end and header.count and not header.is_control:
            owner = header.producer_id if header.is_transactional else -1
            batches.append(ScannedBatch(first, last, segment.file, position, header.size_bytes, owner))
        position += header.size_bytes
        return reached >= end

    yield from search.find_header(log, segment, position, is_last)
    if reached == offset:
        raise CorruptRecord(position, f"no batch with offset {offset}")
    return BatchScan(batches, reached, log.generation)


def _read(log: LogState, offset: int) -> Script[memoryview | None]:
    scan = yield from _scan(log, offset, offset + 1)
    if not scan.batches:
        return None
    batch = scan.batches[0]
    data = yield from segment_reader.read(log, log.segment_of(offset), batch.position, batch.size_bytes)
    view = memoryview(data)
    return log.keyring.decrypt((view, check(view)))[0]
