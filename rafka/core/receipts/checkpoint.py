"""Saves and loads a partition's hash tree through `receipts.checkpoint`.

The tree is a Merkle tree with one leaf per batch, from which the broker issues receipts: signed proofs that the
partition has a record. It is stored in tiles, which are blocks of 16 entries (`tree.py`). Full tiles are in
numbered files, beside a file of record hashes (`kept_hashes.py`). The checkpoint says which part of these files is
valid, and holds the tree's right edge, the tiles that are not full yet:

    version int16, start int64, file_tiles int32, size int64, first int64, first_offset int64,
    the four numbers of `KeptHashes` as int64, the number of incidents int16,
    each incident (kind int8, from_offset int64, to_offset int64), the tiles of the edge, crc uint32

`start` is the tree's first offset, `file_tiles` the number of tiles in a file, and `size` the number of leaves.
`first` is the number of leaves whose tiles retention has made needless, and `first_offset` the offset after them.
An incident is something that has gone wrong with the tree (`incidents.py`).

The checkpoint is replaced atomically once everything that it refers to is durable. After a crash, whatever lies
beyond it is computed from the log again and overwritten. Retention and compaction never pass a checkpoint, so the
log still has those batches.
"""

from collections.abc import Sequence
from struct import Struct
from typing import Final

from rafka.core.effects import Sync, SyncDir, Unlink, Write
from rafka.core.errors import CorruptRecord
from rafka.core.grouping import grouped
from rafka.core.log.directory import RECEIPTS_PREFIX, content, ensure, entries_of
from rafka.core.log.formats.checkpoint import replace
from rafka.core.log.log import Log
from rafka.core.receipts.incidents import IncidentKind, TreeIncident
from rafka.core.receipts.kept_hashes import KEPT, KeptHashes, file_of
from rafka.core.receipts.tree import STORED_TILE_BYTES, WIDTH, HashTree, TreeLayout, edge_in, full_tiles
from rafka.core.script import Script
from rafka.core.types import NO_ANSWER, File

CHECKPOINT: Final = f"{RECEIPTS_PREFIX}.checkpoint"
FILE_TILES_MAX: Final = 2048
_VERSION: Final = 1
_HEAD: Final = Struct(">hqiqqqqqqqh")
_INCIDENT: Final = Struct(">bqq")
_SEGMENT_BYTES_PER_TILE: Final = 16 << 10


