"""The hashes of records and batches, on which receipts (proofs that a record is in a log) are built.

The hash of a record covers what a consumer sees, so any client can compute it:

    SHA-256(0x00, offset i64, timestamp i64, key, value, number of headers i32, then each header's name and value)

Each string of bytes follows its length as an i32, which is -1 for null. The leading 0x00 makes the hash that of a
leaf in a Merkle tree of RFC 9162.
"""

from collections.abc import Sequence
from contextlib import suppress
from hashlib import sha256
from struct import Struct
from typing import Final

from rafka.core.errors import CorruptRecord
from rafka.core.record.batch import HEADER_BYTES, check
from rafka.core.record.reader import RecordRow
from rafka.core.types import Buffer

_START: Final = Struct(">bqqi")
"""The leading 0x00, the offset, the timestamp and the length of the key."""
_LENGTH: Final = Struct(">i")
_KEYLESS: Final = Struct(">bqqii")
"""The same with a null key, followed by the length of the value."""
_NO_HEADERS: Final = bytes(4)


def record_hash(
    offset: int,
    timestamp: int,
    key: Buffer | None,
    value: Buffer | None,
    headers: Sequence[tuple[str, Buffer | None]],
) -> bytes:
    """Return the 32-byte hash of a record. `timestamp` is the one that a consumer sees."""
    parts: list[Buffer] = [
        _START.pack(0, offset, timestamp, -1 if key is None else len(key)),
        key or b"",
        _LENGTH.pack(-1 if value is None else len(value)),
        value or b"",
        _LENGTH.pack(len(headers)),
    ]
    for name, content in headers:
        encoded = name.encode()
        parts += [
            _LENGTH.pack(len(encoded)),
            encoded,
            _LENGTH.pack(-1 if content is None else len(content)),
            content or b"",
        ]
    return sha256(b"".join(parts)).digest()


def row_hashes(rows: list[RecordRow]) -> list[bytes]:
    """Return `record_hash` of each record, at less cost for those without headers."""
    return [
        record_hash(offset, timestamp, key, value, headers)
        if headers or value is None
        else sha256(
            _KEYLESS.pack(0, offset, timestamp, -1, len(value)) + value + _NO_HEADERS
            if key is None
            else _START.pack(0, offset, timestamp, len(key))
            + key
            + _LENGTH.pack(len(value))
            + value
            + _NO_HEADERS
        ).digest()
        for key, value, headers, timestamp, offset in rows
    ]


def hash_batches(data: Buffer) -> bytes:
    """Return the answer to `HashBatches`: each batch's header and leaf hash, up to a cut or corrupt batch."""
    parts: list[bytes] = []
    view, position = memoryview(data), 0
    with suppress(CorruptRecord):
        while True:
            end = position + check(view, position).size_bytes
            parts += (bytes(view[position : position + HEADER_BYTES]), leaf_hash(view[position:end]))
            position = end
    return b"".join(parts)


def leaf_hash(data: Buffer) -> bytes:
    """Return the hash of a leaf of RFC 9162 with this content."""
    state = sha256(b"\0")
    state.update(data)
    return state.digest()
