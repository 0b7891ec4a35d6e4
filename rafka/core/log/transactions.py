"""The transactions of one log: which are open, which were aborted, and from that the last stable offset.

A transaction begins with a producer's first transactional batch and ends with its next marker. All of this state
can be rebuilt from the batches. A log creates the state when it sees its first transactional batch.

Sources: KIP-98; Kafka's `ProducerStateManager`.
"""

from collections import deque
from operator import itemgetter

from rafka.core.errors import CorruptRecord
from rafka.core.log.formats.txn_index import AbortIndex
from rafka.core.log.segment import BatchLocation
from rafka.core.record.batch import Header
from rafka.core.record.builder import Record
from rafka.core.record.marker import TransactionMarker, marker_of
from rafka.core.record.reader import rows_of
from rafka.speedups import hot


@hot
class LogTransactions:
    """The open, recently ended and aborted transactions of one log."""

    __slots__ = ("aborted", "coordinator_epochs", "ended", "open", "settled_offset", "stable_batch")

    def __init__(self) -> None:
        self.open: dict[int, int] = {}
        """By producer id, the first offset of the open transaction. The dict is in ascending order of those
        offsets.
        """
        self.ended: deque[tuple[int, int, int]] = deque()
        """(marker offset, producer id, first offset) of each transaction whose marker may be above the high
        watermark.
        """
        self.settled_offset = 0
        """`ended` has every marker from this offset on, so a truncation down to here need not read the log."""
        self.coordinator_epochs: dict[int, int] = {}
        """By producer id, the coordinator epoch in the latest marker."""
        self.aborted = AbortIndex()
        self.stable_batch: BatchLocation | None = None
        """The batch at a recent last stable offset, if a lookup was needed to find it (`read/offsets.py`)."""

    @hot
    def update(self, batch: memoryview, header: Header, offset: int) -> None:
        """Note a transactional batch that now has its offset."""
        producer_id = header.producer_id
        if not header.is_control:
            self.open.setdefault(producer_id, offset)
        elif producer_id < 0:  # PRODUCER_RESET: what is still open has lost its records to retention
            self.open, self.coordinator_epochs = {}, {}
        elif (marker := _marker_in(batch, header)) is not None:
            self.coordinator_epochs[producer_id] = marker.coordinator_epoch
            first_offset = self.open.pop(producer_id, offset)
            self.ended.append((offset, producer_id, first_offset))
            if not marker.is_commit and first_offset < offset:
                # The last argument is the last stable offset after this marker: the start of the oldest open
                # transaction.
                self.aborted.add(
                    producer_id, first_offset, offset, next(iter(self.open.values()), offset + 1)
                )

    @hot
    def stable_offset(self, high_watermark: int) -> int:
        """Return the last stable offset: every transaction that begins below it has a marker below
        `high_watermark`.
        """
        oldest_open: int = next(iter(self.open.values()), high_watermark)
        stable_offset = min(oldest_open, high_watermark)
        for marker_offset, _, first_offset in self.ended:
            if first_offset < stable_offset and marker_offset >= high_watermark:
                stable_offset = first_offset
        return stable_offset

    @hot
    def settle(self, offset: int) -> None:
        """Forget where the transactions began whose markers are below `offset`."""
        ended = self.ended
        while ended and ended[0][0] < offset:
            self.settled_offset = ended.popleft()[0] + 1

    def truncate(self, offset: int) -> None:
        """Undo the batches from `offset` on. Below `settled_offset` the caller must also rebuild `open`."""
        while self.ended and self.ended[-1][0] >= offset:
            _, producer_id, first_offset = self.ended.pop()
            self.open[producer_id] = first_offset
        self.open = {
            open_producer_id: open_offset
            for open_producer_id, open_offset in sorted(self.open.items(), key=itemgetter(1))
            if open_offset < offset
        }
        self.aborted.truncate(offset)


@hot
def _marker_in(batch: memoryview, header: Header) -> TransactionMarker | None:
    """Return the marker of a control batch; None if Kafka's cleaner has emptied it, or it is of another kind."""
    try:
        return marker_of(header, Record(*rows_of(batch)[0])) if header.count > 0 else None
    except CorruptRecord:
        return None
