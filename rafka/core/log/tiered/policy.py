"""Decides what a tiered partition's leader uploads next, and how far retention has reached in the whole log.

The whole log consists of the extents, which are the uploaded ranges of records, followed by the local segments.

`log.config` has the retention of the local files, and `whole_log_config` gives that of the whole log. A negative limit
means that none is set.
"""

from itertools import pairwise
from typing import NamedTuple

from rafka.core.config.log import Tiering
from rafka.core.log import retention
from rafka.core.log.segment import Segment
from rafka.core.log.state import LogState
from rafka.core.log.tiered.reads import whole_log_config
from rafka.core.store.extents import Extents

EXPIRED_MAX = 1_000
"""The most extents that one check of retention looks at."""
IDLE_MS = 30_000
"""How long an active segment must be idle before it is uploaded a second time.

Without this pause, a backfill of old records would become countless small objects.
"""


class SegmentSpan(NamedTuple):
    """What a decision to upload or to delete needs to know of a closed segment."""

    end_offset: int
    size_bytes: int
    modified_ms: int


def closed_spans(log: LogState) -> list[SegmentSpan]:
    """Return the closed segments in order. Each ends where the next begins."""
    return [
        SegmentSpan(successor.base_offset, segment.size_bytes, segment.modified_ms)
        for segment, successor in pairwise(log.segments)
    ]


def upload_end(log: LogState, tiering: Tiering, start: int, stable: int, wall_ms: int) -> int:
    """Return the end of the range from `start` on that is due for upload; `start` if there is none.

    `stable` is the last stable offset. A closed segment is due once all its transactions are decided and the
    configured lag is over. The active segment is due when it has been idle for so long that it would be rolled, or
    deleted from the disk.
    """
    if not tiering.copies or start >= stable:
        return start
    segment = log.segment_of(start)
    end = log.end_of(segment)
    if segment is log.active:
        is_due = _is_active_segment_due(log, segment, start, wall_ms)
    else:
        age_ms = retention.age_ms(segment, log.config, wall_ms)
        later_bytes = sum(later.size_bytes for later in log.segments[log.segment_index(start) + 1 :])
        has_no_lag = tiering.lag_ms < 0 and tiering.lag_bytes < 0
        is_old_enough = 0 <= tiering.lag_ms <= max(age_ms, 0)
        is_far_enough_behind = 0 <= tiering.lag_bytes <= later_bytes
        is_due = has_no_lag or is_old_enough or is_far_enough_behind
    return end if is_due and end <= stable else start


def _is_active_segment_due(log: LogState, segment: Segment, start: int, wall_ms: int) -> bool:
    config = log.config
    would_be_deleted = 0 <= config.retention_ms < retention.age_ms(segment, config, wall_ms)
    would_be_rolled = wall_ms - retention.latest_ms(segment, wall_ms) > config.segment_ms
    pause_ms = min(IDLE_MS, config.segment_ms)
    if config.retention_ms >= 0:
        pause_ms = min(pause_ms, config.retention_ms)
    is_first_upload = start == segment.base_offset
    has_paused = wall_ms - segment.modified_ms > pause_ms
    return (is_first_upload or has_paused) and (would_be_rolled or would_be_deleted)


def segment_end(log: LogState, start: int) -> int:
    """Return the end of the segment that holds an offset."""
    return log.end_of(log.segment_of(start))


def expired_offset(log: LogState, extents: Extents, end: int, high_watermark: int, wall_ms: int) -> int:
    """Return the offset below which the whole log has expired; -1 if none of it has.

    `end` is the end offset of the list of extents. The rules are those of `log/retention.py`, with the extents as
    the oldest segments.
    """
    expired_to = -1
    config = whole_log_config(log.config)
    # The bytes by which the whole log exceeds retention.bytes. An extent is deleted only if the rest still has that
    # size.
    excess_bytes = extents.size_bytes + bytes_from(log, extents, end) - config.retention_bytes
    for index in range(min(len(extents), EXPIRED_MAX)):
        extent = extents.at(index)
        excess_bytes -= extent.size_bytes
        is_excess = config.retention_bytes >= 0 and excess_bytes >= 0
        is_too_old = 0 <= config.retention_ms < wall_ms - extent.max_timestamp
        if not (is_excess or is_too_old):
            return expired_to
        expired_to = extent.end_offset
    if len(extents) > EXPIRED_MAX:
        return expired_to
    local_segments = log.segments[max(log.segment_index(end), 0) :] if end < log.log_end_offset else []
    count = retention.expired(local_segments, high_watermark, log.log_end_offset, config, wall_ms)
    return log.end_of(local_segments[count - 1]) if count else expired_to


def expiry_reason(log: LogState, extents: Extents, offset: int, wall_ms: int) -> str:
    """Return for the log output why the whole log has expired below an offset."""
    config = whole_log_config(log.config)
    if (extent := extents.after(offset - 1)) is not None:
        latest_ms = extent.max_timestamp
    else:
        latest_ms = retention.latest_ms(log.segment_of(offset - 1), wall_ms) if log.segments else wall_ms
    return retention.expiry_reason(config, wall_ms - latest_ms)


def open_bytes(log: LogState) -> int:
    """Return the size of the active segment."""
    return 0 if log.active is None else log.active.size_bytes


def bytes_from(log: LogState, extents: Extents, end: int) -> int:
    """Return the size of the local batches that the store lacks. `end` is the end offset of the list of extents."""
    # A new list ends at 0, also if the log has lost all its records and has no segment left.
    if max(end, log.log_start_offset) >= log.log_end_offset:
        return 0
    segments = log.segments[max(log.segment_index(end), 0) :]
    size_bytes = sum(segment.size_bytes for segment in segments)
    base = segments[0].base_offset
    # Subtract the uploaded part of the first segment. An extent that began before it counts in proportion to its
    # offsets.
    for index in range(extents.index_of(base), len(extents)):  # those that share the first segment
        extent = extents.at(index)
        shared_offsets = extent.end_offset - max(base, extent.start_offset)
        size_bytes -= extent.size_bytes * shared_offsets // (extent.end_offset - extent.start_offset)
    return max(size_bytes, 0)
