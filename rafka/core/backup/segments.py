"""Reads, shares and deletes the segments of a backup.

A segment is a copy of an object of a tiered topic, or an object of that format made from a local log. An extent
describes one such object and its range of offsets. A chain is a series of restore points that begins with a full
copy, and it counts only while its marker object exists. The chain that copied a segment is its maker. Later chains
reuse the segments of tiered topics instead of copying them again.

A chain may refer to the segments that it has made, and to those that its marker lists. It may reuse the segments of
a restore point only if that point's marker still exists after its own marker was stored. So a segment is garbage
for good if it is older than a listing of the markers and no listed chain may refer to it, whoever else begins or
deletes chains meanwhile.

A pin is an object by which a restored cluster says which segments it still reads. It has the format of a marker, and
the segments that it lists are not deleted. An empty pin keeps all segments.

A marker has the number of the maker and the nonce of each segment, as uint32 each, and then a CRC. A marker that
lists no segment is empty.
"""

import itertools
import re
from collections.abc import Callable, Iterable, Iterator
from struct import Struct
from typing import Final, TypeVar

from rafka.core.backup.names import CHAINS, PINS, ROOT, SEGMENTS, ChainId, PointId, chain_of
from rafka.core.backup.points import read_head
from rafka.core.backup.reads import (
    DamagedBackup,
    delete,
    each_entry,
    ensure_stored,
    page_of,
    read_checked,
    read_until,
)
from rafka.core.backup.rows import SEGMENT_BYTES, Cut, LogKey, segments_from_last
from rafka.core.effects import OBJECTS_MAX, PutObject
from rafka.core.events import Entry
from rafka.core.grouping import grouped
from rafka.core.record.batch import Batch, patch, split
from rafka.core.record.crc32c import crc32c
from rafka.core.script import GiveWay, Script
from rafka.core.store.extents import Extent, Extents
from rafka.core.store.layout import ExtentIndex, index_in
from rafka.core.types import Buffer

K = TypeVar("K")
ExtentsByLog = dict[LogKey, Extents]

TURN_BYTES: Final = 2 << 20
TURN_ENTRIES_BYTES: Final = 400_000
"""With TURN_BYTES, how many bytes of a marker or of rows are processed before the broker may serve others."""
_ENTRY: Final = Struct(">Q")
_CRC_BYTES: Final = 4
_NAME: Final = re.compile(rf"{ROOT}/\w+/{SEGMENTS}/(?P<maker>[0-9a-f]{{16}})/.*-(?P<nonce>[0-9a-f]{{8}})")
_LISTED: Final = Struct(">60x4s32x4s")
"""Picks two fields from an extent's row: the number of the chain that made the segment, and the segment's nonce.

Together they are the 8-byte id under which a marker lists the segment.
"""
_LISTED_ROW: Final = Struct(f">{SEGMENT_BYTES - _LISTED.size}x{_LISTED.format[1:]}")
"""Picks the same fields from a restore point's segment row, which has the partition before the extent."""


def read_extents(point: PointId, cuts: Iterable[Cut]) -> Script[ExtentsByLog]:
    """Return the segments of those of a point's partitions that have any. Raises BackupError.

    Each segment begins where the previous one ends. If a partition was copied again, the newest row with that end
    offset counts.
    """
    # For each partition, the range of offsets for which no segment has been found yet. It shrinks from its end.
    missing_ranges = {
        cut.key: (cut.start_offset, cut.stored_end) for cut in cuts if cut.start_offset < cut.stored_end
    }
    pages: dict[LogKey, list[bytes]] = {key: [] for key in missing_ranges}
    ancestor: PointId | None = point
    # Walk back through the chain. A point's head names its parent, and the pages that list the point's segments.
    while missing_ranges and ancestor is not None:
        head = yield from read_head(ancestor)
        for position in reversed(head.segment_pages):
            page = yield from head.read_segments(position)
            for key, rows in grouped(_needed(page, missing_ranges)).items():
                pages[key].append(b"".join(reversed(rows)))
        ancestor = head.parent
    if missing_ranges:
        raise DamagedBackup(f"the chain of {point.name} lacks segments of {len(missing_ranges)} partition(s)")
    lists = {key: Extents() for key in pages}
    # The pages were collected from newest to oldest, so popping them gives the order of the offsets.
    pages_in_offset_order = (
        (key, partition_pages.pop())
        for key, partition_pages in pages.items()
        for _ in range(len(partition_pages))
    )
    yield from _paced(pages_in_offset_order, lambda key, rows: lists[key].extend(rows))
    return lists


