"""A background CRC check of batches that a reader fetches again, which suggests that it found them corrupt.

Batches that this process wrote are not read back otherwise.
"""

from functools import partial

from rafka.core.errors import ErrorCode
from rafka.core.log.read import offsets, search, segment_reader
from rafka.core.log.state import LogState
from rafka.core.script import Script, run_inline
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
