"""Truncation: the removal of records at the end of a log, or of all records.

Memory changes first, so that no reader gets the records. Then whole segments are deleted, newest first and each
durably, so that a crash leaves no gap. The remaining segment's file is truncated last. The caller may ask for
copies of the removed batches, which are called cut files (`cut_files.py`). Source: Kafka's `UnifiedLog`.

The journal is the write-ahead log that all logs of a broker share. A swap is the replacement of segments by
compaction. A link is an entry of a segment's `.chain` file, with a running checksum of the batches (the chain).

Other state that refers to offsets is lowered before the files change: the node's record of how far the log is
synced (`durable_ends`), the offset below which compaction has removed tombstones (`removals`), and how far the
records of erased keys are gone (`erasure`). A recovery point is a pending save of the indexes and the producers.
"""

from contextlib import suppress

from rafka.core.effects import Sync, SyncDir, Truncate
from rafka.core.errors import DISK_FULL, CorruptRecord, ErrorCode, StorageError
from rafka.core.log import cut_files, file_deletion, log_start
from rafka.core.log.compaction import swap
from rafka.core.log.directory import ensure, make
from rafka.core.log.formats.chain import NO_PRODUCERS, UNKNOWN
from rafka.core.log.formats.checkpoint import CLEANED_UP_TO, LOG_START, log_start_text, replace
from rafka.core.log.formats.producer_snapshot import states_in
from rafka.core.log.formats.txn_index import TXN_INDEX
from rafka.core.log.producer_table import ProducerStateEntry
from rafka.core.log.read import index_loader, offsets, search
from rafka.core.log.recovery import recovery_point
from rafka.core.log.recovery.producer_search import search_producers
from rafka.core.log.segment import DERIVED_SUFFIXES, BatchLocation, Segment, file_name
from rafka.core.log.state import NEVER, LogState
from rafka.core.record.batch import Header
from rafka.core.script import Script, until
from rafka.core.types import NO_ANSWER, File

NOT_COPIED = ErrorCode.REPLICA_NOT_AVAILABLE
"""The result of a truncation that could not write its copy of the records. The log is unchanged."""
START_PASSED = ErrorCode.OFFSET_OUT_OF_RANGE
"""The result of a truncation whose offset was deleted while it waited. The log is unchanged, and needs `restart_at`."""


def truncate_to(
    log: LogState, offset: int, copies: str | None = None, *, needs_copy: bool = True
) -> Script[ErrorCode | None]:
    """Remove the batch that holds `offset` and all later batches.

    If the batches are to be kept in cut files, `copies` is the prefix of their paths. If `needs_copy` is false, a
    full disk does not stop the truncation, since space may come back only after this replica has caught up.

    No write may be queued, in flight or in the journal, and the log takes no append until the script ends.
    """
    assert log.leave_journal()
    assert offset >= log.log_start_offset
    assert not log.head.queue
    assert not log.head.in_flight
    log.is_truncating = True  # set before the first read, so that no other removal starts
    try:
        return (yield from _while_online(log, _truncate_to(log, offset, copies, needs_copy=needs_copy)))
    finally:
        log.is_truncating = False


def restart_at(
    log: LogState, offset: int, copies: str | None = None, producers: bytes = b""
) -> Script[ErrorCode | None]:
    """Empty the log and start it at `offset`, because the leader's records do not continue it.

    `copies` is as in `truncate_to`, and `producers` is a snapshot of the producer state at `offset`.

    No write may be queued, in flight or in the journal, and the log takes no append until the script ends. A crash
    leaves the old log, a prefix of it, or an empty log at `offset`.
    """
    assert log.leave_journal()
    assert not log.head.queue
    assert not log.head.in_flight
    log.is_truncating = True
    # Appends are refused until `retry_at`.
    retry_at, log.retry_at = log.retry_at, NEVER
    try:
        refused = yield from _while_online(log, _restart(log, offset, copies, states_in(producers) or {}))
    except StorageError as error:
        return _go_offline(log, error)
    finally:
        log.is_truncating = False
    log.retry_at = retry_at
    return refused


