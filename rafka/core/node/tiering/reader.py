"""Reads a tiered partition's records from the object store: by offset, ahead of a consumer, and by timestamp.

The records are stored as extents, which are ranges of offsets in one object each, and are loaded in chunks through
the node's `ChunkCache`. A fetch never waits here: it takes what is cached, starts loads for the rest, and is woken
when they end. A `ReadWindow` limits how many bytes one fetch may keep in the cache.
"""

from bisect import bisect_right
from collections.abc import Callable, Iterator
from functools import partial
from operator import attrgetter
from typing import Final

from rafka.core.errors import ErrorCode
from rafka.core.log.formats.txn_index import AbortIndex
from rafka.core.log.tiered.chunk import ReadWindow, RemoteChunk
from rafka.core.log.tiered.reads import TimeResult
from rafka.core.machine import bind
from rafka.core.node.script_pool import ScriptPool
from rafka.core.node.tiering.chunks import BATCH_NS, ChunkCache, LoadedIndex
from rafka.core.record.builder import empty_batch
from rafka.core.record.compression import Codecs
from rafka.core.record.stream import CpuBudget, CpuSteps
from rafka.core.replication.partition import Partition
from rafka.core.script import Script
from rafka.core.shape import field, mutable
from rafka.core.store.extents import Extent, Extents
from rafka.core.store.failures import READ_RETRY_NS
from rafka.core.types import MonoNs, Now

PROBLEM_NS: Final = 300_000_000_000
"""How long a failed load is reported, unless it succeeds later."""
CHUNKS_AHEAD: Final = 2
CONSUMERS: Final = 8
"""A fetch's window may use the cache's size divided by this number."""
LOADS_MAX: Final = 64
"""The most loads for one partition, so that clients cannot queue loads without limit."""
_GAP_MAX: Final = 1 << 30
"""The most offsets that one empty batch spans, when it stands in for lost records."""
_END_OFFSET: Final = attrgetter("end_offset")
_LATEST: Final = 1 << 63
"""A timestamp later than any record's. A search for it finds nothing, but sees the largest timestamp."""


