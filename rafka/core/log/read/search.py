"""The steps that searches on disk share: checks for corruption, the scan of batch headers, and retries.

The chain is a running checksum over a segment's batch headers, and a link is its stored value at one position
(`formats/chain.py`). Batches that were not recently written or checked (`trust.py`) are compared with the chain before
a reader gets them, which verifies their CRC, position and order. A check covers the ranges between some links.
A mismatch is CORRUPT_MESSAGE, and marks the log as damaged.
"""

from bisect import bisect_right
from collections.abc import Callable

from rafka.core.errors import CorruptRecord, ErrorCode, StorageError
from rafka.core.log.formats.chain import chained
from rafka.core.log.read import index_loader, segment_reader
from rafka.core.log.read.segment_reader import UNREADABLE, Moved
from rafka.core.log.segment import LINK_BYTES_APART, UNBOUNDED, Segment
from rafka.core.log.state import LogState
from rafka.core.record.batch import HEADER_BYTES, LENGTH_OVERHEAD, MAGIC, Header
from rafka.core.record.encryption import DecryptionError, MissingKey
from rafka.core.script import Script, T
from rafka.core.work_costs import VISITED_BATCH_NS

LOOKUP_BYTES = 16 << 10
ATTEMPTS = 8
CHECK_ENDS_MAX = 8
"""The most entries of `Segment.check_ends`. Each serves one reader that returns after a pause."""


def with_retries(log: LogState, attempt: Callable[[], Script[T]]) -> Script[T | ErrorCode]:
    """Run a search, again if its segment changes meanwhile, and turn its exceptions into error codes."""
    for _ in range(ATTEMPTS):
        try:
            result = yield from attempt()
        except Moved:
            continue
        except StorageError:
            log.checks.failed_searches += 1
            if log.checks.failed_searches >= UNREADABLE:
                log.mark_damaged()
            return ErrorCode.KAFKA_STORAGE_ERROR
        except CorruptRecord:
            log.mark_damaged()
            return ErrorCode.CORRUPT_MESSAGE
        except DecryptionError as error:
            if log.checks.decryption_error != str(error):
                log.checks.decryption_error = str(error)
                log.out.note("error", "cannot decrypt", log=log.directory, reason=str(error))
            return (
                ErrorCode.KAFKA_STORAGE_ERROR if isinstance(error, MissingKey) else ErrorCode.CORRUPT_MESSAGE
            )
        log.checks.failed_searches = 0
        return result
    return ErrorCode.KAFKA_STORAGE_ERROR


def position_near(log: LogState, segment: Segment, offset: int) -> Script[int]:
    """Return the position of a batch at or before the one that holds `offset`, which lies in `segment`."""
    # `log.tail` has the positions of the newest batches. For older ones, take the nearest index entry.
    tail_index = log.tail.find(offset)
    if tail_index >= 0 and log.tail.offsets[tail_index] >= segment.base_offset:
        return log.tail.positions[tail_index]
    if not segment.knows(offset):
        yield from index_loader.load(log, segment)
    return segment.near(offset)


def find_header(
    log: LogState, segment: Segment, position: int, wanted: Callable[[Header], bool]
) -> Script[tuple[int, Header] | None]:
    """Return the position and header of the first wanted batch from `position` on; None if there is none.

    No CRC covers the base offset, so it is checked to lie within the segment and after the previous batch.
    """
    limit, min_offset = 0, segment.base_offset
    while position < (end := segment_reader.written_end(log, segment)):
        if position >= limit:
            limit = yield from readable_end(log, segment, position)
        data = yield from segment_reader.read(
            log, segment, position, min(LOOKUP_BYTES, end - position, limit - position)
        )
        header_start, end_offset = 0, log.end_of(segment)
        while header_start + HEADER_BYTES <= len(data):
            log.out.scheduler.script_ns += VISITED_BATCH_NS
            header = Header(data, header_start)
            is_sound = header.magic == MAGIC and header.length >= HEADER_BYTES - LENGTH_OVERHEAD
            if not is_sound or not min_offset <= header.base_offset < end_offset:
                raise CorruptRecord(position + header_start, "no batch header")
            if wanted(header):
                return position + header_start, header
            min_offset = header.last_offset + 1
            header_start += header.size_bytes
        if header_start == 0:
            raise CorruptRecord(position, "the file ends inside a batch header")
        position += header_start
    return None


def checked_end(log: LogState, segment: Segment, position: int) -> Script[int]:
    """Return the end of the checked range at `position`, after checking up to the next link if necessary.

    Raises CorruptRecord if the batches differ from those that were written.
    """
    if position >= segment.trusted_from:
        return UNBOUNDED
    yield from index_loader.load(log, segment)
    index = bisect_right(segment.link_positions, position)
    links = segment.link_positions
    if index == len(links) or links[index] > segment_reader.written_end(log, segment):
        yield from _check_newest(log, segment, index, position)
        return UNBOUNDED
    # `checked` is a bit set: bit i says that the range which ends at link i has been checked.
    end = links[index]
    if not segment.checked >> index & 1:
        first_index, index = index, last_range_of_check(log, segment, index)
        end = links[index]
        yield from check_range(log, segment, first_index, end, segment.link_chains[index])
        segment.checked |= (1 << (index + 1)) - (1 << first_index)
    # The following ranges may be checked already.
    return max(end, segment.trusted_end(position))


