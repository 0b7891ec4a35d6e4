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
    HEADER_BYTES,
    LENGTH_OVERHEAD,
    MAGIC,
    TRANSACTIONAL,
)
from rafka.core.record.compression import NONE, Codecs
from rafka.core.record.crc32c import summed
from rafka.core.record.reader import rows_of
from rafka.core.record.values import pack_values
from rafka.core.record.varint import write_varint
from rafka.core.shape import value
from rafka.core.types import Buffer
from rafka.speedups import hot

_FRONT = Struct(">qiibI")
"""The first fields of a header: base offset, length, leader epoch, magic and CRC."""
_COVERED = Struct(">hiqqqhii")
"""The other fields, which the CRC covers: attributes, last offset delta, first and latest timestamp, the producer's id,
epoch and sequence, and the number of records.
"""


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


@hot
class EncodedRecords:
    """Records that lack only their batch's header, as `columns.py` encodes them. Times are in ms."""

    @hot
    def __init__(self, time: int) -> None:
        self.base_time = self.max_time = time
        self.count = 0
        self.body = bytearray()

    @hot
    def __len__(self) -> int:
        return self.count


@hot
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
    encoded = (
        records
        if isinstance(records, EncodedRecords)
        else _encoded(records, timestamp, None if end_offset is None else base_offset)
    )
    body: Buffer = encoded.body
    if codec != NONE:
        assert codecs is not None
        body = codecs.compress(codec, body, level)
    attributes = codec | (TRANSACTIONAL if transactional else 0) | (CONTROL if control else 0)
    last_delta = encoded.count - 1 if end_offset is None else end_offset - 1 - base_offset
    covered = _COVERED.pack(
        attributes,
        last_delta,
        encoded.base_time,
        encoded.max_time,
        producer_id,
        producer_epoch,
        base_sequence,
        encoded.count,
    )
    return _with_crc(base_offset, leader_epoch, covered, body)


def empty_batch(start: int, end: int) -> bytearray:
    """Build a batch without records, like those that compaction leaves. It takes a reader past its offsets."""
    return _with_crc(start, -1, _COVERED.pack(NONE, end - start - 1, -1, -1, -1, -1, -1, 0), b"")


@hot
def _with_crc(base_offset: int, leader_epoch: int, covered: bytes, body: Buffer) -> bytearray:
    length = HEADER_BYTES - LENGTH_OVERHEAD + len(body)
    crc: int = summed(body, summed(covered, 0))
    batch = bytearray(_FRONT.pack(base_offset, length, leader_epoch, MAGIC, crc))
    batch += covered
    batch += body
    return batch


def records_of(batch: Buffer, codecs: Codecs | None = None) -> list[Record]:
    """Read the records of one checked batch; the decompressed size is bounded.

    Raises CorruptRecord if the records do not match the header, or are compressed and `codecs` is None.
    """
    return [Record(*row) for row in rows_of(batch, codecs)]


def _encoded(
    records: Sequence[Record] | Sequence[bytes], timestamp: int, base_offset: int | None
) -> EncodedRecords:
    """Encode records. With a `base_offset`, they keep their own offsets."""
    encoded = EncodedRecords(timestamp)
    encoded.count = len(records)
    if isinstance(records[0], bytes):
        encoded.body += pack_values(cast("Sequence[bytes]", records))
        return encoded
    full_records = cast("Sequence[Record]", records)
    times = [timestamp if record.timestamp is None else record.timestamp for record in full_records]
    encoded.base_time, encoded.max_time = times[0], max(times)
    encoded.body = _records(full_records, times, base_offset)
    return encoded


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