@mutable(repr=False)
class RemoteReader:
    """The reader of one partition's tiered records, on its leader."""

    partition: Partition
    cache: ChunkCache
    loads: ScriptPool
    """The node's pool of loads for fetches."""
    wake: Callable[[Partition, MonoNs], None]
    """Retries a partition's waiting fetches at the given time; 0 means now."""
    extents: Extents = field(factory=Extents)
    _loading: dict[int, tuple[int, int]] = field(factory=dict)
    """The offset and the estimated size of each load in progress, by its key.

    The key is the end offset of the chunk, or of the extent while its index is unknown.
    """
    _failed: dict[int, tuple[int, ErrorCode | None]] = field(factory=dict)
    """By the key of a failed load: when to try again, and the error that a fetch has yet to get."""
    _problem: tuple[int, int, str] = (-1, 0, "")
    """The key, time and reason of the last load that failed."""

    def problem(self, now: Now) -> str:
        """Return why a recent load has failed; "" if none has."""
        _, failed_at, reason = self._problem
        return f"old records cannot be read: {reason}" if reason and now.mono < failed_at + PROBLEM_NS else ""

    # ---- by offset -----------------------------------------------------------------------------------

    def peek(self, offset: int, window: ReadWindow, now: Now) -> RemoteChunk | ErrorCode | None:
        """Return the chunk of an offset if it is cached, and note in the fetch's window what is used or missing.

        Returns an error if the chunk's load has recently failed, and None if the fetch must wait.
        """
        # A fetch of many partitions finds most of them in this state, pass after pass.
        for loading_offset, size_bytes in self._loading.values():
            if loading_offset == offset:
                window.used_bytes += size_bytes
                window.loading += 1
                return None
        chunk, end = self._cached(offset)
        if chunk is not None:
            window.used_bytes += len(chunk.data)
            window.ready += 1
            window.ahead.append((self, end))
            return chunk
        retry_at, error = self._failed.get(end, (0, None))
        if end in self._loading:
            window.used_bytes += self._size_at(offset)
            window.loading += 1
            return None
        if now.mono >= retry_at:
            window.missing.append((self, offset))
            return None
        if error is ErrorCode.KAFKA_STORAGE_ERROR:
            # Clients retry this error at once, so it is returned only once, and the retry waits.
            self._failed[end] = retry_at, None
        self.wake(self.partition, MonoNs(retry_at))
        return error

    def load(self, offset: int, window: ReadWindow) -> None:
        """Load the chunk of an offset if the window has room, and then wake the fetches."""
        if self._has_room(window):
            window.used_bytes += self._size_at(offset)
            window.loading += 1
            self._load(offset, self._cached(offset)[1])

    def read_ahead(self, offset: int, window: ReadWindow, now: Now) -> None:
        """Load the chunks from an offset on while the window has room, unless others wait for the pool."""
        for _ in range(CHUNKS_AHEAD):
            if not (self.loads.has_room and self._has_room(window) and self.partition.log.is_remote(offset)):
                return
            chunk, end = self._cached(offset)
            if chunk is None and now.mono >= self._failed.get(end, (0, None))[0]:
                self._load(offset, end)
            window.used_bytes += self._size_at(offset)
            offset = end

    def has_chunk(self, offset: int) -> bool:
        """Return whether the chunk of an offset is in memory."""
        return self._cached(offset)[0] is not None

    def chunk_at(self, offset: int) -> Script[RemoteChunk | ErrorCode | None]:
        """Return the first chunk that ends after an offset; None if that offset is deleted or local."""
        log = self.partition.log
        extent = self.extents.after(offset)
        if extent is None or not log.is_remote(offset):
            return self._cached(offset)[0] if log.is_remote(offset) else None
        result: RemoteChunk | LoadedIndex | ErrorCode = yield from self._index(extent)
        if isinstance(result, LoadedIndex):
            result = yield from self._chunk(extent, result, _number(result, offset))
        assert not isinstance(result, LoadedIndex)
        return result if log.is_remote(offset) else None

    def _cached(self, offset: int) -> tuple[RemoteChunk | None, int]:
        """Return the chunk of an offset if it is in memory, and the key of its load."""
        log = self.partition.log
        extent = self.extents.after(offset)
        # No extent has the offset, but the local log starts after it: an unclean election has lost it.
        if extent is None:
            end = min(log.log_start_offset, offset + _GAP_MAX)
            return _gap(offset, end), end
        loaded = self.cache.index(log, extent)
        if loaded is None:
            return None, extent.end_offset
        number = _number(loaded, offset)
        return self.cache.chunk(log, extent, number), loaded.index.chunks[number].end_offset

    def _size_at(self, offset: int) -> int:
        """Estimate the size of an offset's chunk."""
        extent = self.extents.after(offset)
        return 0 if extent is None else min(extent.size_bytes, self.cache.chunk_bytes)

    def _has_room(self, window: ReadWindow) -> bool:
        return window.used_bytes * CONSUMERS < self.cache.bytes_max

    def _load(self, offset: int, end: int) -> None:
        if end not in self._loading and len(self._loading) < LOADS_MAX:
            self._loading[end] = offset, self._size_at(offset)
            self.loads.add(self._load_once(offset, end), bind(self._loaded, (offset, end)))

    def _load_once(self, offset: int, end: int) -> Script[RemoteChunk | LoadedIndex | ErrorCode | None]:
        """Load only the index if it is unknown, since that tells which loads are for the same chunk."""
        log = self.partition.log
        extent = self.extents.after(offset)
        if extent is not None and self.cache.index(log, extent) is None and end == extent.end_offset:
            return (yield from self._index(extent))
        return (yield from self.chunk_at(offset))

    def _loaded(
        self, load: tuple[int, int], result: RemoteChunk | LoadedIndex | ErrorCode | None, now: Now
    ) -> None:
        offset, end = load
        del self._loading[end]
        self._failed = {key: failure for key, failure in self._failed.items() if now.mono < failure[0]}
        if end == self._problem[0]:
            self._problem = -1, 0, ""
        if isinstance(result, ErrorCode):
            self._failed[end] = now.mono + READ_RETRY_NS, result
            if self.partition.log.is_remote(offset):
                self._problem = end, now.mono, self.cache.last_failure
        elif isinstance(result, LoadedIndex):
            self._load(offset, result.index.chunks[_number(result, offset)].end_offset)
        self.wake(self.partition, MonoNs(0))

    def _index(self, extent: Extent) -> Script[LoadedIndex | ErrorCode]:
        return self.cache.load_index(self.partition.log, extent, partial(self._is_live, extent))

    def _chunk(self, extent: Extent, loaded: LoadedIndex, number: int) -> Script[RemoteChunk | ErrorCode]:
        log = self.partition.log
        return self.cache.load_chunk(log, extent, loaded, number, partial(self._is_live, extent))

    def _is_live(self, extent: Extent) -> bool:
        """Return whether the log's current list has an extent. A load may outlast this reader and its list."""
        remote = self.partition.log.remote
        return remote is not None and remote.extents.has(extent.object_id)

    # ---- by time -------------------------------------------------------------------------------------

    def first_since(self, timestamp: int, end: int, codecs: Codecs) -> Script[TimeResult]:
        """Find the first record at or after a time, in the extents that begin below `end`."""
        offset = 0
        while (extent := (yield from self._next(offset, end, timestamp))) is not None:
            result = yield from self._search(extent, timestamp, codecs)
            if isinstance(result, ErrorCode):
                return result
            record, _ = result
            if record is not None:
                return record
            offset = extent.end_offset
        return None

    def latest(self, at_least: int, codecs: Codecs) -> Script[TimeResult]:
        """Find the first of the records with the largest timestamp, if that is `at_least` or more."""
        end = self.partition.log.log_start_offset
        largest = at_least - 1
        tried: list[Extent] = []
        while (extent := (yield from self._paced(self._newest(end, largest, tried)))) is not None:
            result = yield from self._search(extent, extent.max_timestamp, codecs)
            if not isinstance(result, ErrorCode) and result[0] is None:
                # The extent's newest record is deleted, so find the largest timestamp among the remaining ones.
                result = yield from self._search(extent, _LATEST, codecs, above=largest)
            if isinstance(result, ErrorCode):
                return result
            _, extent_largest = result
            largest = max(largest, extent_largest)
            tried.append(extent)
        return None if largest < at_least else (yield from self.first_since(largest, end, codecs))

    def _next(self, offset: int, end: int, timestamp: int) -> Script[Extent | None]:
        """Return the first extent between two offsets that may have a record as late as a time."""

        def steps() -> CpuSteps[Extent | None]:
            for extent in self._between(offset, end):
                if extent.max_timestamp >= timestamp:
                    return extent
                yield 5 * BATCH_NS
            return None

        return self._paced(steps())

    def _newest(self, end: int, above: int, tried: list[Extent]) -> CpuSteps[Extent | None]:
        """Return the untried extent with the largest timestamp, if that is greater than `above`."""
        best = None
        for extent in self._between(0, end):
            if extent.max_timestamp > above and extent not in tried:
                best = extent
                above = extent.max_timestamp
            yield 5 * BATCH_NS
        return best

    def _between(self, offset: int, end: int) -> Iterator[Extent]:
        """Yield the extents between two offsets. The list may change meanwhile."""
        while (extent := self.extents.after(offset)) is not None and extent.start_offset < end:
            yield extent
            offset = extent.end_offset

    def _paced(self, steps: CpuSteps[Extent | None]) -> Script[Extent | None]:
        return CpuBudget().run(steps, self.partition.log.pause)

    def _search(
        self, extent: Extent, timestamp: int, codecs: Codecs, above: int | None = None
    ) -> Script[tuple[TimeResult, int] | ErrorCode]:
        """Return an extent's first record at or after a timestamp, and the largest timestamp seen.

        If `above` is given, all chunks with records later than it are searched, not only those that reach
        `timestamp`.
        """
        log = self.partition.log
        least = timestamp if above is None else above + 1
        largest = -1
        loaded = yield from self._index(extent)
        if isinstance(loaded, ErrorCode):
            return loaded
        for number, chunk_end in enumerate(loaded.index.chunks):
            if chunk_end.max_timestamp < least or chunk_end.end_offset <= log.earliest_offset:
                continue
            chunk = yield from self._chunk(extent, loaded, number)
            if isinstance(chunk, ErrorCode):
                return chunk
            # Batches whose header has a max_timestamp below this are skipped unread.
            floor = -1 if loaded.index.has_wrong_headers else least
            steps = chunk.search(codecs, max(log.earliest_offset, extent.start_offset), timestamp, floor)
            record, chunk_largest = yield from CpuBudget().run(steps, log.pause)
            largest = max(largest, chunk_largest)
            if record is not None:
                return record, largest
        return None, largest


def _number(loaded: LoadedIndex, offset: int) -> int:
    """Return the number of the chunk that has an offset."""
    return bisect_right(loaded.index.chunks, offset, key=_END_OFFSET)


def _gap(start: int, end: int) -> RemoteChunk:
    """Return a chunk that takes a reader past offsets that an unclean election has lost."""
    chunk = RemoteChunk(AbortIndex())
    chunk.data = empty_batch(start, end)
    chunk.end_offsets.append(end)
    chunk.positions.append(len(chunk.data))
    return chunk
