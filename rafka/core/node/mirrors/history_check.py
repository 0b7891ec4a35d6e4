"""Checks that a mirrored log has the same history as its source by comparing batches.

Leader epochs alone can confirm a wrong history. A source that starts from a disk snapshot uses an epoch twice, and
one that rebuilds its epochs from a compacted log assigns each gap to the epoch before it. So the copier fetches an
offset that it already has, usually the last one. An equal batch confirms the history, and a different batch refutes
it. If the different batches have the same epoch, a binary search finds where the logs diverge.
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
    """The result of comparing one batch of the source with the local log."""

    SAME = auto()
    PARTED = auto()
    """The logs diverge at `HistoryCheck.offset`."""
    UNPROVEN = auto()
    """Compaction or erasure has changed or removed the batch to compare."""
    UNDECIDED = auto()
    """The check needs another batch: fetch `HistoryCheck.offset` next."""


@mutable(repr=False)
class HistoryCheck:
    """One comparison of a local log with the source's, which may take several fetches."""

    log: Log
    start: int
    """The first offset that both logs should have. The binary search raises it past batches that agree."""
    end: int
    """The local log end offset when the check began."""
    offset: int
    """The offset to fetch and compare next."""
    on_read: Callable[[Now], None]
    """Called when `read` has finished."""
    is_reading: bool = False
    is_read: bool = False
    """Whether the local batch at `offset` has been read, so that `compare` may be called."""
    _own: Header | None = None
    """The header of the local batch at `offset`; None if that batch is gone."""
    _differs_at: int | None = None
    """The upper bound of the binary search. None until a difference has been found."""

    @property
    def has_difference(self) -> bool:
        """Whether the logs are known to differ."""
        return self._differs_at is not None

    def read(self) -> None:
        """Read this log's batch at the offset. `is_read` stays false if that must be tried again."""
        self.is_reading = True
        self.is_read = self.offset < self.log.written_offset
        run(self.log.read_batches(self.offset, 1), self.log.out, self._take)

    def _take(self, result: list[Batch] | ErrorCode, now: Now) -> None:
        self.is_reading = False
        self.is_read = self.is_read and result != ErrorCode.KAFKA_STORAGE_ERROR
        self._own = result[0][1] if isinstance(result, list) and result else None
        self.on_read(now)

    def compare(self, remote: Header) -> HistoryFinding:
        """Compare the first batch that the source returned for `offset` with the local one, and advance the check."""
        local = self._own
        # No difference is known yet. Compare the epochs first, and then the last batch.
        if self._differs_at is None:
            if remote.base_offset >= self.end:
                return HistoryFinding.UNPROVEN
            if remote.leader_epoch != self.log.epochs.at(self.end - 1):
                self.offset = min(self.offset, remote.base_offset)
                return HistoryFinding.PARTED
            if self.offset < self.end - 1:
                self.offset = self.end - 1
                self.read()
                return HistoryFinding.UNDECIDED
            if remote.last_offset == self.offset and (local is None or _may_be_same(local, remote)):
                is_same = local is not None and local.crc == remote.crc
                return HistoryFinding.SAME if is_same else HistoryFinding.UNPROVEN
            self._differs_at = self.end
        # The logs differ somewhere. Take one step of the binary search between `start` and `_differs_at`.
        if local is not None and _may_be_same(local, remote):
            self.start = local.last_offset + 1
        else:
            self._differs_at = self.offset if local is None else min(self.offset, local.base_offset)
        if self.start >= self._differs_at:
            self.offset = self.start
            return HistoryFinding.PARTED
        self.offset = (self.start + self._differs_at) // 2
        self.read()
        return HistoryFinding.UNDECIDED


def _may_be_same(local: Header, remote: Header) -> bool:
    """Whether two batches agree in what compaction and erasure do not change."""
    if (local.last_offset, local.leader_epoch) != (remote.last_offset, remote.leader_epoch):
        return False
    return (
        local.crc == remote.crc
        if local.is_intact and remote.is_intact
        else local.producer_id == remote.producer_id
    )
