"""Bulk encoding of records that have only a value, such as the lines of a file.

Such records differ only in the value, two lengths and the offset delta. All pieces but the value come from tables,
and one `join` assembles them at a tenth of the cost of encoding each record. `builder.py` has the layout of a
record.
"""

from collections.abc import Sequence
from functools import cache

from rafka.core.record.varint import write_varint

SHORT = 1 << 6
"""The number of offset deltas that take one byte."""
BLOCK = 1 << 13
"""The number of offset deltas that take at most two bytes.

Within each later block of this many deltas, only the first two bytes of the varints differ.
"""
JOIN_PIECES = 1 << 10
"""The number of pieces in one `join`, which allocates 80 bytes for each.

glibc returns a larger allocation of a client's thread to the system, so every batch would fault its pages in again.
"""


def pack_values(values: Sequence[bytes]) -> bytes:
    """Return the records with these values: without keys and headers, and with the timestamp of their batch."""
    packed = [_pack(values[:SHORT], _deltas(0, SHORT), b"")]
    if len(values) > SHORT:
        end = min(1 << len(values).bit_length(), BLOCK)  # the whole table takes milliseconds to build
        packed.append(_pack(values[SHORT:BLOCK], _deltas(SHORT, end), b""))
    for block in range(1, (len(values) + BLOCK - 1) // BLOCK):
        block_values = values[block * BLOCK : (block + 1) * BLOCK]
        # The bytes after the first two are the block's number as an unsigned varint. `_varint` applies the zigzag
        # encoding, so the expression undoes that in advance.
        packed.append(_pack(block_values, _beginnings(), _varint(block >> 1 ^ -(block & 1))))
    return b"".join(packed)


def _pack(values: Sequence[bytes], deltas: Sequence[bytes], rest: bytes) -> bytes:
    """Encode one record per value. The offset delta of record i is the bytes of `deltas[i]` followed by `rest`.

    A record is joined from four pieces: the head (length, attributes, timestamp delta), the start of the offset
    delta, the middle (`rest`, a null key, the value's length) and the value. The header count of 0 that ends a
    record is the first byte of the next record's head, which saves a piece.
    """
    if not values:
        return b""
    sizes = list(map(len, values))
    heads: dict[int, bytes] = {}
    middles: dict[int, bytes] = {}
    for size in set(sizes):
        encoded_size = _varint(size)
        # Four fields take one byte each: attributes, timestamp delta, null key and header count.
        heads[size] = b"\0" + _varint(4 + len(deltas[0] + rest + encoded_size) + size) + b"\0\0"
        middles[size] = rest + b"\x01" + encoded_size
    pieces = [b"\0"] * (4 * len(sizes) + 1)  # the last piece is the last record's header count
    pieces[0:-1:4] = map(heads.__getitem__, sizes)
    pieces[1::4] = deltas[: len(sizes)]
    pieces[2::4] = map(middles.__getitem__, sizes)
    pieces[3::4] = values
    pieces[0] = pieces[0][1:]
    starts = range(0, len(pieces), JOIN_PIECES)
    return b"".join([b"".join(pieces[start : start + JOIN_PIECES]) for start in starts])


@cache
def _deltas(start: int, end: int) -> list[bytes]:
    return [_varint(delta) for delta in range(start, end)]


@cache
def _beginnings() -> list[bytes]:
    """Return the first two bytes of each offset delta in a block whose deltas are longer."""
    return [bytes((2 * delta & 0x7F | 0x80, delta >> 6 | 0x80)) for delta in range(BLOCK)]


def _varint(number: int) -> bytes:
    out = bytearray()
    write_varint(out, number)
    return bytes(out)
