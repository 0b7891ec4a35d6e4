"""Keeps the hashes of records that compaction may remove, so that the remaining records can still get receipts.

A receipt proves a record's place in its batch with the hashes of the batch's other records. One file has an entry
for each such record, in offset order:

    offset   int64
    hash     32 bytes
    crc      uint32

Before the cleaner runs, the file is rewritten for the batches that the log still has, so it shrinks with the log. A
batch of one record needs no entry, because it either stays whole or is removed.
"""

from bisect import bisect_left
from struct import Struct
from typing import Final

from rafka.core.effects import Read, Sync, Unlink, Write
from rafka.core.errors import CorruptRecord
from rafka.core.log.directory import data_of, ensure
from rafka.core.log.log import Log
from rafka.core.receipts.batches import ProofRefusal, hash_records, read_batches
from rafka.core.receipts.tree import TreeLayout
from rafka.core.record.batch import Batch, Header
from rafka.core.record.compression import Codecs
from rafka.core.record.stream import ITEM_NS, RUN_ITEMS, CpuBudget, CpuSteps
from rafka.core.script import Script
from rafka.core.shape import mutable, value
from rafka.core.types import NO_ANSWER, File

KEPT: Final = Struct(">q32s4s")
HASHES: Final = ".hashes"
STEP_BYTES: Final = 1 << 20
"""How many bytes of entries are collected in memory before they are written or sent."""
_PAGE_ENTRIES: Final = 512


@value
class KeptHashes:
    """Describes the valid part of a file of record hashes."""

    number: int = 0
    """The number in the file's name, which rises with each rewrite."""
    count: int = 0
    """The number of entries."""
    end: int = 0
    """No entry has this offset or a later one."""
    complete_to: int = 0
    """Every batch before this offset has its entries, so compaction may go that far."""


