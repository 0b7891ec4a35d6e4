"""Encodes many records at once, one column at a time, so that the loops run in C instead of Python.

A record's tail is its encoded key, value and headers: the part that does not depend on its batch. `builder.py`
describes the format.
"""

from bisect import bisect_right
from collections import deque
from collections.abc import Iterable, Sequence
from functools import cache
from itertools import accumulate, repeat
from operator import itemgetter, sub
from typing import Final, TypeVar, cast

from rafka.core.record.batch import HEADER_BYTES
from rafka.core.record.builder import EncodedRecords, build_batch
from rafka.core.record.reader import Headers, rows_of
from rafka.core.record.values import pack_values
from rafka.core.record.varint import write_varint
from rafka.core.shape import value

T = TypeVar("T")
FieldColumn = Sequence[bytes | None]
Row = tuple[bytes | None, bytes | None, Headers, int]
"""Key, value, headers, timestamp in ms."""
_NULL: Final = b"\x01"
_NO_HEADERS: Final = b"\0"
_NO_ATTRIBUTES: Final = b"\0"
_HEAD_BYTES: Final = 19
"""The most bytes that a record needs before its tail: its length, attributes, timestamp delta and offset delta."""
_STEP: Final = 1024
"""The number of rows that `BatchEncoder` encodes in one pass."""
_SHORT: Final = 2048
"""Keys and values below this size take the fast path, which looks their lengths up in a list."""
_TIME_OF: Final = itemgetter(3)


class _Varints(dict[int, bytes]):
    """A table of the varint of every number. It computes missing entries, and keeps those of small numbers."""

    def __missing__(self, number: int) -> bytes:
        zigzag = (number << 1) ^ (number >> 63)
        # A shortcut for the varints of three bytes that are too large to be kept.
        if 1 << 17 <= zigzag < 1 << 21:
            return bytes((zigzag & 0x7F | 0x80, zigzag >> 7 & 0x7F | 0x80, zigzag >> 14))
        write_varint(out := bytearray(), number)
        data = bytes(out)
        if -(1 << 16) <= number < 1 << 16:
            self[number] = data
        return data


_VARINTS: Final = _Varints()


class EncodedTails(list[bytes]):
    """A list that is passed in place of values, and holds the tails of whole records, already encoded and checked."""


@value
class RecordColumns:
    """Records as columns of equal length."""

    keys: FieldColumn | None
    """None if no record has a key."""
    values: FieldColumn
    headers: Sequence[Headers] | None
    """None if no record has headers."""
    timestamps: Sequence[int] | int
    """The timestamp of each record in ms, or one timestamp for all."""
    are_tails: bool = False
    """Whether `values` holds the tails of whole records, as an `EncodedTails` does."""

    def __len__(self) -> int:
        return len(self.values)

    def select(self, indices: Sequence[int]) -> "RecordColumns":
        """Return the records at these indices."""
        times = self.timestamps
        return RecordColumns(
            self.keys and _selected(self.keys, indices),
            _selected(self.values, indices),
            self.headers and _selected(self.headers, indices),
            times if isinstance(times, int) else _selected(times, indices),
            self.are_tails,
        )

    def encoded(self) -> EncodedRecords:
        """Encode all records for one batch. There must be at least one."""
        times, count = self.timestamps, len(self)
        batch = EncodedRecords(times if isinstance(times, int) else times[0])
        if self.are_tails:
            _append(
                batch, cast("list[bytes]", self.values), [times] * count if isinstance(times, int) else times
            )
        elif isinstance(times, int) and not (self.keys or self.headers or _has_null(self.values)):
            batch.body += pack_values(cast("Sequence[bytes]", self.values))
            batch.count = count
        else:
            tails = _tails(self.keys or [None] * count, self.values, self.headers or ())
            _append(batch, tails, [times] * count if isinstance(times, int) else times)
        return batch


