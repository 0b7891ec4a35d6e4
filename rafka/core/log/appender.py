"""Appends to a partition's log: assigning offsets to batches, and queueing the batches for the disk.

Only memory changes here. `writer.py` writes and syncs the queue, and `disk_errors.py` rolls an append back if the
disk is full. A *mirrored* log is the copy of a partition of another cluster, and keeps that partition's offsets and
leader epochs.

Sources: KIP-98, KIP-101; Kafka's `UnifiedLog`.
"""

from collections.abc import Sequence

from rafka.core.log import roll
from rafka.core.log.formats.chain import PREFIX_BYTES
from rafka.core.log.segment import Segment
from rafka.core.log.state import LogState, PendingWrite
from rafka.core.record.batch import CODEC_MASK, ENCRYPTED, TRANSACTIONAL, Batch, Header, place
from rafka.core.record.compression import ZSTD
from rafka.core.record.crc64 import summed
from rafka.core.types import Now


def lead(log: LogState, epoch: int) -> None:
    """Record that leader epoch `epoch` starts at the log end offset, even if it never gets a record.

    Otherwise a replica with records of an epoch in between would not learn that they diverge from this log. A
    mirrored log records nothing here: it has only the epochs of its source, which reveal a divergence just as well.
    """
    log.is_copying = False
    if epoch > log.epochs.latest and not log.config.is_mirrored:
        _begin_epoch(log, epoch, log.log_end_offset)


def append(log: LogState, batches: Sequence[Batch], leader_epoch: int, now: Now) -> int:
    """Append validated batches and return the offset of the first record.

    Each view is a whole, writable batch, which the log now owns. It is durable once durable_offset has passed it. The
    caller has checked `refuses`, `lacks_key` and, for idempotence, `producers.check`.
    """
    assert log.refuses(now) is None
    log.is_copying = False
    first_offset = offset = log.log_end_offset
    if leader_epoch > log.epochs.latest:
        _begin_epoch(log, leader_epoch, offset)
    for batch in batches:
        view, header = batch
        place(view, offset, leader_epoch)
        if log.config.encryption_key_ids and not header.is_control:
            view, header = log.encrypt(view)
        segment = roll.segment_for(log, header, offset, now.wall)
        last_offset = offset + header.last_offset_delta
        _enqueue(log, segment, view, offset, last_offset, header.max_timestamp)
        log.producers.update(header, offset, now.wall)
        if header.attributes & TRANSACTIONAL:
            log.track_transactions().update(view, header, offset)
        offset = last_offset + 1
    return first_offset


def append_plain(log: LogState, view: memoryview, header: Header, leader_epoch: int, now: Now) -> bool:
    """Append one batch on the fast path. Its bytes already have the log end offset and the leader epoch.

    The result is False if the batch is unusual, if it may need a new segment or a new leader epoch, or if the log
    refuses appends. Nothing has changed then, and the caller must take the general path.
    """
    if not 0 <= header.attributes <= ZSTD:  # it has an attribute other than a codec
        return False
    limits = log.roll_limits
    if limits is None or limits.segment is not log.active or limits.config is not log.config:
        limits = log.roll_limits = roll.limits_of(log.active, log.config, log.epochs.latest)
        if limits is None:
            return False
    segment, offset, max_timestamp = limits.segment, log.log_end_offset, header.max_timestamp
    last_offset = offset + header.last_offset_delta
    if (
        segment.size_bytes + len(view) > limits.end
        or not 0 <= max_timestamp <= limits.latest
        or last_offset > limits.last_offset_max
        or leader_epoch != limits.epoch
        or log.is_offline
        or log.rollback_token
        or now.mono < log.retry_at
    ):
        log.roll_limits = None
        return False
    segment.modified_ms = now.wall
    _enqueue(log, segment, view, offset, last_offset, max_timestamp)
    log.producers.update(header, offset, now.wall)
    return True


def append_as_follower(log: LogState, batches: Sequence[Batch], now: Now, *, is_leader: bool = False) -> None:
    """Append validated batches from the leader with their offsets, leader epochs and bytes unchanged.

    Each batch starts at the log end offset, or after a gap that the leader's compaction left, and its epoch is not
    below the latest. An offset in a gap belongs to the next batch, so there are no gaps between segments.

    `is_leader` is set by the leader of a mirrored log, which copies from another cluster. Its batches arrive
    unencrypted. Their gaps do not raise the removal offset (`compaction/removals.py`), because no follower can have
    a record that this leader never received.
    """
    assert log.refuses(now) is None
    log.is_copying = not is_leader
    for batch in batches:
        view, header = batch
        # The usual batch follows the last one without a gap, and has all its records.
        is_usual = header.base_offset == log.log_end_offset and header.count == header.last_offset_delta + 1
        if is_usual and append_plain(log, view, header, header.leader_epoch, now):
            continue
        if is_leader and log.config.encryption_key_ids and header.count and not header.is_control:
            view, header = log.encrypt(view)
        offset, log_end_offset = header.base_offset, log.log_end_offset
        assert offset >= log_end_offset, "an offset is not appended twice"
        assert header.leader_epoch >= log.epochs.latest, "epochs do not go back"
        if header.leader_epoch > log.epochs.latest:
            _begin_epoch(log, header.leader_epoch, offset)
        segment = roll.segment_for(log, header, offset, now.wall)
        if header.attributes & CODEC_MASK == ENCRYPTED:
            log.has_copied_encrypted = True
        # A gap or a batch with missing records shows that compaction got here before this replica did.
        if log.needs_originals and (offset > log_end_offset or not header.is_intact):
            log.mark_altered(max(log.altered_offset, offset if header.is_intact else header.last_offset + 1))
        if not is_leader:
            log.removals.appended(header, log_end_offset)
        if offset > log_end_offset:
            log.tail.truncate(0)
            segment.dense = None  # both assume that a batch begins at the offset after the previous one
        _enqueue(log, segment, view, offset, header.last_offset, header.max_timestamp)
        log.producers.update(header, offset, now.wall)
        if header.attributes & TRANSACTIONAL:
            log.track_transactions().update(view, header, offset)


def _enqueue(
    log: LogState, segment: Segment, view: memoryview, offset: int, last_offset: int, max_timestamp: int
) -> None:
    """Add a batch that has its offset to the tail, the indexes, the checksum chain and the write queue."""
    queue = log.queue
    if queue and queue[-1].segment is segment:
        write = queue[-1]
    else:
        write = PendingWrite(segment, segment.size_bytes)
        queue.append(write)
    size_bytes = len(view)
    index_interval_bytes = log.config.index_interval_bytes
    position = segment.add(last_offset, size_bytes, max_timestamp, index_interval_bytes)
    log.tail.add(offset, position)
    # After a batch larger than the index interval, the next batch is indexed too. Within such a range a read finds
    # its batch from the index alone.
    if size_bytes > index_interval_bytes and segment.positions and segment.positions[-1] == position:
        segment.mark_dense(position)
    write.chain = segment.chain = summed(view[:PREFIX_BYTES], segment.chain)
    if segment.size_bytes >= segment.link_at:
        segment.link(last_offset + 1)
    write.buffers.append(view)
    write.size_bytes += size_bytes
    write.end_offset = log.log_end_offset = last_offset + 1


def _begin_epoch(log: LogState, epoch: int, offset: int) -> None:
    if log.epochs.latest >= 0:
        # A change of the leader epoch makes a recovery point due at once.
        log.points.due_at = 0
    log.epochs.begin(epoch, offset)
