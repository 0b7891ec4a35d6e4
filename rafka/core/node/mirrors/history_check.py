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
from rafka.core.record.identity import may_be_same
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
    _differs_at: int | None = None
    """The upper bound of the binary search. None until a difference has been found."""
    is_reading: bool = False
    is_read: bool = False
    """Whether the local batch at `offset` has been read, so that `compare` may be called."""
    _own: Header | None = None
    """The header of the local batch at `offset`; None if that batch is gone."""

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
        if result == ErrorCode.KAFKA_STORAGE_ERROR:
            self.is_read = False
        self._own = None
        if isinstance(result, list) and result:
            _, self._own = result[0]
        self.on_read(now)

    def compare(self, remote: Header) -> HistoryFinding:
        """Compare the first batch that the source returned for `offset` with the local one, and advance the check."""
        if self._differs_at is None:
            return self._compare_ends(remote)
        return self._bisect(remote, self._differs_at)

    def _compare_ends(self, remote: Header) -> HistoryFinding:
        """Compare the epochs, and then the last local batch. If only that batch differs, begin the binary search."""
        local = self._own
        last_offset = self.end - 1
        if remote.base_offset > last_offset:  # the source has removed the batch, and returned a later one
            return HistoryFinding.UNPROVEN
        # A tiered log forgets the epochs of the records that leave its disk.
        if self.log.config.tiering is None and remote.leader_epoch != self.log.epochs.at(last_offset):
            self.offset = min(self.offset, remote.base_offset)
            return HistoryFinding.PARTED
        if self.offset < last_offset:
            return self._continue_at(last_offset)
        if remote.last_offset == self.offset:
            if local is None:
                return HistoryFinding.UNPROVEN
            if may_be_same(local, remote):
                return HistoryFinding.SAME if local.crc == remote.crc else HistoryFinding.UNPROVEN
        return self._bisect(remote, self.end)

    def _bisect(self, remote: Header, differs_at: int) -> HistoryFinding:
        """Take one step of the binary search for the first difference, between `start` and `differs_at`."""
        local = self._own
        if local is None:
            differs_at = self.offset
        elif may_be_same(local, remote):
            self.start = local.last_offset + 1
        else:
            differs_at = min(self.offset, local.base_offset)
        self._differs_at = differs_at
        if self.start < differs_at:
            return self._continue_at((self.start + differs_at) // 2)
        self.offset = self.start
        return HistoryFinding.PARTED

    def _continue_at(self, offset: int) -> HistoryFinding:
        self.offset = offset
        self.read()
        return HistoryFinding.UNDECIDED
