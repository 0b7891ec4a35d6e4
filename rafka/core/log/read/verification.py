"""Checks of batches that a reader has doubts about. Batches that this process wrote are not read back otherwise.

A reader that fetches batches again may have found them corrupt: their CRCs are checked in the background. No CRC covers
an offset or a leader epoch, so a follower may ask for batches that were compared with the chain first.
"""

from bisect import bisect_right
from functools import partial

from rafka.core.errors import ErrorCode
from rafka.core.log.read import index_loader, offsets, search, segment_reader
from rafka.core.log.segment import BatchLocation
from rafka.core.log.state import LogState
from rafka.core.script import Script, run_inline
from rafka.core.shape import evolve
from rafka.core.types import Now

INTERVAL_NS = 1_000_000_000


def verify(log: LogState, offset: int, size_bytes: int, now: Now) -> None:
    """Start a check of `size_bytes` from `offset` on, at most once per INTERVAL_NS. Corruption sets `is_damaged`."""
    if now.mono >= log.next_verification_at and not log.is_damaged and offset >= log.log_start_offset:
        log.next_verification_at = now.mono + INTERVAL_NS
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


def _on_checked(log: LogState, found: ErrorCode | None, now: Now) -> None:
    del now
    if found == ErrorCode.CORRUPT_MESSAGE:
        log.out.note("error", "log damaged", log=log.directory)


def verified_lookup(
    log: LogState, offset: int, last: BatchLocation | None
) -> Script[BatchLocation | ErrorCode]:
    """Like `lookup`, and compare the batches up to the result's limit with the chain.

    last: the reader's previous result, whose range is not read again.
    """
    return (yield from search.with_retries(log, lambda: _verified_location(log, offset, last)))


def _verified_location(
    log: LogState, offset: int, last: BatchLocation | None
) -> Script[BatchLocation | ErrorCode]:
    found = yield from offsets.lookup_once(log, offset)
    if isinstance(found, ErrorCode):
        return found
    is_same = last is not None and (last.file, last.generation) == (found.file, found.generation)
    if last is not None and is_same and last.position <= found.position < last.limit:
        return evolve(found, limit=last.limit)
    segment = log.segment_of(offset)
    yield from index_loader.load(log, segment)
    index = bisect_right(segment.link_positions, found.position)
    end = segment_reader.written_end(log, segment)
    chain = segment.chain if end == segment.size_bytes else log.written_chain
    if index < len(segment.link_positions) and segment.link_positions[index] < end:
        end, chain = segment.link_positions[index], segment.link_chains[index]
    yield from search.check_range(log, segment, index, end, chain)
    return evolve(found, limit=end)
