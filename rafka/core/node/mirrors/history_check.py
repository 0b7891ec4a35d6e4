"""Compares a mirrored log with its source by their batches, because leader epochs can confirm a wrong history.

A source that starts from a disk snapshot uses an epoch twice. One that rebuilds its epochs from a compacted log counts
each gap to the epoch before it. So the copier fetches an offset that it has already, usually the last one. The same
batch confirms the history, and another refutes it. If both have one epoch, bisection finds where the logs part.
"""

from collections.abc import Callable
from enum import Enum, auto

from rafka.core.errors import ErrorCode
from rafka.core.log.log import Log
from rafka.core.record.batch import Batch, Header
from rafka.core.script import run
from rafka.core.shape import mutable
from rafka.core.types import Now


class HistoryFinding(Enum):
    """What a batch of the source shows."""

    SAME = auto()
    PARTED = auto()
    """The logs part at the check's offset."""
    UNPROVEN = auto()
    """Compaction or erasure has changed or removed the batch to compare."""
    UNDECIDED = auto()
    """The check's offset must be fetched."""


@mutable(repr=False)
class HistoryCheck:
    """start, end: the offsets that both logs should have. offset: the one to fetch. on_read: follows `read`."""

    log: Log
    start: int
    end: int
    offset: int
    on_read: Callable[[Now], None]
    is_reading: bool = False
    is_read: bool = False
    _own: Header | None = None
    """This log's batch at the offset; None if it is gone."""
    _differs_at: int | None = None

    @property
    def has_difference(self) -> bool:
        """Whether the logs are known to differ."""
        return self._differs_at is not None

    def read(self) -> None:
        """Read this log's batch at the offset. `is_read` stays false if that must be tried again."""
        self.is_reading, self.is_read = True, self.offset < self.log.written_offset
        run(self.log.read_batches(self.offset, 1), self.log.out, self._take)

    def _take(self, found: list[Batch] | ErrorCode, now: Now) -> None:
        self.is_reading, self.is_read = False, self.is_read and found != ErrorCode.KAFKA_STORAGE_ERROR
        self._own = found[0][1] if isinstance(found, list) and found else None
        self.on_read(now)

    def compare(self, theirs: Header) -> HistoryFinding:
        """Take the source's first batch from the offset on."""
        own = self._own
        if self._differs_at is None:
            if theirs.base_offset >= self.end:
                return HistoryFinding.UNPROVEN
            if theirs.leader_epoch != self.log.epochs.at(self.end - 1):
                self.offset = min(self.offset, theirs.base_offset)
                return HistoryFinding.PARTED
            if self.offset < self.end - 1:
                self.offset = self.end - 1
                self.read()
                return HistoryFinding.UNDECIDED
            if theirs.last_offset == self.offset and (own is None or _may_be_same(own, theirs)):
                is_same = own is not None and own.crc == theirs.crc
                return HistoryFinding.SAME if is_same else HistoryFinding.UNPROVEN
            self._differs_at = self.end
        if own is not None and _may_be_same(own, theirs):
            self.start = own.last_offset + 1
        else:
            self._differs_at = self.offset if own is None else min(self.offset, own.base_offset)
        if self.start >= self._differs_at:
            self.offset = self.start
            return HistoryFinding.PARTED
        self.offset = (self.start + self._differs_at) // 2
        self.read()
        return HistoryFinding.UNDECIDED


def _may_be_same(own: Header, theirs: Header) -> bool:
    """Whether two batches agree in what compaction and erasure do not change."""
    if (own.last_offset, own.leader_epoch) != (theirs.last_offset, theirs.leader_epoch):
        return False
    return (
        own.crc == theirs.crc if own.is_intact and theirs.is_intact else own.producer_id == theirs.producer_id
    )