class BatchEncoder:
    """Encodes the records for one partition into batches, as they arrive."""

    def __init__(self, limit: int) -> None:
        self.batches: deque[EncodedRecords] = deque()
        self.limit = limit
        """The largest size of a batch in bytes, unless a single record is larger."""

    def add(self, rows: Sequence[Row]) -> int:
        """Append records, and return their size."""
        return sum(self._add_some(rows[start : start + _STEP]) for start in range(0, len(rows), _STEP))

    def _add_some(self, rows: Sequence[Row]) -> int:
        return self._add_plain(rows) or self._add_any(rows)

    def _add_plain(self, rows: Sequence[Row]) -> int:
        """Append the rows in one pass, and return their size.

        Do nothing and return 0 unless all have a short key, a short value and no headers, and fit into one batch.
        """
        key, content, headers, time = rows[0]
        batch = self.batches[-1] if self.batches else EncodedRecords(time)
        room = self.limit - HEADER_BYTES - len(batch.body) - _HEAD_BYTES * len(rows)
        if key is None or content is None or headers or 2 * (len(key) + len(content)) * len(rows) > room:
            return 0
        encoded_lengths, join, times = _first_numbers(_SHORT), b"".join, list(map(_TIME_OF, rows))
        deltas = map(_VARINTS.__getitem__, map(sub, times, repeat(batch.base_time)))
        parts = zip(rows, deltas, _numbers(batch.count, len(rows)), strict=True)
        try:
            records = [
                join(
                    (
                        b"\0",
                        delta,
                        number,
                        encoded_lengths[len(key)],
                        key,
                        encoded_lengths[len(content)],
                        content,
                        b"\0",
                    )
                )
                for (key, content, headers, _), delta, number in parts
                if key is not None and content is not None and not headers
            ]
        except IndexError:  # a key or a value is too long for `encoded_lengths`
            return 0
        data = _sized(records)
        if len(records) < len(rows) or len(data) > room:
            return 0
        if not self.batches:
            self.batches.append(batch)
        batch.body += data
        batch.count += len(rows)
        batch.max_time = max(batch.max_time, *times)
        return len(data)

    def _add_any(self, rows: Sequence[Row]) -> int:
        """Append rows of any shape, in as many batches as they need, and return their size."""
        keys, values, headers, times = zip(*rows, strict=True)
        tails, size = _tails(keys, values, headers), 0
        while tails:
            batch, count = self._room(tails, times[0])
            size += _append(batch, tails, times[:count])
            tails, times = tails[count:], times[count:]
        return size

    def _room(self, tails: list[bytes], time: int) -> tuple[EncodedRecords, int]:
        """Return the batch for the next records, and how many it takes."""
        taken = HEADER_BYTES + _HEAD_BYTES + len(tails[0])
        if not self.batches or taken + len(self.batches[-1].body) > self.limit:
            self.batches.append(EncodedRecords(time))
        room = self.limit - HEADER_BYTES - len(self.batches[-1].body)
        if sum(map(len, tails)) + _HEAD_BYTES * len(tails) <= room:
            return self.batches[-1], len(tails)
        sizes = list(accumulate(len(tail) + _HEAD_BYTES for tail in tails))
        return self.batches[-1], max(bisect_right(sizes, room), 1)

    def halve(self) -> None:
        """Encode all batches again, at half the size of the first."""
        batches, self.batches = self.batches, deque()
        self.limit = (HEADER_BYTES + len(batches[0].body)) // 2
        for batch in batches:
            self.add([row[:4] for row in rows_of(build_batch(batch, timestamp=0))])


def tail_of(key: bytes | None, content: bytes | None, headers: Headers) -> bytes:
    """Return the part of a record that does not depend on its batch."""
    return _tails([key], [content], [headers])[0]


def _has_null(column: FieldColumn) -> bool:
    return not all(column) and None in column  # `all` is several times faster than the comparisons


def _selected(column: Sequence[T], indices: Sequence[int]) -> Sequence[T]:
    if isinstance(indices, range):
        return column[indices.start : indices.stop : indices.step]
    return list(map(column.__getitem__, indices))


def _tails(keys: FieldColumn, values: FieldColumn, headers: Sequence[Headers]) -> list[bytes]:
    """Return the part of each record that does not depend on its batch."""
    fields = _fields(keys), _fields(values), map(_encoded, headers) if any(headers) else repeat(_NO_HEADERS)
    return list(map(b"".join, zip(*fields, strict=False)))


def _append(batch: EncodedRecords, tails: list[bytes], times: Sequence[int]) -> int:
    """Append one record for each time, and return their size."""
    base, first, varint = batch.base_time, batch.count, _VARINTS.__getitem__
    deltas = map(varint, [time - base for time in times])
    data = _sized(
        list(map(b"".join, zip(repeat(_NO_ATTRIBUTES), deltas, _numbers(first, len(times)), tails)))
    )
    batch.body += data
    batch.count, batch.max_time = first + len(times), max(batch.max_time, *times)
    return len(data)


def _numbers(first: int, count: int) -> Iterable[bytes]:
    """Return consecutive offset deltas."""
    if first + count > 1 << 16:
        return map(_VARINTS.__getitem__, range(first, first + count))
    return _first_numbers(1 << (first + count - 1).bit_length())[first : first + count]


@cache
def _first_numbers(count: int) -> list[bytes]:
    """Return the varints of the numbers from 0 to before `count`."""
    return list(map(_VARINTS.__getitem__, range(count)))


def _sized(records: list[bytes]) -> bytes:
    """Return records, each after its length."""
    parts = records * 2
    parts[::2], parts[1::2] = map(_VARINTS.__getitem__, map(len, records)), records
    return b"".join(parts)


def _fields(contents: Iterable[bytes | None]) -> list[bytes]:
    """Encode each key or value with its length in front."""
    varints = _VARINTS
    return [_NULL if content is None else varints[len(content)] + content for content in contents]


def _encoded(headers: Headers) -> bytes:
    fields = _fields(field for name, content in headers for field in (name.encode(), content))
    return b"".join([_VARINTS[len(headers)], *fields])
