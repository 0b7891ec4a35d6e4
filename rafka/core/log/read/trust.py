"""Decides for how long batches may be served without a check of their checksums.

A fetch sends batches straight from the file, and many clients do not check CRCs. That is safe while the bytes come
from the page cache, where a write or a check has put them. The core cannot see when they leave the cache, so it
*trusts* bytes only for a short time. After that, a reader gets them only once they are checked again (`search.py`).

There is no timer, so that an idle log costs nothing. Writers and readers call `review_trust`, which does its work
at most once per TRUST_NS. A check is trusted for at most TRUST_NS, and a write for one to three times as long.
"""

from rafka.core.log.state import LogState
from rafka.core.types import Now

TRUST_NS = 10_000_000_000


def review_trust(log: LogState, now: Now) -> None:
    """End the trust in old writes and checks, if a review is due. Call it before a write, and before serving slices."""
    if now.mono < log.trust_review_at:
        return
    written_end = _written_end(log)
    # A write after the review became due would have caused it. So after a long delay, even the last write is old.
    is_all_old = now.mono >= log.trust_review_at + TRUST_NS
    base_offset, position = written_end if is_all_old else min(log.checks.reviewed_end, written_end)
    for segment in log.segments:
        if segment.base_offset < base_offset:
            segment.distrust_before(segment.size_bytes)
        elif segment.base_offset == base_offset:
            segment.distrust_before(position)
        else:
            segment.distrust_before(0)
    log.checks.reviewed_end = written_end
    log.trust_review_at = now.mono + TRUST_NS


def _written_end(log: LogState) -> tuple[int, int]:
    """Return the base offset of the last segment with written batches, and the position at which they end."""
    if not log.segments or log.written_offset <= log.segments[0].base_offset:
        return -1, 0
    return log.segment_before(log.written_offset).base_offset, log.head.written_position
