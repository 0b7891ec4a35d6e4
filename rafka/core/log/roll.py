"""Segment rolls: when the active segment is closed and a new one starts.

A segment is rolled when the next batch would make it larger than segment.bytes, when one of its indexes is full
(segment.index.bytes), or when it is older than segment.ms. Age is the time from the largest timestamp of the first
batch to that of the next batch; if the first batch has no timestamp, the wall clock decides. On a compacted topic
max.compaction.lag.ms shortens segment.ms, because the active segment is never compacted.

A compacted log is also rolled by age without an append (`is_overdue`), so that compaction keeps its deadlines on a
quiet topic. Other logs need no such roll: retention deletes an expired active segment too.

The *chain* is a running checksum over all batches of the log, which each segment continues. The *journal* is the
write-ahead log that all logs of the broker share. A rolled segment `is_kept` once its indexes are saved.

Sources: Kafka's `LogSegment.shouldRoll`, `LogConfig.maxSegmentMs`.
"""

from rafka.core.config import LogConfig
from rafka.core.log import writer
from rafka.core.log.formats.chain import BEGINS_ANEW, TIMES_VALIDATED
from rafka.core.log.formats.index import OFFSET_ENTRY_BYTES, TIME_ENTRY_BYTES
from rafka.core.log.recovery import recovery_point
from rafka.core.log.segment import RELATIVE_OFFSET_MAX, Segment
from rafka.core.log.state import LogState
from rafka.core.record.batch import Header
from rafka.core.types import MonoNs, Now
from rafka.speedups import hot


@hot
def segment_for(log: LogState, header: Header, offset: int, wall_ms: int) -> Segment:
    """Return the segment that takes the batch at `offset`, after a roll if one is due."""
    segment = log.active
    if segment is None or (segment.size_bytes and _must_roll(segment, header, offset, log.config, wall_ms)):
        segment = _begin_segment(log, log.log_end_offset)
        # The log's alarm deletes the files that are due.
        log.out.alarms.set(log.tick, MonoNs(0))
    if header.lacks_max_timestamp:
        segment.distrust_times()
    segment.modified_ms = wall_ms
    if segment.begun_ms < 0:
        _estimate_start(segment, wall_ms)
    return segment


def roll_now(log: LogState) -> None:
    """Close the last segment now. The new segment is empty, and gets its file with its first write."""
    previous = log.segments[-1]
    assert previous.size_bytes > 0
    _begin_segment(log, log.log_end_offset).modified_ms = previous.modified_ms


def is_overdue(log: LogState, wall_ms: int) -> bool:
    """Return whether the cleaner needs the active segment of a compacted log, because a deadline has passed.

    The segment's age counts from its first append, since records may have timestamps from long ago.
    """
    segment = log.active
    if segment is None or not segment.size_bytes:
        return False
    # A compacted segment becomes the active one at a restart, if nothing was appended after it.
    if log.compaction.first_dirty_offset > segment.base_offset and log.is_past_horizon(wall_ms):
        return True
    if segment.begun_ms < 0:
        _estimate_start(segment, wall_ms)
    is_dirty = log.compaction.first_dirty_offset < log.log_end_offset
    return is_dirty and wall_ms - segment.begun_ms > roll_ms(segment, log.config)


def roll_if_possible(log: LogState, now: Now) -> bool:
    """Close the active segment, unless it is empty or the log takes no appends now. Return whether it was closed."""
    if log.active is None or not log.active.size_bytes or not _is_available(log, now):
        return False
    roll_now(log)
    return True


def finish_roll(log: LogState, now: Now) -> None:
    """Make the last rolled segment ready for the cleaner, without waiting for the next append to do so.

    The segment must be synced, have its indexes saved, and have no entries in the journal. A call starts whatever
    is missing, so it may be repeated.
    """
    if len(log.segments) < 2 or log.segments[-1].size_bytes or not _is_available(log, now):
        return
    rolled = log.segments[-2]
    if not rolled.is_kept and not log.erasure.is_rewriting:
        writer.sync_segment(log, now)
        recovery_point.save_end(log, rolled, now)
    log.leave_journal()


def _is_available(log: LogState, now: Now) -> bool:
    return log.refuses(now) is None and not (log.is_truncating or log.is_damaged)


def _estimate_start(segment: Segment, wall_ms: int) -> None:
    """Set the time of a segment's first append. For a segment from before a restart, only its first batch tells."""
    has_timestamp = segment.size_bytes > 0 and segment.first_timestamp >= 0
    segment.begun_ms = min(wall_ms, segment.first_timestamp) if has_timestamp else wall_ms


def _begin_segment(log: LogState, offset: int) -> Segment:
    previous = log.segments[-1] if log.segments else None
    if previous is not None:
        # This recovery point saves the closed segment's indexes once the segment is synced.
        log.points.unsynced += (recovery_point.take(log, previous, offset, is_end=True),)
    segment = Segment(log.directory, offset, log.head.written_chain if previous is None else previous.chain)
    segment.flags = TIMES_VALIDATED
    if previous is None and offset > 0:
        # No earlier segment leads up to this one, so recovery has no chain to compare with its start.
        segment.flags |= BEGINS_ANEW
    log.active = segment
    log.segments.append(segment)
    return segment


@hot
def _must_roll(segment: Segment, header: Header, offset: int, config: LogConfig, wall_ms: int) -> bool:
    """Return whether the batch at `offset` needs a new segment; `segment` is active and not empty."""
    if segment.first_timestamp >= 0:
        age_ms = header.max_timestamp - segment.first_timestamp
    else:
        age_ms = wall_ms - segment.begun_ms if segment.begun_ms >= 0 else 0
    return (
        segment.size_bytes + header.size_bytes > config.segment_bytes
        or age_ms > roll_ms(segment, config)
        or offset + header.last_offset_delta - segment.base_offset > RELATIVE_OFFSET_MAX
        or segment.offset_bytes > config.segment_index_bytes - OFFSET_ENTRY_BYTES
        # The last entry of the time index is reserved for the roll.
        or segment.time_bytes > config.segment_index_bytes - 2 * TIME_ENTRY_BYTES
    )


@hot
def roll_ms(segment: Segment, config: LogConfig) -> int:
    """Return the age at which a segment is rolled.

    The jitter comes from the checksum chain at the segment's start: it differs between partitions and between
    segments, and a restart does not change it.
    """
    age_ms = config.segment_ms
    if config.cleanup_compact and config.max_compaction_lag_ms > 0:
        age_ms = min(age_ms, config.max_compaction_lag_ms)
    return (
        age_ms - segment.start % min(config.segment_jitter_ms, age_ms) if config.segment_jitter_ms else age_ms
    )
