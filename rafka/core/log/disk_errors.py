"""A full or failing disk under an append.

A Write that fails for lack of space rolls the log back to the last written batch, in memory and in the file. Appends
are refused for RETRY_NS and until the file is truncated, then tried again.

Every other failure takes the log offline, because the content of the file is unknown from then on (fsyncgate). Reads
continue. Only a new recovery, which reads and checks the batches, brings the log back. Source: KAFKA-10778.

`log.head` has the log's end offsets and its queued and issued writes. A token identifies a disk operation in
flight, and NO_ANSWER means that there is none. The journal is the write-ahead log that all logs of the broker
share.
"""

from errno import ENOENT

from rafka.core.effects import Sync, Truncate
from rafka.core.errors import DISK_FULL, ErrorCode
from rafka.core.events import DiskEvent, Failed, Synced
from rafka.core.log.recovery import recovery_point
from rafka.core.log.state import LogState
from rafka.core.types import NO_ANSWER, File, Now, Token

RETRY_NS = 1_000_000_000
"""How long appends are refused after the disk was full."""


def on_failed(log: LogState, event: Failed, now: Now) -> None:
    """Handle a failed effect of the writer or of a rollback."""
    is_in_flight = any(chunk.token == event.token for chunk in log.head.in_flight)
    if event.op == "write" and not is_in_flight:
        return  # the rollback of an earlier write covered it
    if event.errno == ENOENT and event.op in ("sync", "truncate") and _is_unwritten(log, event.file):
        _forget_absent(log, event.token)
        return
    fail(log, event, now, may_retry=event.op == "write")


def fail(log: LogState, event: Failed, now: Now, *, may_retry: bool) -> None:
    """Roll back if the disk is full and the operation may be retried; otherwise take the log offline."""
    if log.is_offline:
        return
    log.failed = ErrorCode.KAFKA_STORAGE_ERROR
    # This tells the node that the log's state has changed.
    log.out.moved.append(log)
    log.out.note_failure(
        "error", "log failed", event, file=event.file, op=event.op, errno=event.errno, text=event.text
    )
    if may_retry and event.errno in DISK_FULL:
        _roll_back(log, now)
    else:
        log.go_offline()


def _roll_back(log: LogState, now: Now) -> None:
    """Return to the last written batch, in memory and in the file. No later batch was acknowledged."""
    head = log.head
    if log.journal is not None:
        log.journal.is_disk_full = True
    end = head.written_offset
    log.rewind(end)
    log.retry_at = now.mono + RETRY_NS
    log.drop_pending_batches()
    head.queue.clear()
    log.producers.roll_back(end)
    recovery_point.discard_above(log, end)
    if not head.in_flight:  # the creation of the directory failed
        log.keep_segments(0)
        return
    failed_segment = head.in_flight[0].segment
    # Only a leader has counted these bytes as produced.
    if not log.is_copying:
        log.traffic.discarded(sum(write.size_bytes for write in head.in_flight))
    head.in_flight.clear()
    log.keep_segments(log.segments.index(failed_segment) + 1)
    position = 0 if failed_segment.base_offset == end else head.written_position
    failed_segment.truncate(position, end, head.written_chain)
    # `unnamed` is a segment whose directory entry is not synced yet.
    if failed_segment is head.unnamed and failed_segment.size_bytes == 0:
        head.unnamed = None
    head.rollback_token = log.out.token(log)
    log.out.effects.append(Truncate(failed_segment.file, failed_segment.size_bytes, head.rollback_token))


def continue_rollback(log: LogState, event: DiskEvent) -> None:
    """Sync the truncation before the next write: a later segment could survive a crash that undoes it."""
    head = log.head
    if isinstance(event, Synced):
        head.rollback_token = NO_ANSWER
    else:
        head.rollback_token = log.out.token(log)
        log.out.effects.append(Sync(event.file, head.rollback_token))


def _is_unwritten(log: LogState, file: File) -> bool:
    """Return whether no write to `file` is known to have succeeded, so that it may not exist."""
    newest = log.segments[-1] if log.segments else None
    return newest is not None and newest.file == file and newest.base_offset >= log.head.written_offset


def _forget_absent(log: LogState, token: Token) -> None:
    """Stop waiting for the Sync or Truncate of a file that was never created. Its Write reports the cause."""
    head = log.head
    if token == head.rollback_token:
        head.rollback_token = NO_ANSWER
    elif token == head.sync_token:
        head.forget_sync()
