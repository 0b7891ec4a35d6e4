"""A partition's Merkle tree, with one leaf per batch, stored in tiles.

A *tile* has 16 entries, and so spans four levels of the binary tree. The entries of *tier* 0 are leaves, and each
entry of the next tier stands for a full tile of the tier below:

    end_offset   int64     after the last batch below the entry
    epoch        int32     that batch's leader epoch
    hash         32 bytes

Memory holds the tree's right *edge*, which is the unfilled tile of each tier, and the full tiles that are not saved
yet.

The end offsets make the tiles a B-tree as well, so the tiles that find a batch also hold its path: one for each
tier. A full tile never changes. Tiles are numbered and stored in the order in which they fill, each with a CRC, in
files of a fixed number of tiles. A tile fills after all tiles below it, so old files can be deleted without harm to
the later leaves.
"""

from bisect import bisect_right
from struct import Struct
from typing import Final
from zlib import crc32

from rafka.core.effects import Read
from rafka.core.errors import CorruptRecord
from rafka.core.log.directory import data_of
from rafka.core.receipts.merkle import LeafSpan, inclusion_spans, joined, perfect_parts, root_of
from rafka.core.script import Script
from rafka.core.shape import field, mutable, value
from rafka.core.types import File, Uuid

HEIGHT: Final = 4
"""The levels of the binary tree in one tile."""
WIDTH: Final = 1 << HEIGHT
ENTRY: Final = Struct(">qi32s")
STORED_TILE_BYTES: Final = WIDTH * ENTRY.size + 4
_HASH_AT: Final = 12
_CACHED_TILES: Final = 64
_CACHED_ROOTS: Final = 128
NO_EPOCH: Final = -1

TreeEntry = tuple[int, int, bytes]
"""End offset, leader epoch and hash."""


@value
class TreeLayout:
    """Where and how a tree's files are stored."""

    directory: File
    topic_id: Uuid
    start: int
    """The tree's first offset."""
    file_tiles: int
    """The number of tiles in a file."""

    def file(self, number: int, suffix: str = ".tiles") -> File:
        """Return the path of one of the tree's numbered files."""
        return File(f"{self.directory}/receipts-{self.start}-{number}{suffix}")

    def crc(self, number: int, data: bytes) -> bytes:
        """Return the checksum of a stored item. It also covers the topic id and the item's number."""
        return crc32(data, crc32(self.topic_id + number.to_bytes(8))).to_bytes(4)