def _truncate_to(
    log: LogState, offset: int, copies: str | None, *, needs_copy: bool
) -> Script[ErrorCode | None]:
    location: BatchLocation | None = None
    # The lookup and the copy take several turns. Both are repeated if the segments have changed meanwhile.
    while (
        location is None
        or log.compaction.is_swapping
        or log.start_checkpoint.updates
        or not offsets.is_current(log, location)
    ):
        yield from _wait_for_segment_changes(log)
        if offset >= log.log_end_offset:
            log.epochs.truncate(log.log_end_offset)  # drops an epoch without records
            return None
        lookup_result = offsets.find(log, offset) or (yield from offsets.lookup(log, offset))
        if isinstance(lookup_result, ErrorCode):
            return lookup_result
        location = lookup_result
        if copies is not None:
            try:
                yield from cut_files.copy_from(log, location, copies)
            except StorageError as error:
                if error.errno in DISK_FULL and not needs_copy:
                    log.out.note("error", "cut records not kept", log=log.directory, reason=str(error))
                elif offsets.is_current(log, location):
                    log.out.note_failure("error", "log not cut", error, log=log.directory, reason=str(error))
                    return ErrorCode.KAFKA_STORAGE_ERROR if error.op == "read" else NOT_COPIED
    if not log.is_copying:  # this node appended the last batches as the leader
        cut_segments = log.segments[log.segment_index(location.base_offset) :]
        log.traffic.discarded(sum(segment.size_bytes for segment in cut_segments) - location.position)
    # Appends are refused until `retry_at`.
    retry_at, log.retry_at = log.retry_at, NEVER
    try:
        yield from _truncate(log, location, offset, copies)
    except (StorageError, CorruptRecord) as error:
        return _go_offline(log, error)
    log.retry_at = retry_at
    return None


def _truncate(log: LogState, location: BatchLocation, offset: int, copies: str | None) -> Script[None]:
    """Truncate the log at a batch: first in memory, then in the files, and finally in the producer state."""
    end, position = location.base_offset, location.position
    kept_count = log.segment_index(end) + 1
    if end < log.log_start_offset:  # the batch is partly deleted already, so no batch remains
        end, kept_count = log.log_start_offset, 0
    yield from recovery_point.wait_for_save(log)
    recovery_point.abandon(log, end)
    chain = log.seed
    if kept_count:
        # If compaction left a gap before the batch, the log ends before the gap, which has nothing to read.
        chain, before = yield from search.chain_before(log, log.segments[kept_count - 1], position)
        end = max(min(before, offset), log.log_start_offset)
    yield from _lower_durable_end(log, end)
    if log.compaction.first_dirty_offset > end:
        yield from _reset_cleaner_offset(log)
    yield from log.removals.truncate(log.directory, end, log.attempt)
    # If the cut files may have records of erased keys, erasure must start over, so that it rewrites them too.
    copies_covered = copies is not None and end < offsets.covered_offset(log)
    yield from log.erasure.truncate(log.directory, -1 if copies_covered else end)
    idle = _idle_producers(log, end)
    yield from _reopen_transactions(log, end)
    if kept_count:
        yield from _load_between_saves(log, log.segments[kept_count - 1])
        recovery_point.abandon(log, end)  # a rebuild of the indexes may have left a point unsaved
    log.points.snapshot = (UNKNOWN, 0)
    removed_segments = log.segments[kept_count:]
    log.keep_segments(kept_count)
    if log.active is not None:
        log.active.mark_unsaved()
        log.active.truncate(position, end, chain)
        log.active.link(end)
        # `checked` has one bit for the range before each link. The lookup has checked the last range.
        log.active.checked |= 1 << (len(log.active.link_positions) - 1)
    log.rewind(end)
    log.mark_written()
    if not kept_count:  # under flush=os the next segment would wait for the sync of one that is gone
        log.head.mark_synced(end)
    yield from cut_files.remove_segments(log, removed_segments, copies)
    if log.active is not None:  # links and indexes first, because they cover the truncated batches
        derived = [file_name(log.active.base_offset, suffix) for suffix in DERIVED_SUFFIXES]
        if log.transactions is not None:
            derived.append(file_name(log.active.base_offset, TXN_INDEX))
        yield from file_deletion.remove(log, derived)
        ensure((yield SyncDir(log.directory)))
        ensure((yield Truncate(log.active.file, position)))
        ensure((yield Sync(log.active.file, NO_ANSWER)))
    yield from _read_producers(log, min(end, location.base_offset), idle)
    if log.active is not None:
        yield from recovery_point.save_now(log, log.active, end, is_end=False)
    else:
        with suppress(StorageError):  # as in a save, a full disk does not fail the truncation
            yield from log_start.save_producers(log, end)


def _load_between_saves(log: LogState, segment: Segment) -> Script[None]:
    """Load all of a segment's indexes, and return while no save runs that cannot be cancelled."""
    yield from index_loader.load(log, segment, with_times=True)
    while recovery_point.is_busy(log):
        yield from recovery_point.wait_for_save(log)
        yield from index_loader.load(log, segment, with_times=True)  # a save evicts what it has written


