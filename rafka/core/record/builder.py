"""Builds whole batches from records, and reads them back: for clients, the controller, compaction and tests.

The records follow the batch's header. All their numbers are zigzag varints, except for the attributes byte:

    length, attributes int8 (0), timestamp delta, offset delta, key length (-1: null), key,
    value length (-1: null), value, header count, then per header: key length, key, value length, value

Source: KIP-98, "Message Format"; Kafka's `DefaultRecord`.
"""

from collections.abc import Sequence
from struct import Struct
from typing import cast

from rafka.core.record.batch import (
    CONTROL,
    CRC_STARTS,
    HEADER_BYTES,
    LENGTH_OVERHEAD,
    MAGIC,
    TRANSACTIONAL,
)
from rafka.core.record.compression import NONE, Codecs
from rafka.core.record.crc32c import crc32c
from rafka.core.record.reader import rows_of
from rafka.core.record.values import pack_values
from rafka.core.record.varint import write_varint
from rafka.core.shape import value
from rafka.core.types import Buffer

_header = Struct(">qiibIhiqqqhii")


@value
class Record:
    """One record of a batch."""

    key: bytes | None
    value: bytes | None
    headers: tuple[tuple[str, bytes | None], ...] = ()
    timestamp: int | None = None
    """In ms. None stands for the timestamp that is passed to `build_batch`."""
    offset: int = -1
    """The record's offset if it was read from a batch; otherwise -1."""


class EncodedRecords:
    """Records that lack only their batch's header, as `columns.py` encodes them. Times are in ms."""

    def __init__(self, time: int) -> None:
        self.base_time = self.max_time = time
        self.count = 0
        self.body = bytearray()

    def __len__(self) -> int:
        return self.count


def build_batch(  # noqa: PLR0913 – a batch header has that many fields
    records: Sequence[Record] | Sequence[bytes] | EncodedRecords,
    *,
    timestamp: int,
    base_offset: int = 0,
    codec: int = NONE,
    codecs: Codecs | None = None,
    level: int | None = None,
    leader_epoch: int = -1,
    producer_id: int = -1,
    producer_epoch: int = -1,
    base_sequence: int = -1,
    transactional: bool = False,
    control: bool = False,
    end_offset: int | None = None,
) -> bytearray:
    """Build one batch. A codec other than none needs `codecs`.

    `records` may be plain values as bytes, which is much faster for many records. `timestamp` is in ms, and is used
    for the records that have none of their own.

    The records are numbered from `base_offset`, unless `end_offset` is given. They then keep their own offsets, and
    the batch spans all offsets from `base_offset` up to `end_offset`, as a batch does after compaction.
    """
    assert records, "an empty batch is only ever left behind by compaction"
    times, body = _packed(records, timestamp, None if end_offset is None else base_offset)
    if codec != NONE:
        assert codecs is not None
        body = codecs.compress(codec, body, level)
    attributes = codec | (TRANSACTIONAL if transactional else 0) | (CONTROL if control else 0)
    batch = bytearray(HEADER_BYTES)
    count = len(records)
    last_delta = count - 1 if end_offset is None else end_offset - 1 - base_offset
    numbers = (last_delta, times[0], max(times), producer_id, producer_epoch, base_sequence, count)
    length = HEADER_BYTES - LENGTH_OVERHEAD + len(body)
    _header.pack_into(batch, 0, base_offset, length, leader_epoch, MAGIC, 0, attributes, *numbers)
    batch += body
    # The CRC is at bytes 17 to 20, and covers everything after it.
    batch[17:CRC_STARTS] = crc32c(memoryview(batch)[CRC_STARTS:]).to_bytes(4, "big")
    return batch


def empty_batch(start: int, end: int) -> bytearray:
    """Build a batch without records, like those that compaction leaves. It takes a reader past its offsets."""
    batch = bytearray(HEADER_BYTES)
    # The last offset delta, two timestamps, the producer's id, epoch and sequence, and the number of records.
    numbers = (end - start - 1, -1, -1, -1, -1, -1, 0)
    _header.pack_into(batch, 0, start, HEADER_BYTES - LENGTH_OVERHEAD, -1, MAGIC, 0, NONE, *numbers)
    batch[17:CRC_STARTS] = crc32c(memoryview(batch)[CRC_STARTS:]).to_bytes(4, "big")
    return batch


def records_of(batch: Buffer, codecs: Codecs | None = None) -> list[Record]:
    """Read the records of one checked batch; the decompressed size is bounded.

    Raises CorruptRecord if the records do not match the header, or are compressed and `codecs` is None.
    """
    return [Record(*row) for row in rows_of(batch, codecs)]


def _packed(
    records: Sequence[Record] | Sequence[bytes] | EncodedRecords, timestamp: int, base_offset: int | None
) -> tuple[list[int], bytes | bytearray]:
    """Return timestamps that start with the first and include the latest, and the encoded records.

    With a `base_offset`, the records keep their own offsets.
    """
    if isinstance(records, EncodedRecords):
        return [records.base_time, records.max_time], records.body
    if isinstance(records[0], bytes):
        return [timestamp], pack_values(cast("Sequence[bytes]", records))
    full_records = cast("Sequence[Record]", records)
    times = [timestamp if record.timestamp is None else record.timestamp for record in full_records]
    return times, _records(full_records, times, base_offset)


def _records(records: Sequence[Record], times: list[int], base_offset: int | None) -> bytearray:
    out = bytearray()
    for delta, record in enumerate(records):
        encoded = bytearray(1)  # attributes: none are defined
        write_varint(encoded, times[delta] - times[0])
        write_varint(encoded, delta if base_offset is None else record.offset - base_offset)
        _write_bytes(encoded, record.key)
        _write_bytes(encoded, record.value)
        write_varint(encoded, len(record.headers))
        for name, content in record.headers:
            _write_bytes(encoded, name.encode())
            _write_bytes(encoded, content)
        write_varint(out, len(encoded))
        out += encoded
    return out


def _write_bytes(out: bytearray, content: bytes | None) -> None:
    if content is None:
        out.append(1)  # the varint of -1
        return
    write_varint(out, len(content))
    out += content
