"""Record batches, magic 2, by their header: the only part of a client's batch that the hot path looks at.

    0  base_offset        int64   overwritten by the leader (outside the CRC)
    8  length             int32   bytes that follow this field: 49 and up
   12  leader_epoch       int32   overwritten by the leader (outside the CRC)
   16  magic              int8    2
   17  crc                uint32  CRC-32C of everything from byte 21
   21  attributes         int16   bits 0–2 codec, 3 timestamp type, 4 transactional, 5 control, 6 delete horizon
   23  last_offset_delta  int32
   27  base_timestamp     int64
   35  max_timestamp      int64
   43  producer_id        int64   -1: not idempotent
   51  producer_epoch     int16
   53  base_sequence      int32
   57  count              int32   records; then the records, compressed as one block if a codec is set
   61

Source: KIP-98, "Message Format"; Kafka's `DefaultRecordBatch`.
"""

from collections.abc import Sequence
from struct import Struct

from rafka.core.errors import CorruptRecord
from rafka.core.record.crc32c import summed
from rafka.core.record.varint import write_field, write_varint
from rafka.core.types import Buffer
from rafka.speedups import hot

HEADER_BYTES = 61
LENGTH_OVERHEAD = 12
"""The bytes that `length` does not count: base_offset and length themselves."""
CRC_STARTS = 21
"""The position of the first byte that the CRC covers, which is that of `attributes`."""
MAGIC = 2

CODEC_MASK = 0x07
ENCRYPTED = 0x07
"""The codec of a batch of `encryption.py`. Clients neither send nor receive it."""
LOG_APPEND_TIME = 0x08
TRANSACTIONAL = 0x10
CONTROL = 0x20
DELETE_HORIZON = 0x40
"""base_timestamp is the time from which compaction may remove the batch's tombstones."""
NO_TIMESTAMP = -1

_header = Struct(">qiibIhiqqqhii")
fields = _header.unpack_from
"""Unpacks all thirteen fields, for loops that avoid building a Header."""
_place = Struct(">qii")
_base_offset = Struct(">q")
_epoch = Struct(">i")
_offset_delta = Struct(">i")
_start = Struct(">qi")
_crc = Struct(">I")
_attributes = Struct(">H")
assert _header.size == HEADER_BYTES
_NO_HEADER = bytes(HEADER_BYTES)


@hot
class Header:
    """The fixed fields at the start of one batch.

    The class has hand-written slots because one is created for every batch of every request.
    """

    __slots__ = (
        "attributes",
        "base_offset",
        "base_sequence",
        "base_timestamp",
        "count",
        "crc",
        "last_offset_delta",
        "leader_epoch",
        "length",
        "magic",
        "max_timestamp",
        "producer_epoch",
        "producer_id",
    )

    base_offset: int
    length: int
    leader_epoch: int
    magic: int
    crc: int
    attributes: int
    last_offset_delta: int
    base_timestamp: int
    max_timestamp: int
    producer_id: int
    producer_epoch: int
    base_sequence: int
    count: int

    @hot
    def __init__(self, data: Buffer, position: int = 0) -> None:
        (
            self.base_offset,
            self.length,
            self.leader_epoch,
            self.magic,
            self.crc,
            self.attributes,
            self.last_offset_delta,
            self.base_timestamp,
            self.max_timestamp,
            self.producer_id,
            self.producer_epoch,
            self.base_sequence,
            self.count,
        ) = _header.unpack_from(data, position)

    @property
    @hot
    def size_bytes(self) -> int:
        """The whole batch, with its first twelve bytes."""
        return self.length + LENGTH_OVERHEAD

    @property
    @hot
    def last_offset(self) -> int:
        """The offset of its last record."""
        return self.base_offset + self.last_offset_delta

    @property
    @hot
    def codec(self) -> int:
        """The compression codec; see `compression.py`."""
        return self.attributes & CODEC_MASK

    @property
    def is_log_append_time(self) -> bool:
        """Whether its records bear the broker's time (max_timestamp) instead of their own."""
        return self.attributes & LOG_APPEND_TIME != 0

    @property
    @hot
    def lacks_max_timestamp(self) -> bool:
        """Whether max_timestamp is unset although the records have timestamps, as Sarama before 1.45.1 sends it."""
        return self.max_timestamp < 0 <= self.base_timestamp

    @property
    @hot
    def is_intact(self) -> bool:
        """Whether compaction has left it as it was appended."""
        return self.count == self.last_offset_delta + 1 and self.attributes & DELETE_HORIZON == 0

    @property
    @hot
    def is_transactional(self) -> bool:
        """Whether it belongs to a transaction."""
        return self.attributes & TRANSACTIONAL != 0

    @property
    @hot
    def is_control(self) -> bool:
        """Whether its records are markers, not data."""
        return self.attributes & CONTROL != 0

    @property
    @hot
    def is_filler(self) -> bool:
        """Whether it takes up offsets, but has nothing for a consumer (`log/erasure/consumer_view.py`)."""
        return not self.count or self.resets_producers

    @property
    @hot
    def resets_producers(self) -> bool:
        """Whether it is the marker at which a log forgets all producers (`PRODUCER_RESET` of `marker.py`)."""
        return self.producer_id < 0 and self.attributes & (CONTROL | TRANSACTIONAL) == CONTROL | TRANSACTIONAL


