"""The interface between a tiered log and the part of the node that reads the object store.

An extent is a range of a partition's records that is stored as one object. A chunk is a piece of an extent, and is
the unit that is downloaded and cached. Only a partition's leader reads the store.
"""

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
MANY_LOADS = 100
"""A fetch that waits for more loads than this lets them gather; see `ReadWindow.pause_ns`."""
LOAD_NS = 500_000
"""A load takes the node at least about this long, so a pause of this much for each one does not slow a consumer."""
PAUSE_MAX_NS = 5_000_000_000
"""The longest pause, which stays far below the clients' timeouts."""


class RemoteChunk:
    """One chunk in memory: checked and decrypted batches from the object store."""

    __slots__ = ("aborted", "data", "end_offsets", "may_have_fillers", "positions")

    def __init__(self, aborted: AbortIndex) -> None:
        self.aborted = aborted
        """The aborted transactions that have records in this chunk, and possibly others."""
        self.data: bytes | bytearray = b""
        self.end_offsets = array("q")
        """The offset after each batch."""
        self.positions = array("q", [0])
        """The start of each batch, and the end of the last."""
        self.may_have_fillers = False
        """Whether the chunk may have fillers: empty batches, or markers that only Rafka knows.

        Consumers' fetches leave those out (`erasure/consumer_view.py`).
        """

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
        """Find the first record with an offset of at least `start` and a timestamp of at least `timestamp`.

        Return its timestamp, offset and leader epoch (None if there is no such record), and the largest timestamp
        seen on the way. A search for the newest record uses the latter, with a `timestamp` that no record reaches.

        A batch is skipped unread if the max_timestamp in its header is below `floor`. That is usually `timestamp`,
        but lower in a search for the newest record, and -1 if the headers cannot be trusted.
        """
        largest = -1
        for _, batch in self.batches_from(start):
            _, header = batch
            if header.max_timestamp >= floor:
                result, batch_largest = yield from search_batch(batch, codecs, start, timestamp)
                largest = max(largest, batch_largest)
                if result is not None:
                    return result, largest
            yield HEADER_NS
        return None, largest


class ReadWindow:
    """The chunks that one fetch needs.

    A fetch of many partitions loads only a few chunks at a time, so that none leaves the cache before it is read to
    its end.
    """

    __slots__ = ("ahead", "loading", "missing", "ready", "ready_bytes", "used_bytes")

    def __init__(self) -> None:
        self.used_bytes = 0
        """The size of the chunks that the fetch has not finished, both in memory and being loaded."""
        self.missing: list[tuple[RemoteReads, int]] = []
        """The readers and offsets whose chunks the fetch needs now."""
        self.ahead: list[tuple[RemoteReads, int]] = []
        """The readers and offsets whose chunks it will need next."""
        self.loading = 0
        """The number of the fetch's partitions whose chunks are being loaded."""
        self.ready = 0
        """The number of its partitions whose chunks are in memory."""
        self.ready_bytes = 0
        """The size of the records that the fetch has taken from those."""

    @property
    def pause_ns(self) -> int:
        """How long the fetch should let its loads gather before it looks at its partitions again; 0: not at all.

        Only a few loads run at once. If each round of them led to another pass over all partitions, the cost would
        grow with the square of their number.
        """
        is_gathering = self.loading > max(MANY_LOADS, self.ready)
        return min(self.loading * LOAD_NS, PAUSE_MAX_NS) if is_gathering else 0

    def fill(self, now: Now) -> None:
        """Begin the loads that have room, in the order of the fetch."""
        for reader, offset in self.missing:
            reader.load(offset, self)
        for reader, offset in self.ahead:
            reader.read_ahead(offset, self, now)


class RemoteReads(Protocol):
    """Reads one partition's records from the object store, on its leader."""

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
    ) -> Script[TimestampAndOffset | ErrorCode | None]:
        """Find the first record at or after a time, in the extents that begin below `end`.

        Return the record's timestamp, offset and leader epoch; None if there is no such record.
        """

    def latest(self, at_least: int, codecs: Codecs) -> Script[TimestampAndOffset | ErrorCode | None]:
        """Like `first_since`, for the first record with the largest timestamp, if that is `at_least` or more."""


class RemoteLog(Protocol):
    """The part of a tiered partition that is in the object store, as its leader knows it."""

    @property
    def reader(self) -> RemoteReads:
        """The reader of the stored records."""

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
    def is_settled(self) -> bool:
        """Whether the store must have the object of each of `extents`, so that a missing one is really lost."""

    @property
    def erasure_problem(self) -> str:
        """What the erasure of objects waits for, or why it has failed."""

    @property
    def rewind_boundary(self) -> int | None:
        """The lower offset to which a mirror's rewind must go, if the extents cannot be cut at the rewind's own."""

    def allow_uploads(self, offset: int) -> None:
        """Let a mirror's copy upload the records below an offset. It uploads none until this is called."""

    def bytes_after(self, offset: int) -> int:
        """Return about the size of the log behind the extent of an offset, with its local part."""

    def trim(
        self, offset: int, timeout_ms: int, on_done: Callable[[ErrorCode | None, Now], None], now: Now
    ) -> None:
        """Remove the records below an offset from the list of extents, durably, and let the local files follow."""