@mutable
class KeptHashReader:
    """Reads the entries of batches, in ascending offset order. Each script raises StorageError or CorruptRecord."""

    layout: TreeLayout
    kept: KeptHashes
    _page: bytes = b""
    """The entries that were read last."""
    _page_at: int = 0
    """The index of the first entry of `_page`."""
    _floor: int = 0
    """The result of the last search. Offsets are searched in ascending order, so no later result is lower."""

    def index_of(self, offset: int) -> Script[int]:
        """Return the index of the first entry with this offset or a later one."""
        if offset >= self.kept.end:
            return self.kept.count
        low = self._floor
        high = self.kept.count
        # This is a binary search by pages. The last page is the best guess, and then the one after it.
        page_start = min(self._page_at, low)
        while low < high:
            if page_start != self._page_at or not self._page:
                self._page = yield from self._read(page_start, min(page_start + _PAGE_ENTRIES, high))
                self._page_at = page_start
            count = len(self._page) // KEPT.size
            slot = bisect_left(range(count), offset, key=lambda index: self._entry(self._page, index)[0])
            # `slot` is the number of the page's entries below the offset. If that is none or all of them, the
            # answer may lie in an earlier or a later page.
            if 0 < slot < count:
                low = high = page_start + slot
            elif slot:
                low = max(low, page_start + count)
            else:
                high = page_start
            centered_start = max(low, (low + high - _PAGE_ENTRIES) // 2)
            page_start = low if page_start <= self._floor else centered_start
        self._floor = low
        return low

    def entries(self, header: Header) -> Script[bytes]:
        """Return the entries of all records that a batch originally had; empty if they were not kept."""
        start = yield from self.index_of(header.base_offset)
        count = header.last_offset_delta + 1
        if start + count > self.kept.count:
            return b""
        position = (start - self._page_at) * KEPT.size
        data = self._page[position : position + count * KEPT.size] if position >= 0 else b""
        if len(data) < count * KEPT.size:
            data = yield from self._read(start, start + count)
        offsets = self._entry(data, 0)[0], self._entry(data, count - 1)[0]
        return data if offsets == (header.base_offset, header.last_offset) else b""

    def hashes_in(self, entries: bytes) -> CpuSteps[list[bytes]]:
        """Return the hashes in entries, after a check of each CRC.

        This yields its estimated CPU time after every RUN_ITEMS entries, so that the caller can pause for other
        work.
        """
        count = len(entries) // KEPT.size
        hashes = []
        for start in range(0, count, RUN_ITEMS):
            slots = range(start, min(start + RUN_ITEMS, count))
            hashes += [self._entry(entries, slot)[1] for slot in slots]
            yield len(slots) * ITEM_NS
        return hashes

    def _entry(self, data: bytes, slot: int) -> tuple[int, bytes]:
        offset, hashed, crc = KEPT.unpack_from(data, slot * KEPT.size)
        if offset < 0 or self.layout.crc(offset, hashed) != crc:
            raise CorruptRecord(0, f"an entry in {file_of(self.layout, self.kept)} does not match its CRC")
        return offset, hashed

    def _read(self, start: int, end: int) -> Script[bytes]:
        file = file_of(self.layout, self.kept)
        length = (end - start) * KEPT.size
        data = data_of((yield Read(file, start * KEPT.size, length)))
        if len(data) != length:
            raise CorruptRecord(start * KEPT.size, f"{file} is shorter than it was")
        return data


def file_of(layout: TreeLayout, kept: KeptHashes) -> File:
    """Return the path of a file of hashes."""
    return layout.file(kept.number, HASHES)


def collect(
    log: Log, reader: KeptHashReader, codecs: Codecs, start: int, end: int
) -> Script[tuple[bytes, int]]:
    """Return about STEP_BYTES of entries for the log's batches from offset `start` on, and the offset reached."""
    collected = bytearray()
    budget = CpuBudget()
    while (start := max(start, log.log_start_offset)) < end and len(collected) < STEP_BYTES:
        for batch in (yield from read_batches(log, start)):
            header = batch[1]
            if header.base_offset >= end:
                return bytes(collected), end
            if header.last_offset < start:
                raise CorruptRecord(0, f"the batch at offset {header.base_offset} is out of order")
            if header.count and header.last_offset_delta and not header.is_control:
                # Stored entries come first: the hashes of records that compaction has removed cannot be computed
                # again.
                entries = yield from reader.entries(header)
                collected += entries or (
                    yield from budget.run(_computed(reader.layout, batch, codecs), log.pause)
                )
            start = header.last_offset + 1
            if len(collected) >= STEP_BYTES:
                break
    return bytes(collected), min(start, end)


def rewrite(log: Log, layout: TreeLayout, kept: KeptHashes, codecs: Codecs, end: int) -> Script[KeptHashes]:
    """Write and sync the next file, which is complete up to the offset `end`."""
    reader = KeptHashReader(layout, kept)
    end = max(end, kept.end)
    offset = layout.start
    written = KeptHashes(kept.number + 1)
    file = file_of(layout, written)
    position = 0
    ensure((yield Unlink(file)))
    while offset < end:
        entries, offset = yield from collect(log, reader, codecs, offset, end)
        if entries:
            ensure((yield Write(file, position, [entries])))
            position += len(entries)
    if position:
        ensure((yield Sync(file, NO_ANSWER)))
    return KeptHashes(written.number, position // KEPT.size, end, end)


def extend(layout: TreeLayout, kept: KeptHashes, entries: bytes, end: int) -> Script[KeptHashes]:
    """Append and sync another replica's entries, which lie between the offsets `kept.end` and `end`."""
    if not entries:
        return kept
    ensure((yield Write(file_of(layout, kept), kept.count * KEPT.size, [entries])))
    ensure((yield Sync(file_of(layout, kept), NO_ANSWER)))
    return KeptHashes(kept.number, kept.count + len(entries) // KEPT.size, end, kept.complete_to)


def _computed(layout: TreeLayout, batch: Batch, codecs: Codecs) -> CpuSteps[bytes]:
    """Return the entries of an intact batch; none for any other, and for one whose records have no receipts."""
    if not batch[1].is_intact:
        return b""
    try:
        hashes = list((yield from hash_records(batch, codecs)).hashes.items())
    except ProofRefusal:
        return b""
    entries = bytearray()
    for start in range(0, len(hashes), RUN_ITEMS):
        run_hashes = hashes[start : start + RUN_ITEMS]
        entries += b"".join(
            [KEPT.pack(offset, hashed, layout.crc(offset, hashed)) for offset, hashed in run_hashes]
        )
        yield len(run_hashes) * ITEM_NS
    return bytes(entries)