def _restart(
    log: LogState, offset: int, copies: str | None, states: dict[int, ProducerStateEntry]
) -> Script[None]:
    if offset <= log.log_end_offset:
        yield from _lower_durable_end(log, 0)
    yield from _wait_for_segment_changes(log)
    yield from log.erasure.truncate(log.directory, -1)
    yield from recovery_point.wait_for_save(log)
    recovery_point.abandon(log, 0)
    removed_segments = list(log.segments)
    is_above = offset > log.log_end_offset
    log.clear(offset, states)
    log.invalidate_lookups()
    log.mark_durable()
    log.points.snapshot = (NO_PRODUCERS, 0)
    if log.compaction.first_dirty_offset >= 0:
        yield from _reset_cleaner_offset(log)
    if not log.has_directory:
        failed = yield from make(log.directory, log.identity[0])
        if failed is not None:
            ensure(failed)
        log.mark_directory_created()
    if not is_above:  # old segments at or above the new start offset must go before the checkpoint is written
        yield from file_deletion.delete_pending(log)  # those files would be part of a log that starts earlier
        yield from cut_files.remove_segments(log, removed_segments, copies)
    yield from log.removals.truncate(log.directory, offset, log.attempt)
    if states:
        yield from log_start.save_producers(log, offset)
    start = File(f"{log.directory}/{LOG_START}")
    yield from replace(start, log_start_text(log.directory, offset), log.attempt())
    log.start_checkpoint.offset = offset
    if is_above:
        yield from file_deletion.remove_segments(log, removed_segments)


def _read_producers(log: LogState, end: int, idle: dict[int, ProducerStateEntry]) -> Script[None]:
    """Rebuild the producer state at `end` from memory or, where that has no batch left, from batch headers."""
    unknown = {
        producer_id: append_ms
        for producer_id, append_ms in log.producers.truncate(end).items()
        if producer_id not in idle
    }
    if log.transactions is not None and log.active is not None:
        for producer in log.transactions.open:
            # A snapshot has the transactions of known producers only.
            if log.producers.epoch_of(producer) < 0:
                unknown.setdefault(producer, log.active.modified_ms)
    rebuilt = yield from search_producers(log, unknown)
    log.producers.restore(idle | rebuilt)


def _idle_producers(log: LogState, end: int) -> dict[int, ProducerStateEntry]:
    """Return the producers whose state is just a marker that is known to lie below `end`."""
    transactions = log.transactions
    if transactions is None or end < transactions.settled_offset:
        return {}
    marked = {producer for offset, producer, _ in transactions.ended if offset >= end}
    return {
        producer_id: state
        for producer_id, state in log.producers.without_batches().items()
        if producer_id not in marked
    }


def _reopen_transactions(log: LogState, end: int) -> Script[None]:
    """Find the transactions that were open at `end`, if markers below `settled_offset` are about to be truncated.

    Memory can undo only later markers, so this reads all batch headers.
    """
    transactions = log.transactions
    if transactions is None or end >= transactions.settled_offset:
        return
    first_offsets: dict[int, int] = {}

    def take(header: Header) -> bool:
        if header.base_offset >= end:
            return True
        if header.resets_producers:
            first_offsets.clear()
        elif header.is_control:
            first_offsets.pop(header.producer_id, None)
        elif header.is_transactional:
            first_offsets.setdefault(header.producer_id, header.base_offset)
        return False

    for segment in log.segments[: log.segment_index(end - 1) + 1]:
        yield from search.find_header(log, segment, 0, take)
    transactions.open, transactions.settled_offset = first_offsets, end
    transactions.ended.clear()


def _lower_durable_end(log: LogState, offset: int) -> Script[None]:
    """Take the batches from `offset` on out of the record, so that a torn write in their place is not taken for
    damage.
    """
    if log.durable_ends is not None:
        yield from log.durable_ends.lower(log.identity, offset, log.log_end_offset)


def _reset_cleaner_offset(log: LogState) -> Script[None]:
    """Mark the whole log as dirty, durably: records that replace compacted ones are not compacted."""
    log.compaction.first_dirty_offset = -1
    yield from file_deletion.remove(log, [CLEANED_UP_TO])
    ensure((yield SyncDir(log.directory)))


def _while_online(log: LogState, script: Script[ErrorCode | None]) -> Script[ErrorCode | None]:
    """Run a script until the log goes offline. From then on the file names may belong to another log."""
    return until(lambda: log.is_offline, script, ErrorCode.KAFKA_STORAGE_ERROR)


def _wait_for_segment_changes(log: LogState) -> Script[None]:
    """Wait until no swap and no update of the log start offset is in progress."""
    yield from swap.wait_for_swap(log)
    while log.start_checkpoint.updates:
        yield SyncDir(log.directory)


def _go_offline(log: LogState, error: StorageError | CorruptRecord) -> ErrorCode:
    log.go_offline()
    log.out.note("error", "log offline", log=log.directory, reason=str(error))
    log.out.moved.append(log)
    return ErrorCode.KAFKA_STORAGE_ERROR
