"""Prepares a range of a tiered log for its upload to the object store.

An excerpt is such a range before the upload; as an object it is described by an `Extent`. It is divided into
chunks, which are the units in which it is read back. Every batch is checked first: an uploaded copy soon replaces
those of all replicas, so damage must not reach it.
"""

from rafka.core.effects import PutObject
from rafka.core.errors import CorruptRecord, ErrorCode
from rafka.core.log.formats.txn_index import merged_entries
from rafka.core.log.read import offsets, search, segment_reader, timestamps
from rafka.core.log.read.segment_reader import Moved
from rafka.core.log.segment import Segment
from rafka.core.log.state import LogState
from rafka.core.record.batch import Header
from rafka.core.record.compression import Codecs
from rafka.core.record.crc32c import crc32c, crc32c_from
from rafka.core.script import Script
from rafka.core.shape import field, mutable, value
from rafka.core.store.extents import Extent
from rafka.core.store.layout import ChunkEnd, ExtentIndex
from rafka.core.types import FileSlice


@value
class Excerpt:
    """Consecutive batches that are checked, indexed and ready for upload.

    The fields are those of the `Extent` that will describe them. `pieces` has one slice for each segment, and they
    are valid as long as any other slice of the log.
    """

    pieces: list[FileSlice]
    index: ExtentIndex
    start_offset: int
    end_offset: int
    first_timestamp: int
    max_timestamp: int
    last_epoch: int

    def upload(
        self, home: bytes, topic_id: bytes, partition: int, version: int, nonce: int
    ) -> tuple[Extent, PutObject]:
        """Return the extent that describes the excerpt, and the effect that stores its object.

        The arguments form the object's name, as in `ObjectId` of `store/extents.py`.
        """
        index = self.index.encode()
        extent = Extent(
            start_offset=self.start_offset,
            end_offset=self.end_offset,
            size_bytes=self.index.chunks[-1].end_position,
            first_timestamp=self.first_timestamp,
            max_timestamp=self.max_timestamp,
            last_epoch=self.last_epoch,
            index_bytes=len(index),
            index_crc=crc32c(index),
            home=home,
            topic_id=topic_id,
            partition=partition,
            version=version,
            nonce=nonce,
        )
        return extent, PutObject(extent.object_id.name, [*self.pieces, index])

    def joined(self, later: "Excerpt") -> "Excerpt":
        """Return the excerpt that has these batches, and then those of `later`, which must follow them."""
        size_bytes = self.index.chunks[-1].end_position
        later_chunks = [
            chunk._replace(end_position=size_bytes + chunk.end_position) for chunk in later.index.chunks
        ]
        index = ExtentIndex(
            has_wrong_headers=self.index.has_wrong_headers or later.index.has_wrong_headers,
            chunks=self.index.chunks + later_chunks,
            aborted=merged_entries(self.index.aborted, later.index.aborted),
        )
        return Excerpt(
            pieces=self.pieces + later.pieces,
            index=index,
            start_offset=self.start_offset,
            end_offset=later.end_offset,
            first_timestamp=self.first_timestamp,
            max_timestamp=max(self.max_timestamp, later.max_timestamp),
            last_epoch=later.last_epoch,
        )


def checked_excerpt(
    log: LogState, start: int, end: int, chunk_bytes: int, codecs: Codecs
) -> Script[Excerpt | ErrorCode]:
    """Check and index the batches from the one that holds `start` up to `end`, or to the end of its segment.

    `end` must be a batch boundary at or below the last stable offset, so that all transactions in the range are
    decided.
    """
    return (yield from search.with_retries(log, lambda: _excerpt(log, start, end, chunk_bytes, codecs)))


def _excerpt(
    log: LogState, start: int, end: int, chunk_bytes: int, codecs: Codecs
) -> Script[Excerpt | ErrorCode]:
    generation = log.generation
    first = yield from offsets.lookup_once(log, start)
    if isinstance(first, ErrorCode):
        return first
    segment = log.segment_of(start)
    stop = segment_reader.written_end(log, segment)
    if end < min(log.end_of(segment), log.written_offset):
        last = yield from offsets.lookup_once(log, end)
        if isinstance(last, ErrorCode):
            return last
        stop = last.position
    if stop <= first.position:
        return ErrorCode.OFFSET_OUT_OF_RANGE
    # Compare the range with the segment's checksums, one checked stretch at a time.
    checked = first.position
    while checked < stop:
        checked = yield from search.checked_end(log, segment, checked)
    # Find out whether the largest timestamps in the batch headers are right. If not, `segment.spans` has the true
    # ones.
    yield from timestamps.time_scan(log, segment, codecs)
    chunker = _Chunker(log, segment, first.position, chunk_bytes, first.base_offset)
    yield from segment_reader.each_batch(log, segment, first.position, stop, chunker.take)
    if log.generation != generation or log.log_start_offset > start:
        raise Moved
    return chunker.finish(start)


@mutable
class _Chunker:
    """Divides consecutive batches of a segment into chunks of about `chunk_bytes`, and builds their index."""

    log: LogState
    segment: Segment
    position: int
    """The position of the first batch in the segment."""
    chunk_bytes: int
    next_offset: int
    """The lowest base offset that the next batch may have."""
    _chunks: list[ChunkEnd] = field(factory=list)
    _size_bytes: int = 0
    _crc: int = 0
    """The CRC-32C of the current chunk so far."""
    _first_ms: int = -1
    _latest_ms: int = -1
    """The largest timestamp in the current chunk so far."""
    _epoch: int = -1

    def take(self, header: Header, batch: memoryview) -> None:
        if header.base_offset < self.next_offset or header.leader_epoch < self._epoch:  # no CRC covers these
            raise CorruptRecord(self.position + self._size_bytes, "a batch is out of order")
        open_chunk_bytes = self._size_bytes - self._chunked
        if open_chunk_bytes > 0 and open_chunk_bytes + len(batch) > self.chunk_bytes:
            self._end_chunk()
        if not self._size_bytes:
            self._first_ms = header.max_timestamp
        self._size_bytes += len(batch)
        self._crc = crc32c_from(self._crc, batch)
        self._latest_ms = max(self._latest_ms, header.max_timestamp)
        self.next_offset, self._epoch = header.last_offset + 1, header.leader_epoch

    def finish(self, start: int) -> Excerpt:
        self._end_chunk()
        segment, transactions, end = self.segment, self.log.transactions, self.next_offset
        aborted = b"" if transactions is None else transactions.aborted.reaching(start, end)
        index = ExtentIndex(segment.spans is not None, self._chunks, aborted)
        latest = max(chunk.max_timestamp for chunk in self._chunks)
        piece = FileSlice(segment.file, self.position, self._size_bytes)
        # Retention needs a time also for records without one.
        latest = segment.modified_ms if latest < 0 else latest
        return Excerpt([piece], index, start, end, self._first_ms, latest, self._epoch)

    @property
    def _chunked(self) -> int:
        """The size of the finished chunks, in bytes."""
        return self._chunks[-1].end_position if self._chunks else 0

    def _end_chunk(self) -> None:
        start, end = self.position + self._chunked, self.position + self._size_bytes
        # A span has a start position, an end position, and the true largest timestamp of the records between them.
        spans = (span[2] for span in self.segment.spans or () if span[0] < end and start < span[1])
        self._chunks.append(
            ChunkEnd(self.next_offset, self._size_bytes, max([self._latest_ms, *spans]), self._crc)
        )
        self._crc, self._latest_ms = 0, -1
