"""The segments of a backup: copies of the objects of tiered topics, which chains share, and parts of other logs.

A chain names the segments that it has copied itself, and those that its marker lists. It may take over those of a
restore point only if that point's marker is still there after its own was stored. So a segment that is older than a
listing of the markers, and that no listed chain may name, is garbage for good, whoever else begins or deletes chains.

    marker   for each segment the number of its maker and its nonce, uint32 each; then the CRC. Empty if it lists none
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
from rafka.core.effects import OBJECTS_MAX, GetObject, PutObject
from rafka.core.events import Entry
from rafka.core.grouping import grouped
from rafka.core.record.batch import Batch, patch, split
from rafka.core.record.crc32c import crc32c
from rafka.core.script import Script
from rafka.core.store.extents import Extent, Extents
from rafka.core.store.layout import ExtentIndex, index_in

K = TypeVar("K")
ExtentsByLog = dict[LogKey, Extents]

TURN_BYTES: Final = 2 << 20
TURN_ENTRIES_BYTES: Final = 400_000
"""How much of extents' rows, and of a marker, one turn works on."""
_ENTRY: Final = Struct(">Q")
_NAME: Final = re.compile(rf"{ROOT}/\w+/{SEGMENTS}/([0-9a-f]{{16}})/.*-([0-9a-f]{{8}})")
_LISTED: Final = Struct(">60x4s32x4s")
"""Of an extent's row: the number of its maker, and its nonce."""
_LISTED_ROW: Final = Struct(f">{SEGMENT_BYTES - _LISTED.size}x{_LISTED.format[1:]}")


def read_extents(point: PointId, cuts: Iterable[Cut]) -> Script[ExtentsByLog]:
    """Return the segments of those of a point's partitions that have any. Raises BackupError.

    Each begins where the one before it ends. If a partition was copied anew, the newest row with that end counts.
    """
    lacking = {
        one.key: (one.start_offset, one.stored_end) for one in cuts if one.start_offset < one.stored_end
    }
    pages: dict[LogKey, list[bytes]] = {key: [] for key in lacking}
    step: PointId | None = point
    while lacking and step is not None:
        head = yield from read_head(step)
        for position in reversed(head.segment_pages):
            for key, rows in grouped(_needed((yield from head.read_segments(position)), lacking)).items():
                pages[key].append(b"".join(reversed(rows)))
        step = head.parent
    if lacking:
        raise DamagedBackup(f"the chain of {point.name} lacks segments of {len(lacking)} partition(s)")
    lists = {key: Extents() for key in pages}
    backwards = ((key, own.pop()) for key, own in pages.items() for _ in range(len(own)))
    yield from _paced(point.name, backwards, lambda key, rows: lists[key].extend(rows))
    return lists


def _needed(rows: bytes, lacking: dict[LogKey, tuple[int, int]]) -> Iterator[tuple[LogKey, bytes]]:
    """Yield, backwards, the extents that end where the lacking offsets do, and take them from those."""
    for key, end_offset, row in segments_from_last(rows):
        if key in lacking and lacking[key][1] == end_offset:
            start, end = lacking[key] = lacking[key][0], int.from_bytes(row[:8])
            if end <= start:
                del lacking[key]
            yield key, row


def _paced(name: str, pages: Iterable[tuple[K, bytes]], take: Callable[[K, bytes], object]) -> Script[None]:
    """Give `take` each page. Between long stretches, a small read of some object lets a broker serve others."""
    size_bytes = 0
    for key, page in pages:
        take(key, page)
        size_bytes += len(page)
        if size_bytes >= TURN_BYTES:
            size_bytes = 0
            yield GetObject(name, 0, 1)


def read_index(extent: Extent) -> Script[ExtentIndex]:
    """Return the index of an extent's object. Raises BackupError."""
    name = extent.object_id.name
    return index_in((yield from read_checked(name, extent.size_bytes, extent.index_bytes, extent.index_crc)))


