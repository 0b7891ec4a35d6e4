"""Bulk decoding of a batch into tuples or plain values; an object per record would double the cost.

Most length fields take one or two bytes, which is inline; `read_varint` does the rest. `builder.py` has the layout.
"""

import re
from functools import cache

from rafka.core.errors import CorruptRecord
from rafka.core.record.batch import HEADER_BYTES, LOG_APPEND_TIME, Header
from rafka.core.record.compression import NONE, Codecs
from rafka.core.record.varint import read_varint
from rafka.core.shape import value
from rafka.core.types import Buffer

Headers = tuple[tuple[str, bytes | None], ...]
RecordRow = tuple[bytes | None, bytes | None, Headers, int, int]
"""Key, value, headers, timestamp in ms, offset: the fields of a Record, in its order."""

UNPACKED_BYTES_MAX = 256 << 20
"""The largest decompressed size of a batch; a larger one is refused as corrupt."""
TIMES = 1 << 63
"""A timestamp has 64 bits and wraps on overflow, as in Java."""
NULL = 1
"""The varint of -1, the length of a null field."""


@value
class RecordTails:
    """Records as three columns. A tail is a record's key, value and headers, as a batch encodes them."""

    tails: list[bytes]
    times: list[int]
    offsets: list[int]


def rows_of(batch: Buffer, codecs: Codecs | None = None, limit: int = UNPACKED_BYTES_MAX) -> list[RecordRow]:
    """Read the records of one checked batch; the decompressed size is at most `limit` bytes.

    Raises CorruptRecord if the records do not match the header, or are compressed and `codecs` is None.
    """
    header = Header(batch)
    data = _body(batch, header, codecs, limit)
    try:
        rows, end = _rows(data, header, header.count)
    except IndexError as error:
        raise CorruptRecord(len(data), "the data ends inside a record") from error
    if end != len(data):
        raise CorruptRecord(end, "bytes after the last record")
    return rows


def rows_in(data: bytes, header: Header, count: int) -> list[RecordRow]:
    """Read some consecutive records of a batch, which a `RecordStream` has found. Raises CorruptRecord."""
    try:
        return _rows(data, header, count)[0]
    except IndexError as error:
        raise CorruptRecord(len(data), "the data ends inside a record") from error


def values_of(batch: Buffer, codecs: Codecs | None = None) -> list[bytes | None]:
    """Read only the values of one checked batch; other fields are not validated. Raises CorruptRecord."""
    header = Header(batch)
    data = _body(batch, header, codecs)
    short = _short_record().findall(data)
    if len(short) == header.count and short and short[-1]:
        return [field[1:] for field in short]
    try:
        values, end = _values(data, header.count)
    except IndexError as error:
        raise CorruptRecord(len(data), "the data ends inside a record") from error
    if end != len(data):
        raise CorruptRecord(end, "bytes after the last record")
    return values


def tails_of(batch: Buffer, codecs: Codecs | None = None) -> RecordTails:
    """Read the records of one checked batch without looking into their tails. Raises CorruptRecord."""
    header = Header(batch)
    data = _body(batch, header, codecs)
    try:
        found, end = _tails(data, header)
    except IndexError as error:
        raise CorruptRecord(len(data), "the data ends inside a record") from error
    if end != len(data):
        raise CorruptRecord(end, "the last record does not end with the data")
    if header.attributes & LOG_APPEND_TIME:
        found.times[:] = [header.max_timestamp] * header.count
    elif found.times and not -TIMES <= min(found.times) <= max(found.times) < TIMES:
        found.times[:] = [(time + TIMES) % (2 * TIMES) - TIMES for time in found.times]
    return found


def fields_in(tail: bytes) -> tuple[bytes | None, bytes | None, Headers]:
    """Return the key, value and headers of a tail. Raises CorruptRecord."""
    key, at = _bytes(tail, 0, len(tail))
    content, at = _bytes(tail, at, len(tail))
    return key, content, _headers(tail, at, len(tail))[0]


@cache
def _short_record() -> re.Pattern[bytes]:
    """Match a record without headers whose key and value are under 64 bytes: twice as fast as `_values`.

    The group is the value with its length byte. Any other record matches with all that follows and an empty group.
    """
    varint = rb"[\x80-\xff]*+."
    field = b"|".join(rb"\x%02x.{%d}+" % (2 * size, size) for size in range(64))
    return re.compile(rb"%b.%b%b(?:\x01|%b)(%b)\x00|.+" % (varint, varint, varint, field, field), re.DOTALL)


def _body(batch: Buffer, header: Header, codecs: Codecs | None, limit: int = UNPACKED_BYTES_MAX) -> bytes:
    body: Buffer = memoryview(batch)[HEADER_BYTES : header.size_bytes]
    if header.codec != NONE:
        if codecs is None:
            raise CorruptRecord(0, f"codec {header.codec} and nothing to unpack it with")
        body = codecs.decompress(header.codec, body, limit)
    return bytes(body)


