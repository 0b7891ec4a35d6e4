"""Loads a segment's indexes and links on demand, and rebuilds them if they are corrupt.

The chain is a running checksum over a segment's batch headers. A link stores its value at one position, in the
segment's chain file (`formats/chain.py`). The last link also holds the size and the CRC of both indexes, and an
index is used only if it matches. Otherwise all three files are rebuilt from the batches, with a warning.

Saved entries stay in memory only for recently searched segments, and the time index is loaded only for a search by
time. The result of a read is discarded if a save or another search has finished in the meantime.

`segment.saved` is the last link in the file, so each save replaces it. A recovery point (`log.points`) is a pending
save of the three files. `Moved` makes the caller repeat its search.
"""

from array import array
from collections.abc import Iterable
from errno import ENOENT

from rafka.core.effects import Read, SyncDir, Unlink
from rafka.core.errors import CorruptRecord
from rafka.core.events import Failed
from rafka.core.log.directory import data_of, ensure
from rafka.core.log.formats.chain import CHAIN, LINK_BYTES, ChainLink, decode
from rafka.core.log.formats.index import (
    INDEX,
    OFFSET_ENTRY_BYTES,
    TIME_ENTRY_BYTES,
    TIME_INDEX,
    is_sound,
    offsets_in,
    times_in,
)
from rafka.core.log.read import segment_reader
from rafka.core.log.read.segment_reader import Moved
from rafka.core.log.recovery import recovery_point
from rafka.core.log.segment import Segment
from rafka.core.log.state import LogState
from rafka.core.record.batch import Header
from rafka.core.script import Script


def load(log: LogState, segment: Segment, *, whole: bool = False, with_times: bool = False) -> Script[None]:
    """Make a segment searchable by offset, until the index cache evicts it.

    With `whole`, a sample of the offset index does not suffice. `with_times` loads all of both indexes.
    """
    whole = whole or with_times
    while (
        not segment.is_searchable
        or (whole and not segment.is_restored)
        or (with_times and not segment.has_times)
    ):
        # Each `first_*` is the number of saved entries that are not in memory.
        if segment.first_link:
            yield from _load_links(log, segment)
        elif segment.first_entry:
            yield from _load_offsets(log, segment)
        else:
            yield from _load_times(log, segment)
    log.index_cache.use(segment)


def _load_links(log: LogState, segment: Segment) -> Script[None]:
    link, count = segment.saved, segment.links_saved
    data = yield from _content(log, segment, CHAIN, count * LINK_BYTES)
    if segment.saved is not link or not segment.first_link:
        return
    links = links_of(decode(data, log.seed, segment.base_offset), segment.base_offset)
    if links is not None and len(links[0]) == count:
        segment.restore_links(links)
    else:
        yield from _rebuild(log, segment)


def _load_offsets(log: LogState, segment: Segment) -> Script[None]:
    link = segment.saved
    assert link is not None
    size_bytes = link.index_entries * OFFSET_ENTRY_BYTES
    entries = yield from _content(log, segment, INDEX, size_bytes)
    if segment.saved is not link or not segment.first_entry:
        return
    if is_sound(entries, size_bytes, link.index_crc):
        segment.restore_offsets(offsets_in(entries))
    else:
        yield from _rebuild(log, segment)


def _load_times(log: LogState, segment: Segment) -> Script[None]:
    link = segment.saved
    assert link is not None
    size_bytes = link.time_entries * TIME_ENTRY_BYTES
    times = yield from _content(log, segment, TIME_INDEX, size_bytes)
    if segment.saved is not link or not segment.first_time:
        return
    if is_sound(times, size_bytes, link.time_crc):
        segment.restore_times(times_in(times))
    else:
        yield from _rebuild(log, segment)


def _content(log: LogState, segment: Segment, suffix: str, size_bytes: int) -> Script[bytes]:
    """Read the start of a file. A missing file and an unreadable index count as empty."""
    if size_bytes == 0:
        return b""
    generation, file = log.generation, log.file(segment.base_offset, suffix)
    loaded = yield Read(file, 0, size_bytes)
    if generation != log.generation:
        raise Moved
    if isinstance(loaded, Failed) and (loaded.errno == ENOENT or suffix != CHAIN):
        return b""
    return data_of(loaded)


def _rebuild(log: LogState, segment: Segment) -> Script[None]:
    """Rebuild the saved part of the indexes and links from the batches."""
    link = segment.saved
    assert link is not None
    log.out.note("warning", "indexes made anew", file=segment.file)
    rebuilt = Segment(log.directory, segment.base_offset, segment.start)
    next_offset = segment.base_offset
    fillers: list[tuple[int, int]] = []

    def take(header: Header, batch: memoryview) -> None:
        nonlocal next_offset
        if rebuilt.is_link_due():
            rebuilt.link(next_offset)
        position = rebuilt.add_stored(header, batch, log.config.index_interval_bytes)
        if header.is_filler:
            fillers.append((position, header.size_bytes))
        next_offset = header.last_offset + 1

    yield from segment_reader.each_batch(log, segment, 0, link.position, take)
    require_chain(rebuilt.chain, link.chain, 0)
    while log.points.is_saving or log.compaction.is_swapping:
        yield SyncDir(log.directory)  # only a wait; the result does not matter
    if not log.segments or log.segment_of(segment.base_offset) is not segment:
        raise Moved  # its file names belong to another segment now
    if segment.saved is not link:
        return
    segment.forget_saved()  # entries that were already loaded are replaced too
    segment.dense = None  # the new index may have other entries
    rebuilt.mark_time()
    rebuilt.link(link.end_offset)
    # `checked` has one bit for the range before each link. All of them have just been read and checked.
    segment.checked = (1 << len(rebuilt.link_positions)) - 1
    for position, size_bytes in fillers:
        segment.note_filler(position, size_bytes)
    _renumber(log, segment, rebuilt)
    segment.restore_links((rebuilt.link_positions, rebuilt.link_offsets, rebuilt.link_chains))
    segment.restore_offsets((rebuilt.offsets, rebuilt.positions))
    segment.restore_times((rebuilt.times, rebuilt.time_offsets))
    # A kept segment is rolled and completely saved. No later save would write its files again.
    is_kept = segment.is_kept
    segment.mark_unsaved()
    for suffix in (CHAIN, INDEX, TIME_INDEX):
        ensure((yield Unlink(log.file(segment.base_offset, suffix))))
    if is_kept:
        yield from recovery_point.save_now(log, segment, link.end_offset, is_end=True, is_newest=False)


def _renumber(log: LogState, segment: Segment, rebuilt: Segment) -> None:
    """Adjust the entry counts of unsaved recovery points: the rebuilt files may have more entries, or fewer."""
    for point in (*log.points.unsynced, *log.points.to_save):
        if point.segment is segment:
            point.links += len(rebuilt.link_positions) - segment.first_link
            point.index_entries += len(rebuilt.offsets) - segment.first_entry
            point.time_entries += len(rebuilt.times) - segment.first_time


def require_chain(chain: int, expected: int, position: int) -> None:
    """Raise CorruptRecord if the chain of the batches differs from their link's."""
    if chain != expected:
        raise CorruptRecord(position, "other batches than were written")


def links_of(
    links: Iterable[ChainLink | None], base_offset: int
) -> "tuple[array[int], array[int], array[int]] | None":
    """Return the positions, relative offsets and chains of links; None if one is corrupt."""
    positions, offsets, chains = array("I"), array("I"), array("Q")
    for link in links:
        if link is None:
            return None
        positions.append(link.position)
        offsets.append(link.end_offset - base_offset)
        chains.append(link.chain)
    return positions, offsets, chains
