"""The records of a transaction, encoded as they are produced. `core/record/builder.py` has the format.

The library's producer keeps objects and a result for each record, which costs more than most topologies do.
"""

from collections import deque
from collections.abc import Iterable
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
_LENGTH_BYTES: Final = 3


class _Varints(dict[int, bytes]):
    """Encodes numbers, and remembers the small ones."""

    def __missing__(self, number: int) -> bytes:
        out = bytearray()
        write_varint(out, number)
        if -(1 << 12) <= number < 1 << 16:
            self[number] = bytes(out)
        return bytes(out)


_VARINTS: Final = _Varints()


class OutgoingBatch:
    """Encoded records that lack only their batch's header."""

    def __init__(self, time: int) -> None:
        self.base_time = self.max_time = time
        self.count = 0
        self.body = bytearray()

    def framed(self, identity: tuple[int, int], sequence: int, codec: int, codecs: Codecs | None) -> bytes:
        """Return the batch as it is sent. identity: the producer's id and epoch."""
        body = self.body if codec == NONE or codecs is None else codecs.compress(codec, self.body, None)
        times = self.base_time, self.max_time
        checked = _AFTER_CRC.pack(codec | TRANSACTIONAL, self.count - 1, *times, *identity, sequence, self.count) + body
        length = CRC_STARTS - LENGTH_OVERHEAD + len(checked)
        return _BEFORE_CRC.pack(0, length, -1, MAGIC, crc32c(checked)) + checked


class PartitionOutput:
    """The batches for one partition, in order. limit: the size of a batch, unless one record is larger."""

    def __init__(self, limit: int) -> None:
        self.batches: deque[OutgoingBatch] = deque()
        self.limit = limit

    def add(self, rows: Iterable[OutputRow]) -> int:
        """Append records, and return their size."""
        varints, join, limit = _VARINTS, b"".join, self.limit - HEADER_BYTES - _LENGTH_BYTES
        batch = self.batches[-1] if self.batches else OutgoingBatch(0)
        body, count, size, last, stamp = batch.body, batch.count, -len(batch.body), None, b""
        for key, value, headers, time in rows:
            while True:
                if time != last:
                    if not count:
                        batch.base_time = batch.max_time = time
                        self.batches.append(batch)
                    last, stamp = time, b"\0" + varints[time - batch.base_time]
                record = join(
                    (
                        stamp,
                        varints[count],
                        _NULL if key is None else varints[len(key)] + key,
                        _NULL if value is None else varints[len(value)] + value,
                        _encoded(headers) if headers else _NO_HEADERS,
                    )
                )
                if len(body) + len(record) <= limit or not count:
                    break
                batch.count, size, batch = count, size + len(body), OutgoingBatch(time)
                body, count, last = batch.body, 0, None
            if time > batch.max_time:  # noqa: PLR1730 – a call of max would cost a tenth of the loop
                batch.max_time = time
            body += varints[len(record)]
            body += record
            count += 1
        batch.count = count
        return size + len(body)

    def halve(self) -> None:
        """Encode all batches again, at half the size of the first."""
        batches, self.batches = self.batches, deque()
        self.limit = (HEADER_BYTES + len(batches[0].body)) // 2
        for batch in batches:
            self.add(row[:4] for row in rows_of(batch.framed((-1, -1), -1, NONE, None)))


def _encoded(headers: Headers) -> bytes:
    parts = [_VARINTS[len(headers)]]
    for name, content in headers:
        for field in (name.encode(), content):
            parts.append(_NULL if field is None else _VARINTS[len(field)] + field)
    return b"".join(parts)
