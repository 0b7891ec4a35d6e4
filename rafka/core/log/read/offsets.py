"""Reads by offset: finds the location of a batch, and the slices (byte ranges of segment files) that a fetch gets.

The newest batches are found in memory, in the log's `tail`. So are those that this process appended and that are
large enough to have an index entry each. Others are found through the segment's sparse index and then header by
header, and so are all batches that must be checked before they are served (`trust.py`).

A slice is valid only while the log starts at or before its offset, and keeps its generation. The generation changes
when segments are truncated or replaced.
"""

from rafka.core.errors import ErrorCode
from rafka.core.log.formats.txn_index import AbortedRange
from rafka.core.log.read import search
from rafka.core.log.read.trust import review_trust
from rafka.core.log.segment import LINK_BYTES_APART, BatchLocation
from rafka.core.log.state import LogState
from rafka.core.script import Script
from rafka.core.types import FileSlice, Now, Piece
from rafka.speedups import hot


@hot
def find(log: LogState, offset: int) -> BatchLocation | None:
    """Locate the batch that holds `offset` without a read; None: use `lookup`, which also checks old batches."""
    if not log.log_start_offset <= offset < log.written_offset:
        return None
    tail = log.tail
    index = tail.find(offset)
    if index < 0:
        return log.segment_of(offset).locate(offset, log.generation)
    base = tail.offsets[index]
    position = tail.positions[index]
    segment = log.segment_of(base)
    limit = segment.trusted_end(position)
    if not limit:
        return None
    end = segment.size_bytes
    # The batch ends where the next one begins, unless that is in the next segment and has a lower position.
    if index + 1 < len(tail.offsets) and tail.positions[index + 1] > position:
        end = tail.positions[index + 1]
    return BatchLocation(segment.file, position, end - position, base, log.generation, limit)


def estimate_lookup(log: LogState, offset: int, *, must_check: bool) -> tuple[int, int]:
    """Estimate how many bytes a lookup of `offset` will check, and how many a reader can get after it."""
    segment = log.segment_of(offset)
    tail_index = log.tail.find(offset)
    position = log.tail.positions[tail_index] if tail_index >= 0 else segment.near(offset)
    trusted_end = segment.trusted_end(position)
    if trusted_end and not must_check:
        return 0, min(trusted_end, segment.size_bytes) - position
    return min(segment.size_bytes, LINK_BYTES_APART), min(segment.size_bytes - position, LINK_BYTES_APART)


def lookup(log: LogState, offset: int) -> Script[BatchLocation | ErrorCode]:
    """Locate the batch that holds `offset` on disk.

    The errors are OFFSET_OUT_OF_RANGE, KAFKA_STORAGE_ERROR (a read failed) and CORRUPT_MESSAGE.
    """
    return (yield from search.with_retries(log, lambda: lookup_once(log, offset)))


def locate_stable_offset(log: LogState, offset: int, stable_offset: int) -> Script[None]:
    """Find the batch at the last stable offset, if `slices` needs its position for a reader at `offset`.

    Without it, the reader would get the last batches one at a time. KafkaJS and @platformatic/kafka can return aborted
    records if a response ends inside their transaction.
    """
    transactions = log.transactions
    if transactions is None or not log.log_start_offset <= offset < stable_offset < log.written_offset:
        return
    is_known = log.tail.position_of(stable_offset) >= 0 or _stable_position(log, stable_offset) >= 0
    if not is_known and log.segment_of(stable_offset) is log.segment_of(offset):
        location = yield from lookup(log, stable_offset)
        if isinstance(location, BatchLocation):
            transactions.stable_batch = location


def _stable_position(log: LogState, stable_offset: int) -> int:
    """Return the position that `locate_stable_offset` has found for this offset, or -1."""
    batch = None if log.transactions is None else log.transactions.stable_batch
    if batch is None or batch.base_offset != stable_offset or not is_current(log, batch):
        return -1
    return batch.position


