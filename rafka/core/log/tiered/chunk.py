"""What a tiered log needs of the part of the node that reads the object store."""

from array import array
from bisect import bisect_right
from collections.abc import Callable, Iterator
from typing import Protocol

from rafka.core.errors import ErrorCode
from rafka.core.log.formats.txn_index import AbortIndex
from rafka.core.log.read.time_scan import TimestampAndOffset, search_batch
from rafka.core.record.batch import Batch, Header
from rafka.core.record.compression import Codecs
from rafka.core.record.stream import CpuSteps
from rafka.core.script import Script
from rafka.core.store.extents import Extents
from rafka.core.types import Now

HEADER_NS = 2_000
"""The estimated CPU time of passing a batch."""


class RemoteChunk:
    """Checked, decrypted batches from the store. aborted: at least the transactions with records among them."""

    __slots__ = ("aborted", "data", "end_offsets", "positions")

    def __init__(self, aborted: AbortIndex) -> None:
        self.aborted = aborted
        self.data: bytes | bytearray = b""
        self.end_offsets = array("q")
        self.positions = array("q", [0])
        """The start of each batch, and the end of the last."""

    @property
    def end_offset(self) -> int:
        """The offset after the last batch."""
        return self.end_offsets[-1]

    def batches_from(self, offset: int) -> Iterator[tuple[int, Batch]]:
        """Yield the batches that end after an offset, with their positions."""
        data, positions = memoryview(self.data), self.positions
        for index in range(bisect_right(self.end_offsets, offset), len(self.end_offsets)):
            view = data[positions[index] : positions[index + 1]]
            yield positions[index], (view, Header(view))

    def cut(self, offset: int, bytes_max: int, *, at_least_one: bool) -> tuple[memoryview, int]:
        """Return the whole batches from an offset on that fit into `bytes_max`, and the offset after them."""
        ends, positions = self.end_offsets, self.positions
        first = bisect_right(ends, offset)
        fitting = bisect_right(positions, positions[first] + bytes_max) - 1
        stop = max(fitting, first + at_least_one)
        if stop <= first:
            return memoryview(b""), offset
        return memoryview(self.data)[positions[first] : positions[stop]], ends[stop - 1]

    def search(
        self, codecs: Codecs, start: int, timestamp: int, floor: int
    ) -> CpuSteps[tuple[TimestampAndOffset | None, int]]:
        """Like `search_batch`, in the batches whose header has `floor` or a later time."""
        largest = -1
        for _, batch in self.batches_from(start):
            if batch[1].max_timestamp >= floor:
                found, seen = yield from search_batch(batch, codecs, start, timestamp)
                largest = max(largest, seen)
                if found is not None:
                    return found, largest
            yield HEADER_NS
        return None, largest


class ReadWindow:
    """The chunks that one fetch needs. It loads only so many that none leaves the cache before it is used up.

    used_bytes: of its unfinished chunks, in memory or on their way. missing, ahead: offsets that it needs now; next.
    """

    __slots__ = ("ahead", "missing", "used_bytes")

    def __init__(self) -> None:
        self.used_bytes = 0
        self.missing: list[tuple[RemoteReads, int]] = []
        self.ahead: list[tuple[RemoteReads, int]] = []

    def fill(self, now: Now) -> None:
        """Begin the loads that have room, in the order of the fetch."""
        for reader, offset in self.missing:
            reader.load(offset, self)
        for reader, offset in self.ahead:
            reader.read_ahead(offset, self, now)


class RemoteReads(Protocol):
    """Reads of a leader's records in the store."""

    def peek(self, offset: int, window: ReadWindow, now: Now) -> RemoteChunk | ErrorCode | None:
        """Return the chunk of an offset if it is in memory, and enter it into a window."""

    def load(self, offset: int, window: ReadWindow) -> None:
        """Load the chunk of an offset if the window has room, and then wake the fetches."""

    def read_ahead(self, offset: int, window: ReadWindow, now: Now) -> None:
        """Load the chunks from an offset on while the window has room."""

    def has_chunk(self, offset: int) -> bool:
        """Return whether the chunk of an offset is in memory."""

    def chunk_at(self, offset: int) -> Script[RemoteChunk | ErrorCode | None]:
        """Return the first chunk that ends after an offset; None if that offset is deleted or local."""

    def first_since(
        self, timestamp: int, end: int, codecs: Codecs
    ) -> Script[tuple[int, int, int] | ErrorCode | None]:
        """Find the first record at or after a time, in the extents that begin below `end`."""

    def latest(self, at_least: int, codecs: Codecs) -> Script[tuple[int, int, int] | ErrorCode | None]:
        """Find the first of the records with the largest timestamp, if that is `at_least` or more."""


class RemoteLog(Protocol):
    """A leader's records in the store."""

    @property
    def reader(self) -> RemoteReads:
        """Reads them."""

    @property
    def extents(self) -> Extents:
        """The committed extents."""

    @property
    def end_offset(self) -> int:
        """Every record below it is in the store or deleted."""

    @property
    def local_only_bytes(self) -> int:
        """The size of the records that the store lacks."""

    @property
    def erasure_problem(self) -> str:
        """What the erasure of objects waits for, or why it has failed."""

    def bytes_after(self, offset: int) -> int:
        """Return about the size of the log behind the extent of an offset, with its local part."""

    def trim(
        self, offset: int, timeout_ms: int, on_done: Callable[[ErrorCode | None, Now], None], now: Now
    ) -> None:
        """Delete the records below an offset from the list, durably, and let the local files follow."""
