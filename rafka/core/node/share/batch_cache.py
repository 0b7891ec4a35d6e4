"""Caches the positions of the batches that a share group can be given next from one partition.

The cache reaches from the group's start offset to a little past its last delivery. A batch header is read again
only after some seconds, however often and to however many members the batch is delivered. For a group with a retry
backoff, the cache is instead a window around the next offset to deliver.

A *scan* reads batch headers from the log. A tiered batch is read from a *chunk*, which is a cached part of an object
in the object store. `log.is_remote` says that only the object store has an offset.
"""

from bisect import bisect_left
from collections.abc import Sequence
from typing import Final

from rafka.core.errors import ErrorCode
from rafka.core.grouping import grouped
from rafka.core.log.log import BatchScan, ScannedBatch
from rafka.core.log.tiered.reads import is_in_chunk
from rafka.core.machine import Alarm, Outbox, bind
from rafka.core.node.script_pool import ScriptPool
from rafka.core.replication.partition import Partition
from rafka.core.script import Script, run
from rafka.core.shape import field, mutable
from rafka.core.share.partition import LAST_OFFSET
from rafka.core.store.failures import READ_RETRY_NS
from rafka.core.types import FileSlice, MonoNs, Now

SCAN_OFFSETS: Final = 1000
"""The least number of offsets that a scan of the log covers, if the log has that many."""