def _needed(rows: bytes, lacking: dict[LogKey, tuple[int, int]]) -> Iterator[tuple[LogKey, bytes]]:
    """Yield, from last to first, each extent that ends where a range in `lacking` ends, and shorten that range."""
    for key, end_offset, row in segments_from_last(rows):
        if key in lacking and lacking[key][1] == end_offset:
            start = lacking[key][0]
            end = int.from_bytes(row[:8])  # the extent's start offset
            lacking[key] = start, end
            if end <= start:
                del lacking[key]
            yield key, row


def _paced(pages: Iterable[tuple[K, bytes]], take: Callable[[K, bytes], object]) -> Script[None]:
    """Give `take` each page, and let the broker serve others after every TURN_BYTES."""
    size_bytes = 0
    for key, page in pages:
        take(key, page)
        size_bytes += len(page)
        if size_bytes >= TURN_BYTES:
            size_bytes = 0
            yield GiveWay()


def read_index(extent: Extent) -> Script[ExtentIndex]:
    """Return the index of an extent's object. Raises BackupError."""
    name = extent.object_id.name
    return index_in((yield from read_checked(name, extent.size_bytes, extent.index_bytes, extent.index_crc)))


def read_chunk(extent: Extent, index: ExtentIndex, number: int, topic_id: bytes) -> Script[list[Batch]]:
    """Return the batches of a chunk, the unit in which an object is read, as a topic's readers see them.

    A fork is a topic that inherits the records of another topic. If another topic uploaded the extent, as the
    parent of a fork does, the batches get leader epoch 0. Raises BackupError.
    """
    data = yield from read_checked(extent.object_id.name, *index.range_of(number))
    if extent.topic_id == topic_id:
        return split(memoryview(data))
    patched = memoryview(bytearray(data))
    for view, header in split(patched):
        patch(view, header.base_offset, 0)
    return split(patched)


# ---- sharing -----------------------------------------------------------------------------------------


def begin_chain(chain: ChainId, before: ChainId | None, spare: ExtentsByLog) -> Script[ExtentsByLog]:
    """Store a chain's marker, and return the segments of the previous chain that it may reuse. Raises BackupError.

    `before` is the previous chain, and `spare` has its segments. None may be reused if the marker of `before` is
    gone, because they may then be deleted at any time.
    """
    yield from _store_list(chain.folder(CHAINS), _pages(spare))
    if spare and before in (yield from _markers(chain.source)):
        return spare
    return {}


def store_pin(name: str, lists: Iterable[Extents]) -> Script[None]:
    """Store a pin for the borrowed extents of a restored cluster's partitions. Raises BackupError."""
    # The borrowed extents are the first of each list. They are copied at once, because the lists change meanwhile.
    pages = [
        (None, extents.rows(start, min(start + OBJECTS_MAX, extents.borrowed)))
        for extents in lists
        for start in range(0, extents.borrowed, OBJECTS_MAX)
    ]
    yield from _store_list(name, pages)


def _store_list(name: str, pages: Iterable[tuple[object, bytes]]) -> Script[None]:
    """Store a marker or a pin that lists the segments in these pages of extents."""
    packed_ids = bytearray()
    yield from _paced(pages, lambda _, rows: packed_ids.extend(_picked_fields(_LISTED, rows)))
    parts: list[Buffer] = [packed_ids, _checksum(packed_ids)] if packed_ids else []
    ensure_stored((yield PutObject(name, parts)))


def _picked_fields(layout: Struct, rows: bytes) -> bytes:
    """Join the fields that a layout picks from each row."""
    return b"".join(itertools.chain.from_iterable(layout.iter_unpack(rows)))


def _checksum(packed_ids: Buffer) -> bytes:
    return crc32c(packed_ids).to_bytes(_CRC_BYTES)


def _is_intact(marker: Buffer) -> bool:
    return _checksum(marker[:-_CRC_BYTES]) == marker[-_CRC_BYTES:]


def segment_id(name: str) -> int | None:
    """Return the id under which a marker lists an object; None if the object is no segment."""
    parts = _NAME.fullmatch(name)
    if parts is None:
        return None
    maker, nonce = parts.groups()
    return int(maker[:8] + nonce, 16)  # the maker's first 8 digits are the number of its chain


def segment_ids(rows: bytes) -> bytes:
    """Return the ids of a point's segment rows, packed as in a marker."""
    return _picked_fields(_LISTED_ROW, rows)


