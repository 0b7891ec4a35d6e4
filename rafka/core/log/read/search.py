"""The steps that searches on disk share: checks for corruption, the scan of batch headers, and retries.

The chain is a running checksum over a segment's batch headers, and a link is its stored value at one position
(`formats/chain.py`). Batches that this process has neither written nor checked are compared with the chain before a
reader gets them, which verifies their CRC, position and order. That is done once for each range between two links.
A mismatch is CORRUPT_MESSAGE, and marks the log as damaged.
"""

from bisect import bisect_right
from collections.abc import Callable

from rafka.core.errors import CorruptRecord, ErrorCode, StorageError
from rafka.core.log.formats.chain import chained
from rafka.core.log.read import index_loader, segment_reader
from rafka.core.log.read.segment_reader import UNREADABLE, Moved
from rafka.core.log.segment import UNBOUNDED, Segment
from rafka.core.log.state import LogState
from rafka.core.record.batch import HEADER_BYTES, LENGTH_OVERHEAD, MAGIC, Header
from rafka.core.record.encryption import DecryptionError, MissingKey
from rafka.core.script import Script, T

LOOKUP_BYTES = 16 << 10
ATTEMPTS = 8


def with_retries(log: LogState, attempt: Callable[[], Script[T]]) -> Script[T | ErrorCode]:
    """Run a search, again if its segment changes meanwhile, and turn its exceptions into error codes."""
    for _ in range(ATTEMPTS):
        try:
            result = yield from attempt()
        except Moved:
            continue
        except StorageError:
            log.failed_searches += 1
            if log.failed_searches >= UNREADABLE:
                log.mark_damaged()
            return ErrorCode.KAFKA_STORAGE_ERROR
        except CorruptRecord:
            log.mark_damaged()
            return ErrorCode.CORRUPT_MESSAGE
        except DecryptionError as error:
            if log.decryption_error != str(error):
                log.decryption_error = str(error)
                log.out.note("error", "cannot decrypt", log=log.directory, reason=str(error))
            return (
                ErrorCode.KAFKA_STORAGE_ERROR if isinstance(error, MissingKey) else ErrorCode.CORRUPT_MESSAGE
            )
        log.failed_searches = 0
        return result
    return ErrorCode.KAFKA_STORAGE_ERROR


def find_header(
    log: LogState, segment: Segment, position: int, wanted: Callable[[Header], bool]
) -> Script[tuple[int, Header] | None]:
    """Return the position and header of the first wanted batch from `position` on; None if there is none.

    No CRC covers the base offset, so it is checked to lie within the segment and after the previous batch.
    """
    limit, min_offset = 0, segment.base_offset
    while position < (end := segment_reader.written_end(log, segment)):
        if position >= limit:
            limit = yield from checked_end(log, segment, position)
        data = yield from segment_reader.read(
            log, segment, position, min(LOOKUP_BYTES, end - position, limit - position)
        )
        header_start, end_offset = 0, log.end_of(segment)
        while header_start + HEADER_BYTES <= len(data):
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
    end = segment.link_positions[index]
    # `checked` is a bit set: bit i says that the range which ends at link i has been checked.
    if not segment.checked >> index & 1:
        yield from check_range(log, segment, index, end, segment.link_chains[index])
        segment.checked |= 1 << index
    # Extend the result over the following ranges that are checked already.
    while segment.is_restored and segment.checked >> (index + 1) & 1:
        index += 1
        end = segment.link_positions[index]
    return end


def check_range(log: LogState, segment: Segment, index: int, end: int, expected: int) -> Script[None]:
    """Check the batches after the first `index` links, up to `end`, where the chain must be `expected`."""
    start, chain = 0, segment.start
    if index > 0:
        start, chain = segment.link_positions[index - 1], segment.link_chains[index - 1]

    def take(header: Header, batch: memoryview) -> None:
        nonlocal chain
        del header
        chain = chained(chain, batch)

    try:
        yield from segment_reader.each_batch(log, segment, start, end, take)
        index_loader.require_chain(chain, expected, start)
    except CorruptRecord as error:
        fields = {"file": segment.file, "position": error.position, "reason": error.reason}
        log.out.note("error", "corrupt batches", **fields)
        raise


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