Batch = tuple[memoryview, Header]
"""One whole batch and its header."""


@hot
def check(data: memoryview, position: int = 0) -> Header:
    """Check the batch that begins at `position` – length, magic, CRC – and return its header.

    Raises CorruptRecord if it does not fit into `data`, is not magic 2, or has a wrong CRC or a negative count.
    """
    if len(data) - position < HEADER_BYTES:
        raise CorruptRecord(position, "the data ends inside a batch header")
    header = Header(data, position)
    if header.magic != MAGIC:
        raise CorruptRecord(position, f"magic {header.magic}, not 2")
    end = position + header.length + LENGTH_OVERHEAD
    if header.length < HEADER_BYTES - LENGTH_OVERHEAD or end > len(data):
        raise CorruptRecord(position, f"length {header.length} does not fit")
    if summed(data[position + CRC_STARTS : end], 0) != header.crc:
        raise CorruptRecord(position, "the CRC does not match")
    if header.last_offset_delta < 0 or header.count < 0:
        raise CorruptRecord(position, "a negative count")
    return header


def split(data: memoryview) -> list[Batch]:
    """Cut a buffer of consecutive batches into whole, checked batches; no bytes are copied.

    Raises CorruptRecord at the first batch that fails `check`.
    """
    size = len(data)
    header = check(data)
    end = header.length + LENGTH_OVERHEAD
    if end == size:  # nearly always: producers send one batch a partition
        return [(data, header)]
    batches = [(data[:end], header)]
    while end < size:
        start = end
        header = check(data, start)
        end = start + header.length + LENGTH_OVERHEAD
        batches.append((data[start:end], header))
    return batches


@hot
def size_at(data: Buffer, position: int) -> tuple[int, int]:
    """Return (base_offset, whole size in bytes) of the batch at `position`; at least 12 bytes must be there."""
    base_offset, length = _start.unpack_from(data, position)
    return base_offset, length + LENGTH_OVERHEAD


def patch(view: memoryview | bytearray, base_offset: int, epoch: int) -> None:
    """Set a batch's base offset and leader epoch in place. The CRC does not cover them."""
    _base_offset.pack_into(view, 0, base_offset)
    _epoch.pack_into(view, 12, epoch)


@hot
def place(view: memoryview, base_offset: int, epoch: int) -> None:
    """Like `patch`, in one struct call: the length field in between is rewritten from the view's length."""
    _place.pack_into(view, 0, base_offset, len(view) - LENGTH_OVERHEAD, epoch)


def stamp(view: memoryview | bytearray, wall_ms: int, timestamp_type: int = LOG_APPEND_TIME) -> Header:
    """Set max_timestamp and the timestamp type (0: CreateTime) in place, and update the CRC."""
    (attributes,) = _attributes.unpack_from(view, CRC_STARTS)
    _attributes.pack_into(view, CRC_STARTS, attributes & ~LOG_APPEND_TIME | timestamp_type)
    _base_offset.pack_into(view, 35, wall_ms)  # max_timestamp, which is an int64 too
    _crc.pack_into(view, 17, summed(memoryview(view)[CRC_STARTS:], 0))
    return Header(view)


def set_last_offset_delta(batch: bytearray, last_offset_delta: int) -> None:
    """Change in place where a batch's offsets end, and update the CRC."""
    _offset_delta.pack_into(batch, 23, last_offset_delta)
    _crc.pack_into(batch, 17, summed(memoryview(batch)[CRC_STARTS:], 0))


def batch_of_pairs(
    pairs: Sequence[tuple[bytes, bytes | None]],
    timestamp: int,
    attributes: int = 0,
    producer_id: int = -1,
    producer_epoch: int = -1,
    base_sequence: int = -1,
) -> bytearray:
    """Build an uncompressed batch from keys and values that the broker itself writes.

    `builder.py` describes the layout of a record. Its general builder costs four times as much.
    """
    assert pairs
    batch = bytearray(_NO_HEADER)
    for delta, (key, value) in enumerate(pairs):
        record = bytearray(b"\0\0")  # attributes, timestamp delta
        write_varint(record, delta)
        write_field(record, key)
        write_field(record, value)
        record += b"\0"  # no headers
        write_varint(batch, len(record))
        batch += record
    length, count = len(batch) - LENGTH_OVERHEAD, len(pairs)
    _header.pack_into(
        batch, 0, 0, length, -1, MAGIC, 0, attributes, count - 1, timestamp, timestamp,
        producer_id, producer_epoch, base_sequence, count,
    )  # fmt: skip
    _crc.pack_into(batch, 17, summed(memoryview(batch)[CRC_STARTS:], 0))
    return batch
