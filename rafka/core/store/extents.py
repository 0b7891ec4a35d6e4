"""Extents: the ranges of a tiered partition's offsets that are in the object store, in one object each.

An extent is a row of fixed size, the same in memory, in requests and in `__remote_extents`. Its object is named

    segments/<home>/<topic id>/<partition>/<end offset>-<version>-<nonce>

The home identifies the cluster (`metadata/topics/extents_home.py`). A cluster writes and deletes only in its own
home, so clusters may share a store. Objects never change, and no name is used twice.

The first extents of a restored partition are *borrowed*: their objects belong to a backup (`backup/names.py`).
"""

import re
from bisect import bisect_right
from struct import Struct
from typing import Final, NamedTuple

from rafka.core.types import Buffer

_ROW: Final = Struct(">qqqqqiII16s16siqI")
_END: Final = Struct(">8xq")
"""Picks the end offset from a row."""
_SIZE: Final = Struct(">16xq44x16s4xq4x")
"""The size, the topic id and the version in a row."""
BORROWED: Final = -1
"""The `version` of an object that belongs to a backup.

The `home` of such an object is the id of the backed-up cluster and then that of the backup's chain, in 8 bytes
each.
"""
EXTENT_BYTES: Final = _ROW.size
_NAME: Final = re.compile(r"segments/([0-9a-f]{32})/([0-9a-f]{32})/(\d+)/(\d{20})-(\d+)-([0-9a-f]{8})")


class ObjectId(NamedTuple):
    """The parts of an object's name."""

    home: bytes
    topic_id: bytes
    partition: int
    end_offset: int
    version: int
    """The version that the partition's list of extents had when the upload began, or BORROWED.

    The list accepts the object only while it still has this version (`coordinator/extents/shard.py`).
    """
    nonce: int
    """A random number that keeps the name unique."""

    @property
    def name(self) -> str:
        """The name in the store."""
        path = f"{self.topic_id.hex()}/{self.partition}/{self.end_offset:020d}"
        if self.version == BORROWED:
            return f"backups/{self.home[:8].hex()}/segments/{self.home[8:].hex()}/{path}-{self.nonce:08x}"
        return f"{folder_of(self.home)}/{path}-{self.version}-{self.nonce:08x}"


class Extent(NamedTuple):
    """A partition's batches from `start_offset` to before `end_offset`. `layout.py` describes their object.

    The last five fields name the object, as in `ObjectId`. They are those of the topic that uploaded it. That is
    another topic if the extent belongs to a fork, a topic that has inherited the records of its parent.
    """

    start_offset: int
    end_offset: int
    size_bytes: int
    """The size of the batches. The index follows them in the object."""
    first_timestamp: int
    """The largest timestamp of the first batch."""
    max_timestamp: int
    last_epoch: int
    """The leader epoch of the last batch."""
    index_bytes: int
    index_crc: int
    home: bytes
    topic_id: bytes
    partition: int
    version: int
    nonce: int

    @property
    def object_id(self) -> ObjectId:
        """The identity of its object."""
        return ObjectId(self.home, self.topic_id, self.partition, self.end_offset, self.version, self.nonce)

    @property
    def row(self) -> bytes:
        """Its encoding."""
        return _ROW.pack(*self)


def folder_of(home: bytes) -> str:
    """Return the folder of a cluster's segments."""
    return f"segments/{home.hex()}"


def object_id_of(name: str) -> ObjectId | None:
    """Parse an object's name; None if it is no segment's."""
    parts = _NAME.fullmatch(name)
    if parts is None:
        return None
    home, topic_id = bytes.fromhex(parts[1]), bytes.fromhex(parts[2])
    return ObjectId(home, topic_id, int(parts[3]), int(parts[4]), int(parts[5]), int(parts[6], 16))


def extents_in(rows: Buffer) -> list[Extent]:
    """Decode whole rows."""
    return [Extent._make(row) for row in _ROW.iter_unpack(rows)]


class Extents:
    """A partition's extents in offset order, packed as rows into one buffer."""

    __slots__ = ("_rows", "borrowed", "bytes_by_uploader", "size_bytes")

    def __init__(self) -> None:
        self._rows = bytearray()
        self.size_bytes = 0
        """The size of the batches of all extents."""
        self.borrowed = 0
        """How many of the extents belong to a backup."""
        self.bytes_by_uploader: dict[bytes, int] = {}
        """`size_bytes`, divided by the id of the topic that has uploaded them."""

    def __len__(self) -> int:
        return len(self._rows) // EXTENT_BYTES

    def at(self, index: int) -> Extent:
        """Return an extent by its position."""
        return Extent._make(_ROW.unpack_from(self._rows, index * EXTENT_BYTES))

    def index_of(self, offset: int) -> int:
        """Return the position of the first extent that ends after `offset`; the length if there is none."""
        count = len(self)
        # This shortcut applies to every row while a list is being loaded.
        if not count or self._end_at(count - 1) <= offset:
            return count
        return bisect_right(range(count), offset, key=self._end_at)

    def after(self, offset: int) -> Extent | None:
        """Return the first extent that ends after `offset`."""
        index = self.index_of(offset)
        return self.at(index) if index < len(self) else None

    def has(self, wanted: ObjectId) -> bool:
        """Return whether one of the extents is stored in this object."""
        extent = self.after(wanted.end_offset - 1)
        return extent is not None and extent.object_id == wanted

    def spans(self, other: Extent) -> bool:
        """Return whether one of the extents has exactly the offsets of `other`."""
        extent = self.after(other.end_offset - 1)
        if extent is None:
            return False
        return extent.start_offset == other.start_offset and extent.end_offset == other.end_offset

    def rows(self, start: int, stop: int) -> bytes:
        """Encode the extents between two positions."""
        return bytes(self._rows[start * EXTENT_BYTES : stop * EXTENT_BYTES])

    def put(self, extent: Extent) -> None:
        """Insert an extent in offset order. No other extent may have the same end offset."""
        position = self.index_of(extent.end_offset) * EXTENT_BYTES
        self._rows[position:position] = extent.row
        self._count(extent.row, 1)

    def extend(self, rows: bytes) -> None:
        """Add extents that follow the last."""
        self._rows += rows
        self._count(rows, 1)

    def pop(self, end_offset: int) -> Extent | None:
        """Remove and return the extent that ends at an offset."""
        index = self.index_of(end_offset - 1)
        if index == len(self) or (extent := self.at(index)).end_offset != end_offset:
            return None
        del self._rows[index * EXTENT_BYTES : (index + 1) * EXTENT_BYTES]
        self._count(extent.row, -1)
        return extent

    def drop_below(self, offset: int) -> None:
        """Remove the extents that end at or before an offset."""
        count = self.index_of(offset)
        self._count(memoryview(self._rows)[: count * EXTENT_BYTES], -1)
        del self._rows[: count * EXTENT_BYTES]

    def _count(self, rows: Buffer, sign: int) -> None:
        """Update the totals for rows that are added (`sign` 1) or removed (-1)."""
        sizes = self.bytes_by_uploader
        for size_bytes, topic_id, version in _SIZE.iter_unpack(rows):
            if version == BORROWED:
                self.borrowed += sign
            sizes[topic_id] = sizes.get(topic_id, 0) + sign * size_bytes
        self.size_bytes = sum(sizes.values())

    def _end_at(self, index: int) -> int:
        return int(_END.unpack_from(self._rows, index * EXTENT_BYTES)[0])
