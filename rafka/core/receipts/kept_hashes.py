"""The record hashes of the batches that compaction may change. A remaining record's path needs its neighbours' hashes.

One file has them, in the order of their offsets:

    offset   int64
    hash     32 bytes
    crc      uint32

Before a cleaning, the file is written anew for the batches that the log still has, so it shrinks with the log.
A batch of one record needs no entry: it stays whole or not at all.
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
_PAGE_ENTRIES: Final = 512


@value
class KeptHashes:
    """The valid part of a file of hashes. number: in the file's name. end: no entry has this offset or a later one.

    complete_to: every batch before this offset has its entries, so compaction may go that far.
    """

    number: int = 0
    count: int = 0
    end: int = 0
    complete_to: int = 0


@mutable
class KeptHashReader:
    """Reads the entries of batches in ascending order. Each script raises StorageError or CorruptRecord."""

    layout: TreeLayout
    kept: KeptHashes
    _page: bytes = b""
    _page_at: int = 0
    _floor: int = 0
    """The last index that was found."""

    def index_of(self, offset: int) -> Script[int]:
        """Return the index of the first entry with this offset or a later one."""
        if offset >= self.kept.end:
            return self.kept.count
        low, high = self._floor, self.kept.count
        at = min(self._page_at, low)  # the last page is the best guess, and then the one after it
        while low < high:
            if at != self._page_at or not self._page:
                self._page, self._page_at = (yield from self._read(at, min(at + _PAGE_ENTRIES, high))), at
            count = len(self._page) // KEPT.size
            slot = bisect_left(range(count), offset, key=lambda one: self._entry(self._page, one)[0])
            if 0 < slot < count:
                low = high = at + slot
            elif slot:
                low = max(low, at + count)
            else:
                high = at
            is_next = at <= self._floor
            at = low if is_next else max(low, (low + high - _PAGE_ENTRIES) // 2)
        self._floor = low
        return low

    def entries(self, header: Header) -> Script[bytes]:
        """Return the entries of all records that a batch had; none if they were not kept."""
        start, count = (yield from self.index_of(header.base_offset)), header.last_offset_delta + 1
        if start + count > self.kept.count:
            return b""
        at = (start - self._page_at) * KEPT.size
        data = self._page[at : at + count * KEPT.size] if at >= 0 else b""
        if len(data) < count * KEPT.size:
            data = yield from self._read(start, start + count)
        offsets = self._entry(data, 0)[0], self._entry(data, count - 1)[0]
        return data if offsets == (header.base_offset, header.last_offset) else b""

    def hashes_in(self, entries: bytes) -> CpuSteps[list[bytes]]:
        """Return the hashes in entries, after a check of each."""
        count, hashes = len(entries) // KEPT.size, []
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
        file, length = file_of(self.layout, self.kept), (end - start) * KEPT.size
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
    found, budget = bytearray(), CpuBudget()
    while (start := max(start, log.log_start_offset)) < end and len(found) < STEP_BYTES:
        for batch in (yield from read_batches(log, start)):
            header = batch[1]
            if header.base_offset >= end:
                return bytes(found), end
            if header.last_offset < start:
                raise CorruptRecord(0, f"the batch at offset {header.base_offset} is out of order")
            if header.count and header.last_offset_delta and not header.is_control:
                entries = yield from reader.entries(header)
                found += entries or (
                    yield from budget.run(_computed(reader.layout, batch, codecs), log.pause)
                )
            start = header.last_offset + 1
            if len(found) >= STEP_BYTES:
                break
    return bytes(found), min(start, end)


def rewrite(log: Log, layout: TreeLayout, kept: KeptHashes, codecs: Codecs, end: int) -> Script[KeptHashes]:
    """Write and sync the next file, which is complete up to the offset `end`."""
    reader, end = KeptHashReader(layout, kept), max(end, kept.end)
    offset, written = layout.start, KeptHashes(kept.number + 1)
    file, position = file_of(layout, written), 0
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
    for at in range(0, len(hashes), RUN_ITEMS):
        some = hashes[at : at + RUN_ITEMS]
        entries += b"".join([KEPT.pack(offset, one, layout.crc(offset, one)) for offset, one in some])
        yield len(some) * ITEM_NS
    return bytes(entries)