def _rows(data: bytes, header: Header, count: int) -> tuple[list[RecordRow], int]:
    base_offset, base_time = header.base_offset, header.base_timestamp
    late = header.max_timestamp if header.attributes & LOG_APPEND_TIME else None
    rows: list[RecordRow] = []
    add, earliest = rows.append, -TIMES
    at = 0
    for _ in range(count):
        start = at
        if (size := data[at]) < 0x80:
            end = (at := at + 1) + (size >> 1)
        elif (more := data[at + 1]) < 0x80 and not size & 1:
            end = (at := at + 2) + ((size & 0x7F | more << 7) >> 1)
        else:
            end, at = _end(data, at)
        time = data[at + 1]  # behind the attributes
        if time < 0x80:
            time, at = time >> 1 ^ -(time & 1), at + 2
        elif (more := data[at + 2]) < 0x80:
            time, at = (time & 0x7F | more << 7) >> 1 ^ -(time & 1), at + 3
        elif (most := data[at + 3]) < 0x80:
            time, at = (time & 0x7F | (more & 0x7F) << 7 | most << 14) >> 1 ^ -(time & 1), at + 4
        else:
            time, at = read_varint(data, at + 1)
        offset = data[at]
        if offset < 0x80:
            offset, at = offset >> 1, at + 1
        elif (more := data[at + 1]) < 0x80:
            offset, at = (offset & 0x7F | more << 7) >> 1, at + 2
        elif (most := data[at + 2]) < 0x80:
            offset, at = (offset & 0x7F | (more & 0x7F) << 7 | most << 14) >> 1, at + 3
        else:
            offset, at = _offset_delta(data, at)
        if (size := data[at]) == NULL:
            key, at = None, at + 1
        elif size > 0x7F:
            key, at = _bytes(data, at, end)
        else:
            key = data[at + 1 : (at := at + 1 + (size >> 1))]
        if not (size := data[at]) & 0x81:
            value: bytes | None = data[at + 1 : (at := at + 1 + (size >> 1))]
        elif not size & 1 and (more := data[at + 1]) < 0x80:
            value = data[at + 2 : (at := at + 2 + ((size & 0x7F | more << 7) >> 1))]
        else:
            value, at = _bytes(data, at, end)
        headers, at = _headers(data, at, end) if data[at] else ((), at + 1)
        if at != end:
            raise CorruptRecord(start, "a record whose length is not its content's")
        time = base_time + time if late is None else late
        if not earliest <= time < TIMES:  # the broker may have validated only the header
            time = (time + TIMES) % (2 * TIMES) - TIMES
        add((key, value, headers, time, base_offset + offset))
    return rows, at


def _values(data: bytes, count: int) -> tuple[list[bytes | None], int]:
    values: list[bytes | None] = []
    add = values.append
    end = 0
    for _ in range(count):
        end, at = _end(data, end) if data[end] > 0x7F else (end + 1 + (data[end] >> 1), end + 1)
        at += 1  # attributes
        while data[at] > 0x7F:  # timestamp
            at += 1
        at += 1
        while data[at] > 0x7F:  # offset
            at += 1
        if (size := data[at + 1]) == NULL:
            at += 2
        else:
            _, at = _bytes(data, at + 1, end)
        if (size := data[at]) > 0x7F or size & 1:
            value, at = _bytes(data, at, end)
        else:
            value = data[at + 1 : (at := at + 1 + (size >> 1))]
        if at >= end:
            raise CorruptRecord(at, "a field longer than its record")
        add(value)
    return values, end


def _tails(data: bytes, header: Header) -> tuple[RecordTails, int]:
    base_offset, base_time, has_gaps = (
        header.base_offset,
        header.base_timestamp,
        header.count <= header.last_offset_delta,
    )
    tails: list[bytes] = []
    times: list[int] = []
    offsets: list[int] = (
        [] if has_gaps else list(range(base_offset, base_offset + min(header.count, len(data))))
    )
    end = 0
    for _ in range(header.count):
        if not (size := data[end]) & 0x81:
            end = (at := end + 2) + (size >> 1) - 1
        elif not size & 1 and (more := data[end + 1]) < 0x80:
            end = (at := end + 3) + ((size & 0x7F | more << 7) >> 1) - 1
        else:
            end, at = _end(data, end)
            at += 1  # attributes
        if (time := data[at]) < 0x80:
            time, at = time >> 1 ^ -(time & 1), at + 1
        else:
            time, at = read_varint(data, at)
        times.append(base_time + time)
        if has_gaps:
            offset, at = _offset_delta(data, at)
            offsets.append(base_offset + offset)
        else:
            while data[at] > 0x7F:
                at += 1
            at += 1
        tails.append(data[at:end])
    return RecordTails(tails, times, offsets), end


def _end(data: bytes, at: int) -> tuple[int, int]:
    """Return where the record that begins here ends, and where its attributes are."""
    length, start = read_varint(data, at)
    if length < 1 or start + length > len(data):
        raise CorruptRecord(at, f"a record of {length} bytes")
    return start + length, start


def _offset_delta(data: bytes, at: int) -> tuple[int, int]:
    """Read a delta of 32 bits. With a wider one, a record's offset might not fit in 64."""
    delta, end = read_varint(data, at)
    if not -1 << 31 <= delta < 1 << 31:
        raise CorruptRecord(at, "an offset delta of more than 32 bits")
    return delta, end


def _bytes(data: bytes, at: int, end: int) -> tuple[bytes | None, int]:
    length, start = read_varint(data, at)
    if length < 0:
        return None, start
    if start + length > end:
        raise CorruptRecord(at, "a field longer than its record")
    return data[start : start + length], start + length


def _headers(data: bytes, at: int, end: int) -> tuple[Headers, int]:
    count, at = read_varint(data, at)
    if not 0 <= count <= end - at:
        raise CorruptRecord(at, f"{count} record headers")
    headers: list[tuple[str, bytes | None]] = []
    for _ in range(count):
        start = at
        name, at = _bytes(data, at, end)
        content, at = _bytes(data, at, end)
        if name is None:
            raise CorruptRecord(start, "a record header without a key")
        headers.append((name.decode(errors="replace"), content))  # Java replaces invalid UTF-8 too
    return tuple(headers), at