def lookup_once(log: LogState, offset: int) -> Script[BatchLocation | ErrorCode]:
    """Make one attempt at `lookup`. Raises Moved, StorageError, CorruptRecord."""
    if not log.log_start_offset <= offset < log.written_offset:
        return ErrorCode.OFFSET_OUT_OF_RANGE
    segment = log.segment_of(offset)
    start = yield from search.position_near(log, segment, offset)
    position_and_header = yield from search.find_header(
        log, segment, start, lambda batch: batch.last_offset >= offset
    )
    if position_and_header is None:
        return ErrorCode.CORRUPT_MESSAGE
    position, header = position_and_header
    limit = yield from search.readable_end(log, segment, position)
    return BatchLocation(segment.file, position, header.size_bytes, header.base_offset, log.generation, limit)


@hot
def is_current(log: LogState, location: BatchLocation) -> bool:
    """Return whether a location from an earlier turn is still valid."""
    return location.generation == log.generation


@hot
def slices(
    log: LogState, location: BatchLocation, max_bytes: int, end_offset: int, *, at_least_one: bool
) -> list[FileSlice]:
    """Return the data that a reader gets from `location` on: never past `end_offset` or the end of the segment.

    end_offset is a batch boundary, as a high watermark is. With at_least_one the first batch is whole, however large.
    If the position of end_offset is unknown, the reader gets the last batches one at a time.
    """
    end_offset = min(end_offset, log.written_offset)
    if location.base_offset >= end_offset:
        return []
    limit = min(_end_position(log, location, end_offset), location.limit)
    length = min(limit - location.position, max_bytes)
    if at_least_one and length < location.size_bytes:
        length = location.size_bytes
    return [FileSlice(location.file, location.position, length)] if length > 0 else []


@hot
def newest_slice(log: LogState, offset: int, end_offset: int, now: Now) -> FileSlice | None:
    """Return all batches from the one that begins at `offset` up to `end_offset`, as `find` and `slices` would.

    The result is None unless they lie in the tail of the last segment, and are trusted.
    """
    if not log.log_start_offset <= offset < end_offset <= log.written_offset:
        return None
    if now.mono >= log.trust_review_at:  # saves a call for each read
        review_trust(log, now)
    segment = log.segments[-1] if log.active is None else log.active
    start = log.tail.position_of(offset)
    end = log.head.written_position if end_offset == log.written_offset else log.tail.position_of(end_offset)
    if end < 0 or offset < segment.base_offset or start < segment.trusted_from:
        return None
    return FileSlice(segment.file, start, end - start)


@hot
def sendable(log: LogState, pieces: list[Piece]) -> bytes | list[Piece]:
    """Return slices in the form for a response: what their file does not have yet comes from memory."""
    buffer = log.head.buffer
    if buffer is None:
        return pieces
    result: list[Piece] = []
    for piece in pieces:
        assert isinstance(piece, FileSlice)
        end = piece.position + piece.length
        if end <= buffer.start or piece.file != buffer.segment.file:
            result.append(piece)
        elif piece.position < buffer.start:
            result.append(FileSlice(piece.file, piece.position, buffer.start - piece.position))
            result.append(buffer.read(buffer.start, end))
        elif len(pieces) == 1:
            return buffer.read(piece.position, end)
        else:
            result.append(buffer.read(piece.position, end))
    return result


@hot
def needs_load(log: LogState, offset: int) -> bool:
    """Return whether the batches from `offset` on must be read into memory, instead of being sent straight from a
    file.

    That is so if they must be decrypted or filtered, or are not in a local file. It is also so in a damaged log: a
    slice that the disk fails to read ends the connection, with the responses for all its other partitions.
    """
    needs_conversion = bool(log.config.encryption_key_ids) or hides_erased(log, offset)
    return offset < log.log_start_offset or log.is_damaged or needs_conversion


