"""The object of a restore point.

    head     version int8 (0), the parent's time int64 and nonce uint32, size and CRC of each part; then its own CRC
    pieces   the rows of those that were copied since the parent, in the order of each partition's offsets
    segments the rows of those that were copied or taken over since the parent, likewise
    state    zlib: parts with an int32 size each. The cluster id, the rows of all cuts, then the metadata records

A restore needs the state of its point, and the rows of that point and of all its ancestors. Two coordinators may
continue the same parent: the chain then has two branches, and each is right.
"""

import zlib
from collections.abc import Iterable
from struct import Struct
from typing import Final, NamedTuple

from rafka.core.backup.names import PointId
from rafka.core.backup.reads import BackupError, read_checked, read_until
from rafka.core.backup.rows import CopiedPiece, Cut, cut_rows, cuts_in, pieces_in
from rafka.core.record.crc32c import crc32c, crc32c_from
from rafka.core.script import Script
from rafka.core.shape import value

VERSION: Final = 0
_HEAD: Final = Struct(">bqIqIqIqI")
_HEAD_BYTES: Final = _HEAD.size + 4


class _Head(NamedTuple):
    version: int
    parent_ms: int
    parent_nonce: int
    pieces_bytes: int
    pieces_crc: int
    segments_bytes: int
    segments_crc: int
    state_bytes: int
    state_crc: int


@value
class PointState:
    """A cluster at a restore point. metadata: the encoded records of its image."""

    cluster_id: str
    cuts: list[Cut]
    metadata: list[bytes]


def encode_point(
    point: PointId, parent: PointId | None, pieces: bytes, segments: bytes, state: PointState
) -> list[bytes]:
    """Return the parts of the object."""
    packed = zlib.compress(_joined([state.cluster_id.encode(), cut_rows(state.cuts), *state.metadata]), 1)
    before = (0, 0) if parent is None else (parent.time_ms, parent.nonce)
    parts = [pieces, segments, packed]
    head = _HEAD.pack(VERSION, *before, *(number for one in parts for number in (len(one), crc32c(one))))
    return [head, _seal(point, head), *parts]


def read_pieces(point: PointId) -> Script[tuple[list[CopiedPiece], PointId | None]]:
    """Return a point's own pieces, and its parent. Raises BackupError."""
    head = yield from _read_head(point)
    rows = yield from read_checked(point.name, _HEAD_BYTES, head.pieces_bytes, head.pieces_crc)
    return pieces_in(rows), _parent(point, head)


def read_segments(point: PointId) -> Script[tuple[bytes, PointId | None]]:
    """Return the rows of a point's own segments, and its parent. Raises BackupError."""
    head = yield from _read_head(point)
    position = _HEAD_BYTES + head.pieces_bytes
    rows = yield from read_checked(point.name, position, head.segments_bytes, head.segments_crc)
    return rows, _parent(point, head)


def read_state(point: PointId) -> Script[PointState]:
    """Return the cluster at a point. Raises BackupError."""
    head = yield from _read_head(point)
    position = _HEAD_BYTES + head.pieces_bytes + head.segments_bytes
    packed = yield from read_checked(point.name, position, head.state_bytes, head.state_crc)
    cluster_id, cuts, *metadata = _parts(zlib.decompress(packed))
    return PointState(cluster_id.decode(), cuts_in(cuts), metadata)


def _parent(point: PointId, head: _Head) -> PointId | None:
    return PointId(point.chain, point.number - 1, head.parent_ms, head.parent_nonce) if point.number else None


def _seal(point: PointId, head: bytes) -> bytes:
    """The name counts too, so that no other object passes for this one."""
    return crc32c_from(crc32c(point.name.encode()), head).to_bytes(4)


def _read_head(point: PointId) -> Script[_Head]:
    data = yield from read_until(point.name, 0, _HEAD_BYTES, lambda one: _seal(point, one[:-4]) == one[-4:])
    head = _Head._make(_HEAD.unpack_from(data))
    if head.version != VERSION:
        raise BackupError(f"{point.name} was written by a later Rafka: use that one")
    return head


def _joined(parts: Iterable[bytes]) -> bytes:
    return b"".join(len(one).to_bytes(4) + one for one in parts)


def _parts(data: bytes) -> list[bytes]:
    parts, position = [], 0
    while position < len(data):
        end = position + 4 + int.from_bytes(data[position : position + 4])
        parts.append(data[position + 4 : end])
        position = end
    return parts