@mutable
class HashTree:
    """A Merkle tree that only grows; one that must lose leaves is replaced."""

    layout: TreeLayout
    size: int = 0
    """The number of leaves."""
    edge: list[bytes] = field(factory=list)
    """The unfilled tile of each tier."""
    first: int = 0
    """The smallest size that can be proved, a multiple of WIDTH. The tiles of earlier leaves are deleted."""
    first_offset: int = 0
    """The end offset at that size."""
    unsaved: dict[int, bytes] = field(factory=dict)
    """The full tiles that are not in a file yet, by number."""
    _tiles: dict[int, bytes] = field(factory=dict)
    _roots: dict[LeafSpan, bytes] = field(factory=dict)

    @property
    def end(self) -> int:
        """The offset after the last batch."""
        for tile in self.edge:
            if tile:
                return int(ENTRY.unpack_from(tile, len(tile) - ENTRY.size)[0])
        return self.layout.start

    def append(self, end_offset: int, epoch: int, leaf: bytes) -> None:
        """Add the leaf of the next batch."""
        self.size += 1
        edge = self.edge
        tier = 0
        while True:
            if tier == len(edge):
                edge.append(b"")
            tile = edge[tier] = edge[tier] + ENTRY.pack(end_offset, epoch, leaf)
            if len(tile) < WIDTH * ENTRY.size:
                return
            # The tile is full. Its root becomes the next entry of the tier above.
            self.unsaved[full_tiles(self.size - 1) + tier] = tile
            edge[tier] = b""
            leaf = _root_in(tile, 0, WIDTH)
            tier += 1

    def forget(self) -> None:
        """Free the tiles and roots that were kept for the next proof."""
        self._tiles = {}
        self._roots = {}

    # ---- reading. Each script raises StorageError or CorruptRecord. ------------------------------------

    def roots(self, spans: list[LeafSpan]) -> Script[list[bytes]]:
        """Return the root of each subtree."""
        roots = []
        cache = self._roots
        for span in spans:
            if span not in cache:
                parts = []
                for part in perfect_parts(span):
                    parts += [cache.get(part) or (yield from self._perfect_root(part))]
                cache[span] = joined(parts)
            roots.append(cache[span])
        if len(cache) > _CACHED_ROOTS:
            self._roots = {}
        return roots

    def path(self, index: int, size: int) -> Script[list[bytes]]:
        """Return the sibling hashes from a leaf up to the root of a tree of a size. Each full tile gives four."""
        path: list[bytes] = []
        tier = 0
        slot = index
        # Climb while the tile that holds the entry was full at this size.
        while (slot // WIDTH + 1) << (HEIGHT * (tier + 1)) <= size:
            tile = yield from self._tile(tier, slot // WIDTH)
            for height in range(HEIGHT):
                sibling = (slot % WIDTH >> height) ^ 1
                path.append(_root_in(tile, sibling << height, 1 << height))
            tier = tier + 1
            slot = slot // WIDTH
        return path + (yield from self.roots(inclusion_spans(index, size)[len(path) :]))

    def root(self, size: int) -> Script[bytes]:
        """Return the root that the tree had at a size."""
        return (yield from self.roots([(0, size)]))[0]

    def end_at(self, size: int) -> Script[tuple[int, int]]:
        """Return the end offset and the leader epoch that the tree had at a size."""
        if size == 0:
            return self.layout.start, NO_EPOCH
        # The last leaves of that size may be in deleted tiles, so use the highest tier whose entry ends there.
        trailing_zeros = (size & -size).bit_length() - 1
        tier = trailing_zeros // HEIGHT
        index = (size >> HEIGHT * tier) - 1
        tile = yield from self._tile(tier, index // WIDTH)
        end_offset, epoch, _ = ENTRY.unpack_from(tile, index % WIDTH * ENTRY.size)
        return end_offset, epoch

    def find(self, offset: int) -> Script[tuple[int, TreeEntry]]:
        """Return the index and the entry of the leaf with an offset, from `first_offset` to before `end`."""
        assert self.first_offset <= offset < self.end
        index = 0
        for tier in reversed(range(len(self.edge))):
            tile = yield from self._tile(tier, index)
            slot = bisect_right([entry[0] for entry in ENTRY.iter_unpack(tile)], offset)
            index = index * WIDTH + slot
            if tier == 0:
                return index, ENTRY.unpack_from(tile, slot * ENTRY.size)
        raise AssertionError("a tree with an offset has a tier")

    def leaves(self, start: int, end: int) -> Script[list[TreeEntry]]:
        """Return the entries of the leaves from index `start` to before `end`."""
        entries: list[TreeEntry] = []
        for index in range(start // WIDTH, -(-end // WIDTH)):
            entries += ENTRY.iter_unpack((yield from self._tile(0, index)))
        return entries[start % WIDTH :][: end - start]

    def edge_at(self, size: int) -> Script[list[bytes]]:
        """Return the edge that the tree had at a size."""
        edge = []
        for tier, count in enumerate(edge_counts(size)):
            tile = (yield from self._tile(tier, size >> HEIGHT * (tier + 1))) if count else b""
            edge.append(tile[: count * ENTRY.size])
        return edge

    def prefix(self, size: int) -> Script["HashTree"]:
        """Return the tree as it was at a size; an empty one if its tiles of that time are deleted."""
        if size < self.first:
            return HashTree(self.layout)
        edge = yield from self.edge_at(size)
        unsaved = {number: tile for number, tile in self.unsaved.items() if number < full_tiles(size)}
        return HashTree(self.layout, size, edge, self.first, self.first_offset, unsaved)

    def _perfect_root(self, span: LeafSpan) -> Script[bytes]:
        """Return the root of a subtree whose number of leaves is a power of two. Its entries lie in one tile."""
        start, end = span
        tier = ((end - start).bit_length() - 1) // HEIGHT
        index = start >> HEIGHT * tier
        tile = yield from self._tile(tier, index // WIDTH)
        root = self._roots[span] = _root_in(tile, index % WIDTH, (end - start) >> HEIGHT * tier)
        return root

    def _tile(self, tier: int, index: int) -> Script[bytes]:
        """Return the tile with this index in its tier: from the edge, from memory, or else from its file."""
        size_when_full = (index + 1) << (HEIGHT * (tier + 1))
        if self.size < size_when_full:
            return self.edge[tier]
        number = full_tiles(size_when_full - 1) + tier
        if tile := self.unsaved.get(number):
            return tile
        if tile := self._tiles.pop(number, None):
            self._tiles[number] = tile  # the upper tiers are used most, and so stay
            return tile
        file_number, slot = divmod(number, self.layout.file_tiles)
        file = self.layout.file(file_number)
        position = slot * STORED_TILE_BYTES
        loaded = yield Read(file, position, STORED_TILE_BYTES)
        data = data_of(loaded)
        tile = data[:-4]
        if len(data) != STORED_TILE_BYTES or self.layout.crc(number, tile) != data[-4:]:
            raise CorruptRecord(position, f"a tile in {file} does not match its CRC")
        if len(self._tiles) >= _CACHED_TILES:
            del self._tiles[next(iter(self._tiles))]
        self._tiles[number] = tile
        return tile


def full_tiles(size: int) -> int:
    """Return the number of full tiles in a tree of a size, which is the number of the next to fill."""
    count = 0
    while size := size >> HEIGHT:
        count += size
    return count


def edge_counts(size: int) -> list[int]:
    """Return the number of entries in each tile of the edge of a tree of a size."""
    return [(size >> shift) % WIDTH for shift in range(0, size.bit_length(), HEIGHT)]


def edge_in(data: bytes, size: int) -> list[bytes]:
    """Split the joined tiles of an edge. Raises CorruptRecord if they do not fit the size."""
    edge = []
    position = 0
    for count in edge_counts(size):
        edge.append(data[position : position + count * ENTRY.size])
        position += count * ENTRY.size
    if position != len(data):
        raise CorruptRecord(position, f"not the edge of a tree of {size} leaves")
    return edge


def _root_in(tile: bytes, slot: int, count: int) -> bytes:
    """Return the root over `count` entries of a tile, from the entry `slot` on."""
    positions = range(slot * ENTRY.size, (slot + count) * ENTRY.size, ENTRY.size)
    return root_of([tile[position + _HASH_AT : position + ENTRY.size] for position in positions])