@mutable(repr=False)
class BatchCache:
    """The file positions of the batches that one share partition can deliver next."""

    out: Outbox
    partition: Partition
    on_scanned: Alarm
    """Called after each scan of the log, and when a failed read of the object store may be repeated."""
    batches: list[ScannedBatch] = field(factory=list)
    first_offset: int = 0
    """The offset before which `move_to` has dropped the batches."""
    end_offset: int = 0
    """The offset up to which the log has been scanned."""
    error: ErrorCode | None = None
    """The failure of the last scan, until a fetch reports it."""
    _generation: int = -1
    """The log's generation when the batches were scanned. Their positions are invalid in another generation."""
    _is_read_committed: bool = False
    _trust_review_at: int = 0
    """The log's `trust_review_at` at the last `refresh`."""
    _scan: range | None = None
    """The offsets of the scan that waits or runs. The object also identifies that scan."""
    _is_backing_off: bool = False
    """Whether the object store has just failed. Workers fetch again at once, so their fetches must wait."""

    @property
    def is_scanning(self) -> bool:
        """Whether `on_scanned` is yet to be called."""
        return self._scan is not None

    @property
    def readable_end(self) -> int:
        """The offset up to which the group may read."""
        return self.partition.last_stable_offset if self._is_read_committed else self.partition.high_watermark

    def move_to(self, offset: int, offsets_kept: int) -> None:
        """Make the cache reach an offset, and begin at most `offsets_kept` before it. Call `refresh` next."""
        if self.first_offset <= offset <= self.end_offset:
            self.first_offset = max(self.first_offset, offset - offsets_kept)
        else:
            self.batches = []
            self.first_offset = self.end_offset = offset
            self.cancel()

    def refresh(self, start_offset: int, now: Now, *, is_read_committed: bool) -> None:
        """Drop the batches that are consumed, deleted, moved or due for a check. The others can be sent now."""
        log = self.partition.log
        log.review_trust(now)
        # A scan checks old batches for corruption, and the log trusts that check only until its next review.
        needs_check = bool(self.batches) and self._trust_review_at != log.trust_review_at
        self._trust_review_at = log.trust_review_at
        has_other_view = (self._generation, self._is_read_committed) != (log.generation, is_read_committed)
        if self._has_left_disk() or has_other_view or needs_check:
            self._generation, self._is_read_committed = log.generation, is_read_committed
            self.batches, self.end_offset = [], 0
            self.cancel()
        first = max(start_offset, log.earliest_offset, self.first_offset)
        self.end_offset = max(self.end_offset, first)
        del self.batches[: bisect_left(self.batches, first, key=LAST_OFFSET)]
        if self.batches and self.batches[0].first_offset < first:
            self.batches[0] = self.batches[0]._replace(first_offset=first)

    def extend_to(self, offset: int, pool: ScriptPool) -> None:
        """Start a scan if readable batches before an offset are missing."""
        if self._is_backing_off and self.partition.log.is_remote(self.end_offset):
            return
        if self._scan is None and self.end_offset < min(offset, self.readable_end):
            end = min(max(offset, self.end_offset + SCAN_OFFSETS), self.readable_end)
            self._scan = offsets = range(self.end_offset, end)
            if self.partition.log.is_remote(offsets.start):  # a slow object store must not fill the pool
                run(self._read(offsets), self.out, bind(self._scanned, offsets))
            else:
                pool.add(self._read(offsets), bind(self._scanned, offsets))

    def _read(self, offsets: range) -> Script[BatchScan | ErrorCode]:
        if offsets is not self._scan or self.partition.is_closed:
            return ErrorCode.NOT_LEADER_OR_FOLLOWER
        return (yield from self.partition.log.scan_batches(offsets.start, offsets.stop))

    def is_at_hand(self, offset: int) -> bool:
        """Return whether a scanned batch can be sent without the object store. If not, start to load it.

        A delivery counts even if its records cannot be loaded, so an outage would use up their attempts.
        """
        log = self.partition.log
        if not log.is_remote(offset) or (log.remote is not None and log.remote.reader.has_chunk(offset)):
            return True
        if self._scan is None and not self._is_backing_off:
            self._scan = offsets = range(offset, offset + 1)
            run(self._read(offsets), self.out, bind(self._loaded, offsets))
        return False

    def size_from(self, offset: int) -> int:
        """Return the bytes of the known batches from an offset on."""
        return sum(
            batch.size_bytes for batch in self.batches[bisect_left(self.batches, offset, key=LAST_OFFSET) :]
        )

    def cancel(self) -> None:
        """Abandon the scan. If it has begun, it runs on: it may be loading an index that other readers wait for."""
        self._scan = None

    def _has_left_disk(self) -> bool:
        """Return whether local files were deleted whose batches are now to be read from the object store."""
        log = self.partition.log
        if log.config.tiering is None:
            return False
        first = next((batch for batch in self.batches if not is_in_chunk(batch)), None)
        return first is not None and log.is_remote(first.first_offset)

    def _visible(self, scan: BatchScan) -> list[ScannedBatch]:
        """Leave out the batches of aborted transactions, if the group reads only committed ones."""
        transactions = self.partition.log.transactions
        if (transactions is None and not scan.aborted) or not self._is_read_committed or not scan.batches:
            return scan.batches
        # A scan of the object store brings its aborted transactions along. Local batches need the log's index.
        aborted_transactions = scan.aborted
        if transactions is not None and not is_in_chunk(scan.batches[0]):
            aborted_transactions = transactions.aborted.overlapping(
                scan.batches[0].first_offset, scan.end_offset
            )
        aborted = grouped(
            (producer_id, range(first, marker)) for producer_id, first, marker in aborted_transactions
        )
        return [
            batch
            for batch in scan.batches
            if not any(batch.first_offset in span for span in aborted.get(batch.transaction_owner, ()))
        ]

    def _is_overtaken(self, scan: BatchScan) -> bool:
        """Return whether the scanned files, with their aborted transactions, were deleted locally during the scan."""
        first = scan.batches[0] if scan.batches else None
        return (
            first is not None and not is_in_chunk(first) and self.partition.log.is_remote(first.last_offset)
        )

    def _loaded(self, offsets: range, scan: BatchScan | ErrorCode, now: Now) -> None:
        """End a load that `is_at_hand` has begun. The cache already has the batch's position."""
        if offsets is not self._scan:
            return
        self._scan = None
        if isinstance(scan, ErrorCode):
            self._failed(offsets, scan, now)
        self.on_scanned(now)

    def _failed(self, offsets: range, code: ErrorCode, now: Now) -> None:
        self.error = self.partition.read_refusal(code)
        if self.partition.log.is_remote(offsets.start):
            self._is_backing_off = True
            self.out.alarms.set(self._retry, MonoNs(now.mono + READ_RETRY_NS))

    def _retry(self, now: Now) -> None:
        self._is_backing_off = False
        self.on_scanned(now)

    def close(self) -> None:
        """Call `on_scanned` no more."""
        self.cancel()
        self.out.alarms.clear(self._retry)

    def _scanned(self, offsets: range, scan: BatchScan | ErrorCode, now: Now) -> None:
        if offsets is not self._scan:
            return
        self._scan = None
        if isinstance(scan, ErrorCode):
            self._failed(offsets, scan, now)
        elif scan.generation == self._generation and not self._is_overtaken(scan):
            self.batches += self._visible(scan)
            self.end_offset = max(self.end_offset, scan.end_offset)
        self.on_scanned(now)


def slices_of(batches: Sequence[ScannedBatch]) -> list[FileSlice]:
    """Return the bytes of batches, with one slice for adjacent ones."""
    slices: list[FileSlice] = []
    for batch in batches:
        if (
            slices
            and slices[-1].file == batch.file
            and slices[-1].position + slices[-1].length == batch.position
        ):
            slices[-1].length += batch.size_bytes
        else:
            slices.append(FileSlice(batch.file, batch.position, batch.size_bytes))
    return slices
