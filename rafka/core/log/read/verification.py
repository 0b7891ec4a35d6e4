"""Checks of batches that happen even if the batches are trusted (`trust.py`), or if nobody reads them.

A reader that fetches the same batches again may have found them corrupt, so `verify` checks their CRCs in the
background. `scrub` checks what the disk holds, for the service that goes through all logs (`node/scrub`).

No CRC covers a batch's offset or leader epoch. For these, a follower can ask for `verified_lookup`, which first
compares the batches with the chain: a running checksum of all batch headers. The chain's value is stored at
intervals, in entries called links (`formats/chain.py`).

The links divide a segment into ranges: range i runs from link i - 1 to link i. Range 0 begins at the segment's start,
and the newest range ends with the written batches. A comparison covers whole ranges, because it needs the chain's
value at both ends. `link_positions` has each link's byte position in the file, and `link_offsets` the offset of the
next record, relative to the segment's base offset.
"""

from bisect import bisect_right
from functools import partial

from rafka.core.errors import ErrorCode
from rafka.core.log.read import index_loader, offsets, search, segment_reader
from rafka.core.log.segment import BatchLocation
from rafka.core.log.state import LogState
from rafka.core.script import Script, run_inline
from rafka.core.shape import evolve, value
from rafka.core.types import Now

INTERVAL_NS = 1_000_000_000


def verify(log: LogState, offset: int, size_bytes: int, now: Now) -> None:
    """Start a check of `size_bytes` from `offset` on, at most once per INTERVAL_NS. Corruption sets `is_damaged`."""
    if now.mono >= log.checks.next_verification_at and not log.is_damaged and offset >= log.log_start_offset:
        log.checks.next_verification_at = now.mono + INTERVAL_NS
        script = search.with_retries(log, lambda: _check_batches(log, offset, size_bytes))
        run_inline(script, log.out, partial(_on_checked, log), now)


def _check_batches(log: LogState, offset: int, size_bytes: int) -> Script[None]:
    location = yield from offsets.lookup_once(log, offset)
    if isinstance(location, ErrorCode):
        return
    segment = log.segment_of(location.base_offset)
    yield from segment_reader.some_batches(
        log, segment, location.position, segment_reader.written_end(log, segment), size_bytes, lambda _: None
    )


def _on_checked(log: LogState, error: ErrorCode | None, now: Now) -> None:
    del now
    if error == ErrorCode.CORRUPT_MESSAGE:
        log.out.note("error", "log damaged", log=log.directory)


def verified_lookup(
    log: LogState, offset: int, last: BatchLocation | None
) -> Script[BatchLocation | ErrorCode]:
    """Like `lookup`, but also compare the batches up to the result's limit with the chain.

    `last` is the reader's previous result. The batches that it covers are not read again.
    """
    return (yield from search.with_retries(log, lambda: _verified_location(log, offset, last)))


def _verified_location(
    log: LogState, offset: int, last: BatchLocation | None
) -> Script[BatchLocation | ErrorCode]:
    location = yield from offsets.lookup_once(log, offset)
    if isinstance(location, ErrorCode):
        return location
    is_same_file = last is not None and (last.file, last.generation) == (location.file, location.generation)
    if last is not None and is_same_file and last.position <= location.position < last.limit:
        return evolve(location, limit=last.limit)
    segment = log.segment_of(offset)
    yield from index_loader.load(log, segment)
    # Check the one range that holds the batch, and let the follower read no further than the end of that range.
    range_index = bisect_right(segment.link_positions, location.position)
    end_position, expected_chain = search.range_end(log, segment, range_index)
    yield from search.check_range(log, segment, range_index, end_position, expected_chain)
    return evolve(location, limit=end_position)


@value
class ScrubbedRange:
    """Consecutive batches that `scrub` has found sound."""

    end_offset: int
    size_bytes: int
    batch_count: int


def scrub(log: LogState, offset: int) -> Script[ScrubbedRange | ErrorCode]:
    """Check about a megabyte of batches, from the last link before `offset` on, reading past the page cache.

    The errors are those of `lookup`. Corruption sets `is_damaged`.
    """
    return (yield from search.with_retries(log, lambda: _scrub_range(log, offset)))


def _scrub_range(log: LogState, offset: int) -> Script[ScrubbedRange | ErrorCode]:
    if not log.log_start_offset <= offset < log.written_offset:
        return ErrorCode.OFFSET_OUT_OF_RANGE
    segment = log.segment_of(offset)
    yield from index_loader.load(log, segment)
    if not log.segments or log.segment_of(offset) is not segment:
        # The segment was removed or replaced while its index was loading. `search.with_retries` starts again.
        raise segment_reader.Moved
    # Check the range that holds `offset`, and the following ranges whose links lie within a megabyte of its start.
    first_range = bisect_right(segment.link_offsets, offset - segment.base_offset)
    last_range = search.last_range_of_check(log, segment, first_range)
    start_position = segment.link_positions[first_range - 1] if first_range else 0
    # The check ends at the last range's link or at the end of the written batches, whichever comes first.
    # `end_position` is that point in bytes, and `end_offset` is the same point as the offset for the next scrub.
    end_position, expected_chain = search.range_end(log, segment, last_range)
    end_offset = min(log.end_of(segment), log.written_offset)
    has_closing_link = last_range < len(segment.link_offsets)
    if has_closing_link:
        end_offset = min(end_offset, segment.base_offset + segment.link_offsets[last_range])
    batch_count = yield from search.check_range(
        log, segment, first_range, end_position, expected_chain, is_direct=True
    )
    return ScrubbedRange(end_offset, end_position - start_position, batch_count)
