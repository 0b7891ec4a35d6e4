"""Retention: which segments are deleted by size and by time.

Whole segments are deleted, oldest first, and none that reaches past the high watermark:

- by size, while the remaining segments hold at least retention.bytes;
- then by time, while the segment's largest timestamp is older than retention.ms. A future timestamp keeps its
  segment and all later ones until it has expired. Kafka does the same; retention.bytes still applies.
  The local copy of an uploaded segment does not wait for that (KAFKA-20609).

Both rules need `delete` in cleanup.policy; an empty policy keeps everything. An open transaction holds nothing back:
its end takes a write, for which a full disk has no space.
Source: Kafka's `UnifiedLog.deleteOldSegments`.
"""

from collections.abc import Sequence

from rafka.core.config import LogConfig
from rafka.core.log import log_start
from rafka.core.log.segment import Segment
from rafka.core.log.state import LogState
from rafka.core.note_limit import LimitedNote
from rafka.core.script import Script
from rafka.core.types import Now


def retain(log: LogState, high_watermark: int, now: Now) -> Script[int]:
    """Delete the expired segments and return their size. If all have expired, the next append starts a new one."""
    if log.is_all_deleted and not (log.is_offline or log.is_truncating):
        size_bytes, log.active = log.size_bytes, None
        log_start.drop_segments(log, now)
        return size_bytes
    expiry_ms = log.out.expiry_clock.time(now)
    count = expired(log.segments, high_watermark, log.log_end_offset, log.config, expiry_ms)
    if count == len(log.segments) and log.active is not None and log.active.size_bytes == 0:
        count -= 1  # a segment that a full disk left empty is reused: its successor would have the same name
    if count <= 0 or log.is_offline or log.is_truncating:
        return 0
    size_bytes = sum(segment.size_bytes for segment in log.segments[:count])
    start, end = log.log_start_offset, log.end_of(log.segments[count - 1])
    if end <= start:
        return 0  # a crash left only an empty segment, which is the active one
    note = _deletion_note(log, log.segments[:count], expiry_ms)
    if count == len(log.segments):
        assert not log.head.queue, "below the high watermark everything is written"
        log.active = None
    refused = yield from log_start.delete_before(log, end, now)
    if refused is not None:
        return 0
    log.out.note_limited(note, now)
    open_transactions = {} if log.transactions is None else log.transactions.open
    if producers := [producer_id for producer_id, first in open_transactions.items() if start <= first < end]:
        log.out.note("warning", "retention reached open transactions", log=log.directory, producers=producers)
    return size_bytes


def _deletion_note(log: LogState, segments: Sequence[Segment], wall_ms: int) -> LimitedNote:
    """Return the log line about the oldest segments, which are about to be deleted."""
    config, last = log.config, segments[-1]
    last_age_ms = age_ms(last, config, wall_ms)
    is_local_copy = config.tiering is not None
    fields = {
        "log": log.directory,
        "offsets": f"{log.log_start_offset}-{log.end_of(last) - 1}",
        "reason": expiry_reason(config, last_age_ms, "local." if is_local_copy else ""),
        "segments": len(segments),
        "bytes": sum(segment.size_bytes for segment in segments),
        "newest_age_s": last_age_ms // 1000,
    }
    return LimitedNote(
        "records deleted locally" if is_local_copy else "records deleted", log.directory, fields
    )


def expiry_reason(config: LogConfig, newest_age_ms: int, setting_prefix: str = "") -> str:
    """Name the setting by which records are deleted, given the age of the newest of them."""
    if 0 <= config.retention_ms < newest_age_ms or config.retention_bytes < 0:
        return f"older than {setting_prefix}retention.ms={config.retention_ms}"
    return f"beyond {setting_prefix}retention.bytes={config.retention_bytes}"


def expired_offset(log: LogState, high_watermark: int, wall_ms: int) -> int:
    """Return the end offset of the expired segments; -1 if there are none."""
    count = expired(log.segments, high_watermark, log.log_end_offset, log.config, wall_ms)
    return log.end_of(log.segments[count - 1]) if count else -1


def expired(
    segments: Sequence[Segment], high_watermark: int, log_end_offset: int, config: LogConfig, wall_ms: int
) -> int:
    """Return how many of the oldest segments have expired. The active segment can expire too."""
    if not config.cleanup_delete:
        return 0
    ends = [segment.base_offset for segment in segments[1:]] + [log_end_offset]
    count = 0
    excess_bytes = sum(segment.size_bytes for segment in segments) - config.retention_bytes
    while config.retention_bytes >= 0 and count < len(segments) and ends[count] <= high_watermark:
        excess_bytes -= segments[count].size_bytes
        if excess_bytes < 0:
            break
        count += 1
    while config.retention_ms >= 0 and count < len(segments) and ends[count] <= high_watermark:
        if age_ms(segments[count], config, wall_ms) <= config.retention_ms:
            break
        count += 1
    return count


def time_left_ms(segments: Sequence[Segment], offset: int, config: LogConfig, wall_ms: int) -> int | None:
    """Return the time until the segment of an offset expires if nothing is appended to it; None: no time limit."""
    if not config.cleanup_delete or config.retention_ms < 0:
        return None
    times = [latest_ms(segment, wall_ms) for segment in segments if segment.base_offset <= offset]
    return max(0, max(times) + config.retention_ms - wall_ms) if times else 0


def bytes_left(segments: Sequence[Segment], offset: int, config: LogConfig) -> int | None:
    """Return the growth after which the segment of an offset exceeds retention.bytes; None: no size limit."""
    if not config.cleanup_delete or config.retention_bytes < 0:
        return None
    if not segments or offset < segments[0].base_offset or not config.retention_bytes:
        return 0
    if offset >= segments[-1].base_offset:  # the active segment fills up first
        return config.retention_bytes + max(0, config.segment_bytes - segments[-1].size_bytes)
    later_bytes = sum(segment.size_bytes for segment in segments if segment.base_offset > offset)
    return max(0, config.retention_bytes - later_bytes)


def last_append_ms(log: LogState) -> int:
    """Return the time of the last append to a log that is not empty; after a restart, of its newest record."""
    last = log.segments[-1]
    return last.modified_ms if last.modified_ms >= 0 else last.max_timestamp


def age_ms(segment: Segment, config: LogConfig, wall_ms: int) -> int:
    """Return a segment's age. The local part of a tiered log is at least as old as its last append."""
    latest = latest_ms(segment, wall_ms)
    if config.tiering is not None and 0 <= segment.modified_ms < latest:
        return wall_ms - segment.modified_ms
    return wall_ms - latest


def latest_ms(segment: Segment, wall_ms: int) -> int:
    """Return the time of a segment's newest record; without timestamps, of its last append as far as is known."""
    if segment.max_timestamp >= 0:
        # A segment has `spans` only if its batch headers are not trusted.
        # Batches with a wrong max_timestamp may be much newer than the headers say.
        return (
            segment.max_timestamp
            if segment.spans is None
            else max(segment.max_timestamp, segment.modified_ms)
        )
    return segment.modified_ms if segment.modified_ms >= 0 else wall_ms