@hot
def may_have_fillers(log: LogState, offset: int) -> bool:
    """Return whether a slice that begins at `offset` must pass `without_fillers` before a consumer gets it.

    Call it after the slice was found, because the lookup finds the fillers (`fillers.py`).
    """
    if log.config.erasures is not None or log.is_damaged or log.removals.offset >= log.head.log_end_offset:
        return True
    return log.segment_of(offset).fillers is not None


def without_fillers(log: LogState, offset: int, piece: FileSlice) -> list[FileSlice] | None:
    """Return the parts of a slice for `offset` that a consumer gets; None if a `ConsumerView` must make them."""
    # An erasure empties batches as they are read. In a damaged log, the check that finds fillers may have failed.
    if (log.config.erasures is not None and offset < covered_offset(log)) or log.is_damaged:
        return None
    # Kafka never compacts a log's last batch. Here it may have lost its last records, and must then be trimmed.
    if log.removals.offset >= log.log_end_offset and reaches(log, piece, log.log_end_offset):
        return None
    fillers = log.segment_of(offset).fillers
    return [piece] if fillers is None else fillers.around(piece)


@hot
def hides_erased(log: LogState, offset: int) -> bool:
    """Return whether batches from `offset` on may have erased records, which readers must not get."""
    return log.config.erasures is not None and has_erased_records(log) and offset < covered_offset(log)


def has_erased_records(log: LogState) -> bool:
    """Return whether the local files may have records that are erased."""
    erasures = log.config.erasures
    if erasures is None or erasures.epoch_of(log.identity[1]) < 0:
        # `identity` is the topic id and the partition index. A negative epoch means that no erasure concerns it.
        return False
    return log.erasure.is_behind(erasures, covered_offset(log))


def covered_offset(log: LogState) -> int:
    """Return the offset below which the topic's erasures apply.

    An erasure removes a key's records from the leader epochs before the one that it names for this partition.
    """
    epoch = -1 if log.config.erasures is None else log.config.erasures.epoch_of(log.identity[1])
    return log.epochs.start_of(epoch, log.log_end_offset)


@hot
def reaches(log: LogState, piece: FileSlice, end_offset: int) -> bool:
    """Return whether a result of `slices` reaches `end_offset`. If it does not, more data is available."""
    end_offset = min(end_offset, log.written_offset)
    end_position = (
        log.head.written_position if end_offset == log.written_offset else log.tail.position_of(end_offset)
    )
    return piece.file == log.segment_before(end_offset).file and piece.position + piece.length == end_position


def aborted_in(log: LogState, offset: int, piece: FileSlice, end_offset: int) -> list[AbortedRange]:
    """Return the aborted transactions with records in a result of `slices` for `offset`, and perhaps a few more."""
    if log.transactions is None or not log.transactions.aborted.data:
        return []
    segment = log.segment_of(offset)
    end = segment.indexed_offset_from(piece.position + piece.length)
    if end is None:
        end = log.end_of(segment)
    return log.transactions.aborted.overlapping(offset, min(end, end_offset))


@hot
def _end_position(log: LogState, location: BatchLocation, end_offset: int) -> int:
    """Return where `end_offset` lies in location's file, or the file's end if that comes first."""
    if end_offset == log.written_offset and location.base_offset >= log.segments[-1].base_offset:
        return log.head.written_position
    segment = log.segment_of(location.base_offset)
    if segment is not log.segment_before(end_offset):
        return segment.size_bytes
    if end_offset == log.written_offset:
        return log.head.written_position
    position = log.tail.position_of(end_offset)
    if position <= 0 and log.transactions is not None:
        # A long transaction holds the last stable offset below the tail, or at the start of a segment.
        if end_offset == log.end_of(segment):
            return segment.size_bytes
        position = max(_stable_position(log, end_offset), segment.near(end_offset))
    return position if position > location.position else location.position + location.size_bytes
