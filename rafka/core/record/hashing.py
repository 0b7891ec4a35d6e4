"""The hash that names a record. It depends only on what a consumer sees, so any client can compute it.

    SHA-256(0x00, offset i64, timestamp i64, key, value, number of headers i32, then each header's name and value)

Each string of bytes follows its length as an i32, which is -1 for null. The first byte makes it a leaf of RFC 9162.
"""

from collections.abc import Sequence
from hashlib import sha256
from struct import Struct

from rafka.core.types import Buffer

_start = Struct(">xqq").pack
_length = Struct(">i").pack
_NULL = _length(-1)


def record_hash(
    offset: int,
    timestamp: int,
    key: Buffer | None,
    value: Buffer | None,
    headers: Sequence[tuple[str, Buffer | None]],
) -> bytes:
    """Return the 32 bytes that name a record. timestamp: the one that a consumer sees."""
    parts = [_start(offset, timestamp), *_field(key), *_field(value), _length(len(headers))]
    for name, content in headers:
        parts += (*_field(name.encode()), *_field(content))
    return sha256(b"".join(parts)).digest()


def _field(data: Buffer | None) -> tuple[Buffer, ...]:
    return (_NULL,) if data is None else (_length(len(data)), data)