def empty_tree(log: Log, start: int) -> HashTree:
    """Return a new tree. A log of small segments gets small files, which retention deletes as promptly."""
    file_tiles = min(FILE_TILES_MAX, 1 + log.config.segment_bytes // _SEGMENT_BYTES_PER_TILE)
    return HashTree(TreeLayout(log.directory, log.identity[0], start, file_tiles))


def load(log: Log, start: int) -> Script[tuple[HashTree, KeptHashes, list[TreeIncident]] | None]:
    """Read the stored tree, if it begins at `start`. Raises StorageError, CorruptRecord."""
    sizes = {
        f"{log.directory}/{entry.name}": entry.size for entry in (yield from entries_of(log.directory)) or ()
    }
    file = File(f"{log.directory}/{CHECKPOINT}")
    if file not in sizes:
        return None
    data = yield from content(file, sizes[file])
    if len(data) < _HEAD.size + 4 or empty_tree(log, start).layout.crc(0, data[:-4]) != data[-4:]:
        raise CorruptRecord(0, f"{file} does not match its CRC")
    version, stored_start, file_tiles, size, first, first_offset, *kept_fields, incident_count = (
        _HEAD.unpack_from(data)
    )
    if version != _VERSION:
        raise CorruptRecord(0, f"{file} has the unknown version {version}")
    if stored_start != start:
        return None
    layout = TreeLayout(log.directory, log.identity[0], start, file_tiles)
    edge_position = _HEAD.size + incident_count * _INCIDENT.size
    incident_rows = _INCIDENT.iter_unpack(data[_HEAD.size : edge_position])
    incidents = [TreeIncident(IncidentKind(kind), *offsets) for kind, *offsets in incident_rows]
    tree = HashTree(layout, size, edge_in(data[edge_position:-4], size), first, first_offset)
    kept = KeptHashes(*kept_fields)
    for needed, size_bytes in _files(tree, kept).items():
        if sizes.get(needed, 0) < size_bytes:
            raise CorruptRecord(0, f"{needed} is missing, or shorter than it was")
    return tree, kept, incidents


def save(log: Log, tree: HashTree, kept: KeptHashes, incidents: Sequence[TreeIncident] = ()) -> Script[int]:
    """Make a tree durable as it is now, delete what retention has made needless, and return the saved end offset.

    The tree may grow meanwhile. After a failure the next save writes the same tiles again. Raises StorageError.
    """
    layout = tree.layout
    first, first_offset = yield from needed_from(log, tree)
    size = tree.size
    end = tree.end
    tiles = dict(tree.unsaved)
    numbers = (kept.number, kept.count, kept.end, kept.complete_to, len(incidents))
    data = _HEAD.pack(_VERSION, layout.start, layout.file_tiles, size, first, first_offset, *numbers)
    data += b"".join([*(_INCIDENT.pack(*incident) for incident in incidents), *tree.edge])
    tiles_by_file = grouped((number // layout.file_tiles, number) for number in tiles)
    for file_number, tile_numbers in tiles_by_file.items():
        file = layout.file(file_number)
        # Unsaved tiles have consecutive numbers, so one write covers all that belong to this file.
        position = tile_numbers[0] % layout.file_tiles * STORED_TILE_BYTES
        tile_bytes = b"".join(tiles[number] + layout.crc(number, tiles[number]) for number in tile_numbers)
        ensure((yield Write(file, position, [tile_bytes])))
        ensure((yield Sync(file, NO_ANSWER)))
    if tiles or kept.count:
        ensure((yield SyncDir(log.directory)))
    yield from replace(File(f"{log.directory}/{CHECKPOINT}"), data + layout.crc(0, data), log.attempt())
    tree.first = first
    tree.first_offset = first_offset
    for number in tiles:
        del tree.unsaved[number]
    return end


def needed_from(log: Log, tree: HashTree) -> Script[tuple[int, int]]:
    """Return the first leaf that the remaining records need, and its offset: the new `first` and `first_offset`.

    They rise only if a whole file of tiles can then be deleted.
    """
    if log.earliest_offset <= max(tree.first_offset, tree.layout.start):
        return tree.first, tree.first_offset
    try:
        leaf_index = tree.size
        if log.earliest_offset < tree.end:
            leaf_index = (yield from tree.find(log.earliest_offset))[0]
        first = leaf_index - leaf_index % WIDTH  # the first leaf of that leaf's tile
        if full_tiles(first) // tree.layout.file_tiles > full_tiles(tree.first) // tree.layout.file_tiles:
            return first, (yield from tree.end_at(first))[0]
    except CorruptRecord:
        pass  # retention will pass the damaged tile, unless a failed save holds it up
    return tree.first, tree.first_offset


def sweep(log: Log, tree: HashTree, kept: KeptHashes) -> Script[None]:
    """Delete the files that a tree, which has just been saved or loaded, does not need. Raises StorageError."""
    needed = _files(tree, kept)
    for entry in (yield from entries_of(log.directory)) or ():
        file = File(f"{log.directory}/{entry.name}")
        if entry.name.startswith(f"{RECEIPTS_PREFIX}-") and file not in needed:
            ensure((yield Unlink(file)))


def remove(log: Log) -> Script[None]:
    """Delete all files of a log's tree, the checkpoint first. Raises StorageError."""
    names = [entry.name for entry in (yield from entries_of(log.directory)) or ()]
    if CHECKPOINT in names:
        ensure((yield Unlink(File(f"{log.directory}/{CHECKPOINT}"))))
        ensure((yield SyncDir(log.directory)))
    yield from sweep(log, empty_tree(log, 0), KeptHashes())


def _files(tree: HashTree, kept: KeptHashes) -> dict[File, int]:
    """Return the files that a tree needs, each with its minimum size."""
    layout = tree.layout
    start = full_tiles(tree.first)
    end = full_tiles(tree.size)
    files = {file_of(layout, kept): kept.count * KEPT.size} if kept.count else {}
    if start < end:
        file_count = -(-end // layout.file_tiles)  # rounded up
        for number in range(start // layout.file_tiles, file_count):
            count = min(layout.file_tiles, end - number * layout.file_tiles)
            files[layout.file(number)] = count * STORED_TILE_BYTES
    return files
