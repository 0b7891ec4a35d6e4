"""Packs the committed records of a backed-up partition into new batches, at their old offsets and leader epochs.

The batches cover every offset from 0 to the partition's end. The offsets of markers, and of aborted, compacted,
deleted and erased records, belong to the batch before them, as they may after compaction. An empty batch is needed
only at the start of the log, and for a leader epoch without records. No batch has a producer id or a transaction.

The result depends only on the input, so a restore that is repeated builds the same batches.
"""

from collections.abc import Iterable, Iterator
from typing import Final

from rafka.core.record.batch import patch
from rafka.core.record.builder import Record, build_batch, empty_batch
from rafka.core.record.compression import Codecs

_SPAN_MAX: Final = 1 << 30
"""The most offsets in one batch, which stores them as 32-bit distances."""
_RECORD_OVERHEAD: Final = 25
_HEADER_OVERHEAD: Final = 10


class Rebatcher:
    """The builder of one partition's batches. Call `add` for each batch of the backup, and then `finish`."""

    def __init__(self, batch_bytes: int, codec: int, codecs: Codecs) -> None:
        self._batch_bytes = batch_bytes
        self._codec = codec
        self._codecs = codecs
        self._start = 0
        """The first offset that no finished batch covers."""
        self._epoch = -1
        self._records: list[Record] = []
        self._size_bytes = 0

    def add(self, base_offset: int, leader_epoch: int, records: Iterable[Record]) -> Iterator[bytearray]:
        """Take the records that remain of one old batch, and yield the new batches that are complete."""
        if leader_epoch > self._epoch:
            if self._epoch >= 0:
                yield from self.finish(base_offset)
            self._epoch = leader_epoch
        for record in records:
            size_bytes = _size_of(record)
            is_full = self._size_bytes + size_bytes > self._batch_bytes
            if not self._records or is_full or record.offset - self._start >= _SPAN_MAX:
                yield from self.finish(record.offset)
            self._records.append(record)
            self._size_bytes += size_bytes

    def finish(self, end_offset: int) -> Iterator[bytearray]:
        """Yield the batches for the remaining offsets below `end_offset`."""
        while self._start < end_offset:
            end = min(end_offset, self._start + _SPAN_MAX)
            batch = self._batch_of_records(end) if self._records else empty_batch(self._start, end)
            patch(batch, self._start, max(self._epoch, 0))
            self._start, self._records, self._size_bytes = end, [], 0
            yield batch

    def _batch_of_records(self, end_offset: int) -> bytearray:
        return build_batch(
            self._records,
            timestamp=-1,
            base_offset=self._start,
            end_offset=end_offset,
            codec=self._codec,
            codecs=self._codecs,
        )


def _size_of(record: Record) -> int:
    headers = sum(
        len(name.encode()) + len(content or b"") + _HEADER_OVERHEAD for name, content in record.headers
    )
    return len(record.key or b"") + len(record.value or b"") + headers + _RECORD_OVERHEAD