def last_range_of_check(log: LogState, segment: Segment, index: int) -> int:
    """Return the last range that a check should cover if it begins with range `index`.

    A log with little traffic has a link every few seconds. Its ranges are checked together, up to the usual distance
    of links, or a reader would get only a few records from each fetch.
    """
    start_position = _range_start(segment, index)[0]
    end_max = min(start_position + LINK_BYTES_APART, segment_reader.written_end(log, segment))
    return max(index, bisect_right(segment.link_positions, end_max) - 1)


def range_end(log: LogState, segment: Segment, index: int) -> tuple[int, int]:
    """Return the position and the chain at link `index`, or at the end of the written batches if that comes first."""
    end = segment_reader.written_end(log, segment)
    if index < len(segment.link_positions) and segment.link_positions[index] <= end:
        return segment.link_positions[index], segment.link_chains[index]
    return end, segment.chain if end == segment.size_bytes else log.head.written_chain


def _range_start(segment: Segment, index: int) -> tuple[int, int]:
    """Return the position and the chain after the first `index` links."""
    if index == 0:
        return 0, segment.start
    return segment.link_positions[index - 1], segment.link_chains[index - 1]


def _check_newest(log: LogState, segment: Segment, index: int, position: int) -> Script[None]:
    """Check the batches from `position` to the written end, which no link follows yet.

    The check begins where an earlier one ended, if possible. Otherwise a consumer that returns every minute for a few
    new records would have everything since the last link checked each time.
    """
    known_starts = [check_end for check_end in segment.check_ends if check_end[0] <= position]
    known_starts.append(_range_start(segment, index))
    start = max(known_starts)
    end = range_end(log, segment, index)
    yield from _check_between(log, segment, start, end, is_direct=False)
    segment.trusted_from = min(segment.trusted_from, start[0])
    if end not in segment.check_ends:
        segment.check_ends = (*segment.check_ends, end)[-CHECK_ENDS_MAX:]


def check_range(
    log: LogState, segment: Segment, index: int, end: int, expected: int, *, is_direct: bool = False
) -> Script[int]:
    """Check the batches after the first `index` links, up to `end`, where the chain must be `expected`.

    Returns their number. `is_direct` bypasses the page cache.
    """
    return _check_between(log, segment, _range_start(segment, index), (end, expected), is_direct=is_direct)


def _check_between(
    log: LogState, segment: Segment, start: tuple[int, int], end: tuple[int, int], *, is_direct: bool
) -> Script[int]:
    """Check and count the batches between two positions, each of which is given with the chain there."""
    end_position, end_chain = end
    try:
        checked = yield from segment_reader.check_batches(
            log, segment, start, end_position, is_direct=is_direct
        )
        index_loader.require_chain(checked.chain, end_chain, start[0])
    except CorruptRecord as error:
        fields = {"file": segment.file, "position": error.position, "reason": error.reason}
        log.out.note_distinct("error", "corrupt batches", **fields)
        raise
    # Only the chain shows that the batches belong here. A wrong position would hide records from consumers.
    for position, size_bytes in checked.fillers:
        segment.note_filler(position, size_bytes)
    return checked.count


def readable_end(log: LogState, segment: Segment, position: int) -> Script[int]:
    """Like `checked_end`, but let a reader have the batches before one that fails its CRC.

    If no batch fails its CRC, only the chain has shown the damage, and any batch in the range may be the wrong one.
    """
    try:
        return (yield from checked_end(log, segment, position))
    except CorruptRecord:
        sound_bytes = yield from _bytes_before_bad_crc(log, segment, position)
        if not sound_bytes:
            raise
    log.mark_damaged()
    return position + sound_bytes


def _bytes_before_bad_crc(log: LogState, segment: Segment, position: int) -> Script[int]:
    """Return the distance from `position` to the next batch that fails its CRC; 0 if there is none nearby."""
    sizes: list[int] = []
    end = segment_reader.written_end(log, segment)
    try:
        yield from segment_reader.some_batches(
            log, segment, position, end, LINK_BYTES_APART, lambda batch: sizes.append(len(batch[0]))
        )
    except CorruptRecord:
        return sum(sizes)
    return 0


def chain_before(log: LogState, segment: Segment, position: int) -> Script[tuple[int, int]]:
    """Return the chain before the batch at `position`, and the end offset of the previous batch."""
    yield from index_loader.load(log, segment)
    index = bisect_right(segment.link_positions, position) - 1
    start, chain, end = 0, segment.start, segment.base_offset
    if index >= 0:
        start, chain = segment.link_positions[index], segment.link_chains[index]
        end += segment.link_offsets[index]

    def take(header: Header, batch: memoryview) -> None:
        nonlocal chain, end
        chain, end = chained(chain, batch), header.last_offset + 1

    yield from segment_reader.each_batch(log, segment, start, position, take)
    return chain, end
