"""Checks of batches that a reader suspects to be corrupt.

Batches that this process wrote are not read back otherwise. A reader that fetches the same batches again may have
found them corrupt, so `verify` checks their CRCs in the background.

No CRC covers a batch's offset or leader epoch. For these, a follower can ask for `verified_lookup`, which first
compares the batches with the chain: a running checksum of all batch headers. The chain's value is stored at
intervals, in entries called links (`formats/chain.py`).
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


def _on_checked(log: LogState, error: ErrorCode | None, now: Now) -> None:
    del now
    if error == ErrorCode.CORRUPT_MESSAGE:
        log.out.note("error", "log damaged", log=log.directory)


def verified_lookup(
    log: LogState, offset: int, last: BatchLocation | None
) -> Script[BatchLocation | ErrorCode]:
    """Like `lookup`, but also compare the batches up to the result's limit with the chain.

    `last` is the reader's previous result. The range that it covers is not read again.
    """
    return (yield from search.with_retries(log, lambda: _verified_location(log, offset, last)))


def _verified_location(
    log: LogState, offset: int, last: BatchLocation | None
) -> Script[BatchLocation | ErrorCode]:
    location = yield from offsets.lookup_once(log, offset)
    if isinstance(location, ErrorCode):
        return location
    is_same = last is not None and (last.file, last.generation) == (location.file, location.generation)
    if last is not None and is_same and last.position <= location.position < last.limit:
        return evolve(location, limit=last.limit)
    segment = log.segment_of(offset)
    yield from index_loader.load(log, segment)
    # The check ends at the next link, or at the end of the written batches if that comes first.
    index = bisect_right(segment.link_positions, location.position)
    end = segment_reader.written_end(log, segment)
    chain = segment.chain if end == segment.size_bytes else log.written_chain
    if index < len(segment.link_positions) and segment.link_positions[index] < end:
        end, chain = segment.link_positions[index], segment.link_chains[index]
    yield from search.check_range(log, segment, index, end, chain)
    return evolve(location, limit=end)