def read_pins(source: str) -> Script[list[str]]:
    """Return the names of the pins of a backup. Raises BackupError."""
    return [entry.name for entry in (yield from _pins(source))]


def collect_segments(source: str, pinned: dict[str, int]) -> Script[None]:
    """Delete the segments that no chain may name, and that no pin lists. Raises BackupError.

    The size of the segments that only pins keep is added to `pinned`, under the name of a pin that keeps them.
    """
    after = ""
    references = _SegmentReferences(source)
    while page := (yield from page_of(f"{ROOT}/{source}/{SEGMENTS}", after)):
        garbage = yield from references.unused_by_chains(page)
        if garbage:
            yield from references.remove_pinned(garbage, pinned)
        yield from delete(list(garbage))
        if len(page) < OBJECTS_MAX:
            return
        after = page[-1].name


class _SegmentReferences:
    """The segments that a backup's markers and pins list. Each of these objects is read once, when it is needed."""

    def __init__(self, source: str) -> None:
        self._source = source
        self._read_chains: set[ChainId] = set()
        self._ids_in_markers: set[int] = set()
        self._ids_by_pin: dict[str, set[int]] = {}

    def unused_by_chains(self, page: Iterable[Entry]) -> Script[dict[str, int]]:
        """Return the name and size of each segment in a listing that no existing chain has made or reuses."""
        # The markers are listed after the segments, so that the chain of every segment in the page is seen.
        markers = yield from _markers(self._source)
        # The second half of a chain's `home` is the name of the folder of the segments that the chain has made.
        live_makers = {chain.home[8:].hex() for chain in markers}
        of_deleted_chains = []
        for entry in page:
            parts = _NAME.fullmatch(entry.name)
            if parts is not None and parts["maker"] not in live_makers:
                of_deleted_chains.append(entry)
        if not of_deleted_chains:
            return {}
        for chain, marker in markers.items():
            if chain not in self._read_chains:
                yield from _add_listed(marker, self._ids_in_markers)
                self._read_chains.add(chain)
        return {
            entry.name: entry.size
            for entry in of_deleted_chains
            if segment_id(entry.name) not in self._ids_in_markers
        }

    def remove_pinned(self, garbage: dict[str, int], bytes_by_pin: dict[str, int]) -> Script[None]:
        """Take the segments that a pin keeps out of `garbage`, and add their sizes to that pin's total."""
        for pin in (yield from _pins(self._source)):
            if pin.name not in self._ids_by_pin:
                self._ids_by_pin[pin.name] = set()
                yield from _add_listed(pin, self._ids_by_pin[pin.name])
            keeps_all = pin.size == 0
            for name in list(garbage):
                if keeps_all or segment_id(name) in self._ids_by_pin[pin.name]:
                    bytes_by_pin[pin.name] = bytes_by_pin.get(pin.name, 0) + garbage.pop(name)


def _pages(lists: ExtentsByLog) -> Iterator[tuple[LogKey, bytes]]:
    """Yield each partition's encoded extents, in pages of at most OBJECTS_MAX."""
    for key, extents in lists.items():
        for start in range(0, len(extents), OBJECTS_MAX):
            yield key, extents.rows(start, start + OBJECTS_MAX)


def _pins(source: str) -> Script[list[Entry]]:
    pins: list[Entry] = []
    yield from each_entry(f"{ROOT}/{source}/{PINS}", pins.append)
    return pins


def _markers(source: str) -> Script[dict[ChainId, Entry]]:
    """List the marker object of each chain."""
    entries: list[Entry] = []
    yield from each_entry(f"{ROOT}/{source}/{CHAINS}", entries.append)
    return {chain: entry for entry in entries if (chain := chain_of(entry.name)) is not None}


def _add_listed(marker: Entry, listed: set[int]) -> Script[None]:
    """Add the segment ids in a marker or a pin to `listed`.

    If the marker has been deleted meanwhile, this raises and so ends the collection: a chain that began after the
    listing may have reused the marker's segments.
    """
    if not marker.size:
        return
    data = yield from read_until(marker.name, 0, marker.size, _is_intact)
    packed_ids = memoryview(data)[:-_CRC_BYTES]
    for start in range(0, len(packed_ids), TURN_ENTRIES_BYTES):
        if start:
            yield GiveWay()
        entries = _ENTRY.iter_unpack(packed_ids[start : start + TURN_ENTRIES_BYTES])
        listed.update(listed_id for (listed_id,) in entries)
