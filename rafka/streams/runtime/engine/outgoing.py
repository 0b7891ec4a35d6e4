"""The records of a transaction, encoded as they are produced. `core/record/builder.py` has the format.

The library's producer keeps objects and a result for each record, which costs more than most topologies do.
"""

from bisect import bisect_right
from collections import deque
from collections.abc import Iterable, Sequence
from itertools import accumulate, repeat
from struct import Struct
from typing import Final

from rafka.core.record.batch import CRC_STARTS, HEADER_BYTES, LENGTH_OVERHEAD, MAGIC, TRANSACTIONAL
from rafka.core.record.compression import NONE, Codecs
from rafka.core.record.crc32c import crc32c
from rafka.core.record.reader import Headers, rows_of
from rafka.core.record.varint import write_varint
from rafka.streams.operators.operation import OutputRow

_BEFORE_CRC: Final = Struct(">qiibI")
_AFTER_CRC: Final = Struct(">hiqqqhii")
_NULL: Final = b"\x01"
_NO_HEADERS: Final = b"\0"
_NO_ATTRIBUTES: Final = b"\0"
_HEAD_BYTES: Final = 19
"""The most for a record's length, attributes, time and offset."""
_STEP: Final = 1024


class _Varints(dict[int, bytes]):
    """Encodes numbers, and remembers the small ones."""

    def __missing__(self, number: int) -> bytes:
        write_varint(out := bytearray(), number)
        data = bytes(out)
        if -(1 << 15) <= number < 1 << 16:
            self[number] = data
        return data


_VARINTS: Final = _Varints()


class OutgoingBatch:
    """Encoded records that lack only their batch's header."""

    def __init__(self, time: int) -> None:
        self.base_time = self.max_time = time
        self.count = 0
        self.body = bytearray()

    def framed(self, identity: tuple[int, int], sequence: int, codec: int, codecs: Codecs | None) -> bytes:
        """Return the batch as it is sent. identity: the producer's id and epoch, or -1 and -1 for none."""
        body = self.body if codec == NONE or codecs is None else codecs.compress(codec, self.body, None)
        times = self.base_time, self.max_time
        attributes = codec if identity[0] < 0 else codec | TRANSACTIONAL
        checked = _AFTER_CRC.pack(attributes, self.count - 1, *times, *identity, sequence, self.count) + body
        length = CRC_STARTS - LENGTH_OVERHEAD + len(checked)
        return _BEFORE_CRC.pack(0, length, -1, MAGIC, crc32c(checked)) + checked


class PartitionOutput:
    """The batches for one partition, in order. limit: the size of a batch, unless one record is larger."""

    def __init__(self, limit: int) -> None:
        self.batches: deque[OutgoingBatch] = deque()
        self.limit = limit

    def add(self, rows: Sequence[OutputRow]) -> int:
        """Append records, and return their size."""
        return sum(self._add_some(rows[at : at + _STEP]) for at in range(0, len(rows), _STEP))

    def _add_some(self, rows: Sequence[OutputRow]) -> int:
        """Encode a column at a time, which leaves the loops to C."""
        keys, values, headers, times = zip(*rows, strict=True)
        fields = (
            _fields(keys),
            _fields(values),
            map(_encoded, headers) if any(headers) else repeat(_NO_HEADERS),
        )
        tails, size = list(map(b"".join, zip(*fields, strict=False))), 0
        while tails:
            batch, count = self._room(tails, times[0])
            base, first, varint = batch.base_time, batch.count, _VARINTS.__getitem__
            deltas = map(varint, [time - base for time in times[:count]])
            numbers = map(varint, range(first, first + count))
            records = list(map(b"".join, zip(repeat(_NO_ATTRIBUTES), deltas, numbers, tails)))
            parts = records * 2
            parts[::2], parts[1::2] = map(varint, map(len, records)), records
            data = b"".join(parts)
            batch.body += data
            batch.count, batch.max_time = first + count, max(batch.max_time, *times[:count])
            tails, times, size = tails[count:], times[count:], size + len(data)
        return size

    def _room(self, tails: list[bytes], time: int) -> tuple[OutgoingBatch, int]:
        """Return the batch for the next records, and how many it takes."""
        taken = HEADER_BYTES + _HEAD_BYTES + len(tails[0])
        if not self.batches or taken + len(self.batches[-1].body) > self.limit:
            self.batches.append(OutgoingBatch(time))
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
            self.add([row[:4] for row in rows_of(batch.framed((-1, -1), -1, NONE, None))])


def _fields(contents: Iterable[bytes | None]) -> list[bytes]:
    varints = _VARINTS
    return [_NULL if content is None else varints[len(content)] + content for content in contents]


def _encoded(headers: Headers) -> bytes:
    fields = _fields(field for name, content in headers for field in (name.encode(), content))
    return b"".join([_VARINTS[len(headers)], *fields])
