"""The scan of a segment during recovery: it checks each batch and keeps the longest valid prefix.

A segment is first written only after the previous one is synced. So an invalid batch in the last segment is a torn
write, which is truncated with a warning. In an earlier segment it is corruption of acknowledged data, and the log is
not opened: CorruptRecord, never a silent truncation.

The scanned part of the last segment is rewritten byte for byte before it is synced. After a failed sync in an earlier
process the kernel may consider pages clean that never reached the disk, and a sync alone would then report success
for data that a power failure loses (fsyncgate).
"""

from collections.abc import Callable
from zlib import crc32

from rafka.core.effects import Read, Sync, SyncDir, Truncate, Write
from rafka.core.errors import DISK_FULL, CorruptRecord, StorageError
from rafka.core.log.directory import ROOT, data_of, ensure
from rafka.core.log.segment import RELATIVE_OFFSET_MAX, Segment
from rafka.core.record.batch import HEADER_BYTES, LENGTH_OVERHEAD, MAGIC, Header, check, size_at
from rafka.core.record.validate import MAGIC_AT
from rafka.core.script import Script
from rafka.core.types import NO_ANSWER, File

READ_BYTES = 1 << 20
PIECE_BYTES = 32 << 10
"""How much is rewritten at a time on a full disk. Even the smallest reserve (`core/reserve.py`) allows that."""
BATCH_BYTES_MAX = 1 << 30
"""A larger length is corruption, and is not read."""
OLD_FORMAT = "records in a format from before Kafka 0.11, which Rafka cannot read"

BatchHandler = Callable[[Segment, Header, memoryview], None]


def scan(
    segment: Segment, end: int, next_offset: int, take: BatchHandler, *, again: bool
) -> Script[CorruptRecord | None]:
    """Check the batches after the segment's current end and pass them to `take`. Return the first error, if any.

    `end` is the size of the file, and `next_offset` is the lowest valid base offset. With `again`, the valid
    batches are written back to the file, for the reason that the module gives.
    """
    length = READ_BYTES
    while (position := segment.size_bytes) < end:
        length = min(length, end - position)
        loaded = yield Read(segment.file, position, length)
        view = memoryview(data_of(loaded))
        corruption, valid_bytes = None, 0
        try:
            while (size := _size_within(view, valid_bytes)) is not None:
                batch = view[valid_bytes : valid_bytes + size]
                header = check(batch)
                _in_order(header, segment, next_offset)
                next_offset = header.last_offset + 1
                take(segment, header, batch)
                valid_bytes += size
            if valid_bytes == 0:
                length = _longer(view, end - position)
        except CorruptRecord as error:
            reason = OLD_FORMAT if is_old_message(view[valid_bytes:]) else error.reason
            corruption = CorruptRecord(segment.size_bytes, reason)
        if valid_bytes and again:
            yield from _write_again(segment.file, position, view[:valid_bytes])
        if corruption is not None:
            return corruption
        length = length if valid_bytes == 0 else READ_BYTES
    return None


def _write_again(file: File, position: int, data: memoryview) -> Script[None]:
    """Write bytes over themselves.

    A file system that copies on write needs free space for that, and frees the old blocks only at a sync.
    """
    try:
        ensure((yield Write(file, position, [data])))
    except StorageError as error:
        if error.errno not in DISK_FULL:
            raise
        for start in range(0, len(data), PIECE_BYTES):
            ensure((yield Write(file, position + start, [data[start : start + PIECE_BYTES]])))
            ensure((yield Sync(file, NO_ANSWER)))


def is_old_message(data: memoryview) -> bool:
    """Return whether `data` begins with an intact message of magic 0 or 1, which no torn write can produce."""
    # Such a message has an offset, a length, and a CRC-32 of everything from the magic byte on.
    if len(data) <= MAGIC_AT or data[MAGIC_AT] >= MAGIC:
        return False
    size = size_at(data, 0)[1]
    crc = int.from_bytes(data[LENGTH_OVERHEAD:MAGIC_AT])
    return MAGIC_AT < size <= len(data) and crc32(data[MAGIC_AT:size]) == crc


def make_durable(segment: Segment, directory: File, *, cut: bool) -> Script[None]:
    """Make the last segment's name and recovered bytes durable, before any of them is acknowledged."""
    if cut:
        ensure((yield Truncate(segment.file, segment.size_bytes)))
    ensure((yield Sync(segment.file, NO_ANSWER)))
    yield from make_name_durable(segment, directory)


def make_name_durable(segment: Segment, directory: File) -> Script[None]:
    """Sync the directories above a segment, unless a recovery point was saved for it, which implies a durable name."""
    if segment.saved is None:
        ensure((yield SyncDir(directory)))
        ensure((yield SyncDir(ROOT)))


def _in_order(header: Header, segment: Segment, next_offset: int) -> None:
    """Raise CorruptRecord if a batch lies where a later one is due: a stale or misdirected write.

    No CRC covers the offset: damage may also have made it larger than a segment can hold.
    """
    is_too_far = header.last_offset - segment.base_offset > RELATIVE_OFFSET_MAX
    if header.base_offset < next_offset or is_too_far:
        raise CorruptRecord(0, f"offset {header.base_offset} where {next_offset} is due")


def _size_within(view: memoryview, position: int) -> int | None:
    """Return the size of the batch at `position`; None unless all of it is in `view`."""
    if len(view) - position < HEADER_BYTES:
        return None
    size = size_at(view, position)[1]
    if not HEADER_BYTES <= size <= BATCH_BYTES_MAX:
        raise CorruptRecord(position, f"a batch of {size} bytes")
    return size if position + size <= len(view) else None


def _longer(view: memoryview, left: int) -> int:
    """Return the read size that covers the first batch; `left` is the rest of the file."""
    size = size_at(view, 0)[1] if len(view) >= HEADER_BYTES else HEADER_BYTES
    if size > left or len(view) >= size:
        raise CorruptRecord(0, "the file ends inside a batch")
    return size
