"""The object of a restore point.

    head     version int8 (0), the parent's time int64 and nonce uint32, sizes and CRCs of the parts; then its own CRC
    pieces   the rows of those that were copied since the parent, in the order of each partition's offsets
    segments the rows of those that were copied or taken over since the parent, in pages with a CRC each
    state    zlib: parts with an int32 size each. The cluster id, the rows of all cuts, then the metadata records

A restore needs the state of its point, and the rows of that point and of all its ancestors. Two coordinators may
continue the same parent: the chain then has two branches, and each is right.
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
_PAGE_BYTES: Final = 10_000 * SEGMENT_BYTES
_HEAD: Final = Struct(">bqIqIqqI")
_HEAD_BYTES: Final = _HEAD.size + 4


class _Fields(NamedTuple):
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
    """A cluster at a restore point. metadata: the encoded records of its image."""

    cluster_id: str
    cuts: list[Cut]
    metadata: list[bytes]


class PointHead(NamedTuple):
    """The head of a point, with its first bytes, which seldom leave anything to read."""

    point: PointId
    fields: _Fields
    first: bytes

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
        """Return its own pieces. Raises BackupError."""
        size_bytes, crc = self.fields.pieces_bytes, self.fields.pieces_crc
        return pieces_in((yield from self.read(_HEAD_BYTES, size_bytes, lambda one: crc32c(one) == crc)))

    def read_segments(self, position: int) -> Script[bytes]:
        """Return the rows of a page. Raises BackupError."""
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
    packed = zlib.compress(_joined([state.cluster_id.encode(), cut_rows(state.cuts), *state.metadata]), 1)
    before = (0, 0) if parent is None else (parent.time_ms, parent.nonce)
    pages = [
        _sealed(point, bytes(segments[at : at + _PAGE_BYTES])) for at in range(0, len(segments), _PAGE_BYTES)
    ]
    sizes = len(pieces), crc32c(pieces), sum(map(len, pages)), len(packed), crc32c(packed)
    return [_sealed(point, _HEAD.pack(VERSION, *before, *sizes)), pieces, *pages, packed]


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
    packed = yield from head.read(position, fields.state_bytes, lambda one: crc32c(one) == fields.state_crc)
    cluster_id, cuts, *metadata = _parts(zlib.decompress(packed))
    return PointState(cluster_id.decode(), cuts_in(cuts), metadata)


def _sealed(point: PointId, data: bytes) -> bytes:
    """The name counts too, so that no other object passes for this one."""
    return data + crc32c_from(crc32c(point.name.encode()), data).to_bytes(4)


def _is_sealed(point: PointId, data: bytes) -> bool:
    return _sealed(point, data[:-4]) == data


def _joined(parts: Iterable[bytes]) -> bytes:
    return b"".join(len(one).to_bytes(4) + one for one in parts)


def _parts(data: bytes) -> list[bytes]:
    parts, position = [], 0
    while position < len(data):
        end = position + 4 + int.from_bytes(data[position : position + 4])
        parts.append(data[position + 4 : end])
        position = end
    return parts
