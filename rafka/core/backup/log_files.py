"""Writes a partition from a backup as plain log segments, which the broker indexes at its first start.

The records come from a restore point, the backed-up state of the whole cluster at one moment. Every replica gets
the same bytes. A transaction that is open at the end is aborted. That is consistent, because no commit was under
way while the point's end offsets were taken, so none of the transaction's partitions has a commit marker.
"""

from typing import Final

from rafka.core.backup.rows import Cut
from rafka.core.config.setting import INT32_MAX
from rafka.core.coordinator.transaction.metadata import LAST_EPOCH
from rafka.core.effects import Sync, SyncDir, Write
from rafka.core.log.directory import ensure, make
from rafka.core.log.formats.checkpoint import LOG_START, log_start_text, replace
from rafka.core.log.segment import SUFFIX, file_name
from rafka.core.record.batch import Batch, Header, patch
from rafka.core.record.marker import ProducerIdAndEpoch, TransactionMarker, build_marker
from rafka.core.script import Script
from rafka.core.shape import field, mutable
from rafka.core.types import NO_ANSWER, File

_NO_SEGMENT: Final = File("")


@mutable(repr=False)
class LogFiles:
    """The writer of one restored log. Call `begin`, then `append` any number of times, then `end`.

    All three raise StorageError.
    """

    directory: File
    cut: Cut
    """The partition's start and end offsets in the restore point."""
    segment_bytes: int
    aborted: int = 0
    """The number of transactions that `end` has aborted."""
    first_segment_ms: int = -1
    """The largest timestamp of the first segment, by which retention judges it."""
    _open: dict[int, int] = field(factory=dict)
    """The epoch of each producer with an open transaction."""
    _file: File = _NO_SEGMENT
    """The segment that is being written; empty before the first batch."""
    _base_offset: int = 0
    _size_bytes: int = 0
    """The size of that segment, including the batches that `append` has collected but not written yet."""
    _segments: int = 0
    """The number of segments that were started."""
    _end_offset: int = -1
    """The offset after the last batch; -1 before the first."""
    _leader_epoch: int = 0

    def begin(self) -> Script[None]:
        """Make the directory."""
        if (failed := (yield from make(self.directory, self.cut.topic_id))) is not None:
            ensure(failed)
        if self.cut.start_offset:
            text = log_start_text(self.directory, self.cut.start_offset)
            yield from replace(File(f"{self.directory}/{LOG_START}"), text, 0)

    def append(self, batches: list[Batch]) -> Script[None]:
        """Write the next batches, leaving out those before the log start offset."""
        views: list[memoryview] = []
        for view, header in batches:
            if header.last_offset < self.cut.start_offset:
                continue
            is_full = self._size_bytes + len(view) > self.segment_bytes
            # A segment's index stores offsets as 32-bit distances from the base offset.
            if not self._file or is_full or header.last_offset - self._base_offset > INT32_MAX:
                yield from self._write(views)
                yield from self._roll(header)
                views = []
            views.append(view)
            self._size_bytes += len(view)
            self._end_offset, self._leader_epoch = header.last_offset + 1, header.leader_epoch
            if self._segments == 1:
                self.first_segment_ms = max(self.first_segment_ms, header.max_timestamp)
            self._note(header)
        yield from self._write(views)

    def end(self, time_ms: int) -> Script[None]:
        """Abort the open transactions, with a higher epoch of their producers, and make the log durable."""
        self.aborted = len(self._open)
        for producer_id, epoch in list(self._open.items()):
            fenced = ProducerIdAndEpoch(producer_id, min(epoch, LAST_EPOCH) + 1)
            marker = build_marker(TransactionMarker(fenced, is_commit=False, coordinator_epoch=0), time_ms)
            patch(marker, self._end_offset, self._leader_epoch)
            yield from self.append([(memoryview(marker), Header(marker))])
        yield from self._sync()
        ensure((yield SyncDir(self.directory)))

    def _note(self, header: Header) -> None:
        """Track which producers have an open transaction."""
        # A reset marker makes the log forget all producers, and with them their open transactions.
        if header.resets_producers:
            self._open.clear()
        elif header.is_transactional and not header.is_control:
            self._open[header.producer_id] = header.producer_epoch
        elif header.is_transactional and header.count:
            self._open.pop(header.producer_id, None)

    def _roll(self, first: Header) -> Script[None]:
        """Start a new segment. It begins where the last one ended, even if compaction has left a gap there."""
        yield from self._sync()
        self._segments += 1
        self._base_offset = self._end_offset if self._file else min(self.cut.start_offset, first.base_offset)
        self._file = File(f"{self.directory}/{file_name(self._base_offset, SUFFIX)}")
        self._size_bytes = 0

    def _write(self, views: list[memoryview]) -> Script[None]:
        if views:
            data = b"".join(views)
            ensure((yield Write(self._file, self._size_bytes - len(data), [data])))

    def _sync(self) -> Script[None]:
        if self._file:
            ensure((yield Sync(self._file, NO_ANSWER)))