def read_chunk(extent: Extent, index: ExtentIndex, number: int, topic_id: bytes) -> Script[list[Batch]]:
    """Return a chunk as a topic's readers see it: with epoch 0 if another has uploaded it. Raises BackupError."""
    data = yield from read_checked(extent.object_id.name, *index.range_of(number))
    if extent.topic_id == topic_id:
        return split(memoryview(data))
    own = memoryview(bytearray(data))
    for view, header in split(own):
        patch(view, header.base_offset, 0)
    return split(own)


# ---- sharing -----------------------------------------------------------------------------------------


def begin_chain(chain: ChainId, before: ChainId | None, spare: ExtentsByLog) -> Script[ExtentsByLog]:
    """Store a chain's marker. Return the segments of the chain before that it may name. Raises BackupError."""
    listed = bytearray()
    yield from _paced(
        (before or chain).folder(CHAINS),
        _pages(spare),
        lambda _, rows: listed.extend(b"".join(itertools.chain.from_iterable(_LISTED.iter_unpack(rows)))),
    )
    ensure_stored(
        (yield PutObject(chain.folder(CHAINS), [listed, crc32c(listed).to_bytes(4)] if listed else []))
    )
    return spare if spare and before in (yield from _markers(chain.source)) else {}


def segment_id(name: str) -> int | None:
    """Return what a marker lists for an object; None if it is no segment."""
    parts = _NAME.fullmatch(name)
    return None if parts is None else int(parts[1][:8] + parts[2], 16)


def segment_ids(rows: bytes) -> bytes:
    """Return what a marker lists for a point's rows of segments."""
    return b"".join(itertools.chain.from_iterable(_LISTED_ROW.iter_unpack(rows)))


def read_pins(source: str) -> Script[list[str]]:
    """Return the names of the pins of a backup. Raises BackupError."""
    return [one.name for one in (yield from page_of(f"{ROOT}/{source}/{PINS}", ""))]


def collect_segments(source: str) -> Script[None]:
    """Delete the segments that no chain may name, unless a restored cluster has a pin. Raises BackupError."""
    after = ""
    read: set[ChainId] = set()
    listed: set[int] = set()
    while page := (yield from page_of(f"{ROOT}/{source}/{SEGMENTS}", after)):
        markers = yield from _markers(source)
        makers = {one.home[8:].hex() for one in markers}
        others = [parts for one in page if (parts := _NAME.fullmatch(one.name)) and parts[1] not in makers]
        for chain, marker in markers.items() if others else ():
            if chain not in read:
                yield from _add_listed(marker, listed)
                read.add(chain)
        doomed = [parts[0] for parts in others if segment_id(parts[0]) not in listed]
        if doomed and (yield from read_pins(source)):
            return
        yield from delete(doomed)
        if len(page) < OBJECTS_MAX:
            return
        after = page[-1].name


def _pages(lists: ExtentsByLog) -> Iterator[tuple[LogKey, bytes]]:
    for key, extents in lists.items():
        for start in range(0, len(extents), OBJECTS_MAX):
            yield key, extents.rows(start, start + OBJECTS_MAX)


def _markers(source: str) -> Script[dict[ChainId, Entry]]:
    entries: list[Entry] = []
    yield from each_entry(f"{ROOT}/{source}/{CHAINS}", entries.append)
    return {chain: one for one in entries if (chain := chain_of(one.name)) is not None}


def _add_listed(marker: Entry, listed: set[int]) -> Script[None]:
    """A marker that is deleted meanwhile fails the collection: a chain that the listing lacks may have its segments."""
    if marker.size:
        data = yield from read_until(
            marker.name, 0, marker.size, lambda one: crc32c(one[:-4]).to_bytes(4) == one[-4:]
        )
        for start in range(0, len(data) - 4, TURN_ENTRIES_BYTES):
            if start:
                yield GetObject(marker.name, 0, 1)
            listed.update(
                one
                for (one,) in _ENTRY.iter_unpack(data[start : min(start + TURN_ENTRIES_BYTES, len(data) - 4)])
            )
