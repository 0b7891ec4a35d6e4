"""The records of APPEND's fast path: their batch and their hashes.

The results are those of `build_batch` and `record_hash`, whose modules have the layouts. Those take clients' values of
any type, so they cannot be compiled, and they cost several times as much.
"""

from binascii import hexlify
from hashlib import sha256
from struct import Struct
from typing import Final

from rafka.core.record.batch import CRC_STARTS, LENGTH_OVERHEAD, MAGIC
from rafka.core.record.crc32c import summed
from rafka.core.record.varint import write_varint

NO_TIME: Final = -1
_TABLED: Final = 1024
_uncovered = Struct(">qiibI").pack
_covered = Struct(">hiqqqhii").pack
"""A batch's header, before and behind the beginning of what its CRC covers."""
_hashed_start = Struct(">bqq").pack
_int32 = Struct(">i").pack


class ScannedRecord:
    """One record. headers: names and values, or None if it has none."""

    __slots__ = ("headers", "key", "time", "value")

    def __init__(self) -> None:
        self.time = NO_TIME
        self.key: bytes | None = None
        self.value: bytes | None = None
        self.headers: list[tuple[bytes, bytes | None]] | None = None

    def encoded(self, time_delta: int, offset_delta: int) -> bytes:
        """Return it as it lies in a batch."""
        key, content, headers = self.key, self.value, self.headers
        tail = b"\0"
        if headers is not None:
            tail = _varint(len(headers)) + b"".join([_stored(name) + _stored(one) for name, one in headers])
        fields = b"\0%b%b%b%b%b%b%b" % (
            _varint(time_delta), _varint(offset_delta),
            _varint(_length(key)), key or b"", _varint(_length(content)), content or b"", tail,
        )  # fmt: skip
        return _varint(len(fields)) + fields

    def hash_digits(self, offset: int, time: int) -> bytes:
        """Return its hash in hexadecimal."""
        key, content, headers = self.key, self.value, self.headers
        tail = b"\0\0\0\0"
        if headers is not None:
            tail = _int32(len(headers)) + b"".join([_hashed(name) + _hashed(one) for name, one in headers])
        fields = b"%b%b%b%b%b%b" % (
            _hashed_start(0, offset, time),
            _int32(_length(key)), key or b"", _int32(_length(content)), content or b"", tail,
        )  # fmt: skip
        return hexlify(sha256(fields).digest())


def batch_of(records: list[ScannedRecord], producer: int, epoch: int, sequence: int) -> bytearray:
    """Return an uncompressed batch."""
    count, first, latest = len(records), records[0].time, 0
    parts = [b""]
    for index, record in enumerate(records):
        parts.append(record.encoded(record.time - first, index))
        latest = max(latest, record.time)
    parts[0] = _covered(0, count - 1, first, latest, producer, epoch, sequence, count)
    covered = b"".join(parts)
    length = len(covered) + CRC_STARTS - LENGTH_OVERHEAD
    return bytearray(_uncovered(0, length, -1, MAGIC, summed(covered, 0)) + covered)


def _length(data: bytes | None) -> int:
    return -1 if data is None else len(data)


def _stored(data: bytes | None) -> bytes:
    return _varint(_length(data)) + (data or b"")


def _hashed(data: bytes | None) -> bytes:
    return _int32(_length(data)) + (data or b"")


def _written(number: int) -> bytes:
    out = bytearray()
    write_varint(out, number)
    return bytes(out)


_VARINTS: Final = [_written(number) for number in range(-1, _TABLED)]


def _varint(number: int) -> bytes:
    return _VARINTS[number + 1] if -1 <= number < _TABLED else _written(number)
