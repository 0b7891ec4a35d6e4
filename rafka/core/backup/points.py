"""Encodes and reads the object of a restore point, which is a consistent state of a cluster in a backup.

A point stores only what is new since its parent, the previous point of its chain. Its object has four parts:

    head      version int8 (0), the parent's time int64 and nonce uint32, sizes and CRCs of the parts, its own CRC
    pieces    a row for each piece copied since the parent, in the order of each partition's offsets
    segments  a row for each segment copied or reused since the parent, in pages with a CRC each
    state     zlib of parts with an int32 size each: the cluster id, the rows of all cuts, the metadata records

The records themselves are in other objects. A piece is a run of batches that was copied from a leader's log, and a
segment is an object in the format of tiered storage. A cut has the offsets of one partition. `rows.py` has the
format of the rows. A restore needs the state of its point, and the rows of that point and of all its ancestors.

Two backup coordinators may continue the same parent. The chain then has two branches, and both are valid.
"""

import zlib
from collections.abc import Callable, Iterable
from functools import partial
from struct import Struct
from typing import Final, NamedTuple

from rafka.core.backup.names import PointId
from rafka.core.backup.reads import BackupError, ensure_stored, read_until
from rafka.core.backup.rows import SEGMENT_BYTES, CopiedPiece, Cut, cut_rows, cuts_in, pieces_in
from rafka.core.effects import GetObject
from rafka.core.events import Loaded
from rafka.core.record.crc32c import crc32c, crc32c_from
from rafka.core.script import Script
from rafka.core.shape import value
from rafka.core.types import Buffer

VERSION: Final = 0
FIRST_BYTES: Final = 256 << 10
"""How many bytes of the object the first request reads."""
_PAGE_BYTES: Final = 10_000 * SEGMENT_BYTES
"""The size of a full page of segment rows, without the 4 bytes of its CRC."""
_HEAD: Final = Struct(">bqIqIqqI")
_HEAD_BYTES: Final = _HEAD.size + 4


class _Fields(NamedTuple):
    """The fields of `_HEAD`."""

    version: int
    parent_ms: int
    parent_nonce: int
    pieces_bytes: int
    pieces_crc: int
    segments_bytes: int
    state_bytes: int
    state_crc: int


@value
class PointState:
    """The state of a cluster at a restore point."""

    cluster_id: str
    cuts: list[Cut]
    metadata: list[bytes]
    """The encoded records of the metadata image."""


class PointHead(NamedTuple):
    """The decoded head of a restore point, through which its other parts are read."""

    point: PointId
    fields: _Fields
    first: bytes
    """The first `FIRST_BYTES` of the object. For most points that is all of it, so no further request is needed."""

    @property
    def parent(self) -> PointId | None:
        """The point that it builds on."""
        chain, number, _, _ = self.point
        return PointId(chain, number - 1, self.fields.parent_ms, self.fields.parent_nonce) if number else None

    @property
    def segment_pages(self) -> range:
        """The positions of the pages of its segments."""
        start = _HEAD_BYTES + self.fields.pieces_bytes
        return range(start, start + self.fields.segments_bytes, _PAGE_BYTES + 4)

    def read_pieces(self) -> Script[list[CopiedPiece]]:
        """Return the pieces that were copied since the parent. Raises BackupError."""
        size_bytes, crc = self.fields.pieces_bytes, self.fields.pieces_crc
        return pieces_in((yield from self.read(_HEAD_BYTES, size_bytes, lambda data: crc32c(data) == crc)))

    def read_segments(self, position: int) -> Script[bytes]:
        """Return the segment rows of the page at one of the `segment_pages`, without its CRC. Raises BackupError."""
        length = min(_PAGE_BYTES + 4, self.segment_pages.stop - position)
        return (yield from self.read(position, length, partial(_is_sealed, self.point)))[:-4]

    def read(self, position: int, length: int, is_intact: Callable[[bytes], bool]) -> Script[bytes]:
        """Return a range of the object. Raises BackupError."""
        data = self.first[position : position + length]
        if len(data) == length and is_intact(data):
            return data
        return (yield from read_until(self.point.name, position, length, is_intact))


def encode_point(
    point: PointId, parent: PointId | None, pieces: bytes, segments: Buffer, state: PointState
) -> list[bytes]:
    """Return the parts of the object."""
    compressed_state = zlib.compress(
        _joined([state.cluster_id.encode(), cut_rows(state.cuts), *state.metadata]), 1
    )
    parent_fields = (0, 0) if parent is None else (parent.time_ms, parent.nonce)
    pages = [
        _sealed(point, bytes(segments[start : start + _PAGE_BYTES]))
        for start in range(0, len(segments), _PAGE_BYTES)
    ]
    sizes = len(pieces), crc32c(pieces), sum(map(len, pages)), len(compressed_state), crc32c(compressed_state)
    return [_sealed(point, _HEAD.pack(VERSION, *parent_fields, *sizes)), pieces, *pages, compressed_state]


def read_head(point: PointId) -> Script[PointHead]:
    """Return the head of a point. Raises BackupError."""
    answer = yield GetObject(point.name, 0, FIRST_BYTES)
    ensure_stored(answer)
    assert isinstance(answer, Loaded)
    data = answer.data[:_HEAD_BYTES]
    if not _is_sealed(point, data):
        data = yield from read_until(point.name, 0, _HEAD_BYTES, partial(_is_sealed, point))
    fields = _Fields._make(_HEAD.unpack_from(data))
    if fields.version != VERSION:
        raise BackupError(f"{point.name} was written by a later Rafka: use that one")
    return PointHead(point, fields, answer.data)


def read_pieces(point: PointId) -> Script[tuple[list[CopiedPiece], PointId | None]]:
    """Return a point's own pieces, and its parent. Raises BackupError."""
    head = yield from read_head(point)
    return (yield from head.read_pieces()), head.parent


def read_state(point: PointId) -> Script[PointState]:
    """Return the cluster at a point. Raises BackupError."""
    head = yield from read_head(point)
    position, fields = head.segment_pages.stop, head.fields
    packed = yield from head.read(position, fields.state_bytes, lambda data: crc32c(data) == fields.state_crc)
    cluster_id, cuts, *metadata = _parts(zlib.decompress(packed))
    return PointState(cluster_id.decode(), cuts_in(cuts), metadata)


def _sealed(point: PointId, data: bytes) -> bytes:
    """Append a CRC that also covers the point's name, so that no other object can pass for this one."""
    return data + crc32c_from(crc32c(point.name.encode()), data).to_bytes(4)


def _is_sealed(point: PointId, data: bytes) -> bool:
    return _sealed(point, data[:-4]) == data


def _joined(parts: Iterable[bytes]) -> bytes:
    """Concatenate byte strings, each preceded by its size in 4 bytes."""
    return b"".join(len(part).to_bytes(4) + part for part in parts)


def _parts(data: bytes) -> list[bytes]:
    """Split the result of `_joined`."""
    parts, position = [], 0
    while position < len(data):
        end = position + 4 + int.from_bytes(data[position : position + 4])
        parts.append(data[position + 4 : end])
        position = end
    return parts
