"""Bundles: the newest batches of all diskless partitions that one broker leads, in one object named

    segments/<home>/bundles/<generation>-<nonce>

The object has nothing but the stored batches. A piece says which of them belong to one partition; it is a row of fixed
size, the same in memory, in requests and in `__remote_extents`. A bundle lives until extents cover all its pieces.
"""

import re
from struct import Struct
from typing import Final, NamedTuple

from rafka.core.store.extents import folder_of
from rafka.core.types import Buffer

_ROW: Final = Struct(">IQ16siiqqIII")
PIECE_BYTES: Final = _ROW.size
PIECES_MAX: Final = 5_000
"""In one bundle, and in one page of a partition's tail."""
_NAME: Final = re.compile(r"segments/([0-9a-f]{32})/bundles/(\d{10})-([0-9a-f]{16})")

BundleKey = tuple[int, int]
"""A generation and a nonce."""


class BundleId(NamedTuple):
    """The parts of a bundle's name. generation: the shard's, as the uploader last heard it."""

    home: bytes
    generation: int
    nonce: int

    @property
    def name(self) -> str:
        """The name in the store."""
        return f"{folder_of(self.home)}/bundles/{self.generation:010d}-{self.nonce:016x}"


class BundlePiece(NamedTuple):
    """A partition's batches from `start_offset` to before `end_offset`. One without any only proves who leads."""

    generation: int
    nonce: int
    topic_id: bytes
    partition: int
    leader_epoch: int
    start_offset: int
    end_offset: int
    position: int
    size_bytes: int
    crc: int

    @property
    def bundle(self) -> BundleKey:
        """The bundle that has it."""
        return self.generation, self.nonce

    @property
    def key(self) -> tuple[bytes, int]:
        """Its topic id and partition."""
        return self.topic_id, self.partition

    @property
    def row(self) -> bytes:
        """Its encoding."""
        return _ROW.pack(*self)


def bundle_id_of(name: str) -> BundleId | None:
    """Parse an object's name; None if it is no bundle's."""
    parts = _NAME.fullmatch(name)
    return None if parts is None else BundleId(bytes.fromhex(parts[1]), int(parts[2]), int(parts[3], 16))


def pieces_in(rows: Buffer) -> list[BundlePiece]:
    """Decode whole rows."""
    return [BundlePiece._make(row) for row in _ROW.iter_unpack(rows)]


def piece_at(rows: Buffer, index: int) -> BundlePiece:
    """Decode one row by its position."""
    return BundlePiece._make(_ROW.unpack_from(rows, index * PIECE_BYTES))
