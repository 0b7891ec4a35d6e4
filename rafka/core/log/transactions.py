"""The transactions of one log: which are open, which were aborted, and from that the last stable offset.

A transaction begins with a producer's first transactional batch and ends with its next marker. All of this state is a
function of the batches. A log gets it with its first transactional batch. Sources: KIP-98; Kafka's
`ProducerStateManager`.
"""

from collections import deque
from operator import itemgetter

from rafka.core.errors import CorruptRecord
from rafka.core.log.formats.txn_index import AbortIndex
from rafka.core.record.batch import Header
from rafka.core.record.builder import Record
from rafka.core.record.marker import TransactionMarker, marker_of
from rafka.core.record.reader import rows_of


class LogTransactions:
    """open: the first offset of each producer's open transaction, in ascending order.

    ended: marker offset, producer id and first offset of the transactions whose markers may not be committed yet. It
    has all markers from `settled_offset` on, so a truncation down to there needs no read.
    coordinator_epochs: the latest in each producer's markers.
    """

    __slots__ = ("aborted", "coordinator_epochs", "ended", "open", "settled_offset")

    def __init__(self) -> None:
        self.open: dict[int, int] = {}
        self.ended: deque[tuple[int, int, int]] = deque()
        self.settled_offset = 0
        self.coordinator_epochs: dict[int, int] = {}
        self.aborted = AbortIndex()

    def update(self, batch: memoryview, header: Header, offset: int) -> None:
        """Note a transactional batch that now has its offset."""
        producer_id = header.producer_id
        if not header.is_control:
            self.open.setdefault(producer_id, offset)
        elif producer_id < 0:  # PRODUCER_RESET: what is still open has lost its records to retention
            self.open, self.coordinator_epochs = {}, {}
        elif (marker := _marker_in(batch, header)) is not None:
            self.coordinator_epochs[producer_id] = marker.coordinator_epoch
            first = self.open.pop(producer_id, offset)
            self.ended.append((offset, producer_id, first))
            if not marker.is_commit and first < offset:
                self.aborted.add(producer_id, first, offset, next(iter(self.open.values()), offset + 1))

    def stable_offset(self, high_watermark: int) -> int:
        """Return the offset below which every transaction has a committed marker."""
        stable = min(next(iter(self.open.values()), high_watermark), high_watermark)
        for marker_offset, _, first in self.ended:
            if first < stable and marker_offset >= high_watermark:
                stable = first
        return stable

    def settle(self, offset: int) -> None:
        """Forget where the transactions began whose markers are below `offset`."""
        ended = self.ended
        while ended and ended[0][0] < offset:
            self.settled_offset = ended.popleft()[0] + 1

    def truncate(self, offset: int) -> None:
        """Undo the batches from `offset` on. Below `settled_offset` the caller must also rebuild `open`."""
        while self.ended and self.ended[-1][0] >= offset:
            _, producer_id, first = self.ended.pop()
            self.open[producer_id] = first
        self.open = {
            key: first for key, first in sorted(self.open.items(), key=itemgetter(1)) if first < offset
        }
        self.aborted.truncate(offset)


def _marker_in(batch: memoryview, header: Header) -> TransactionMarker | None:
    """Return the marker of a control batch; None if Kafka's cleaner has emptied it, or it is of another kind."""
    try:
        return marker_of(header, Record(*rows_of(batch)[0])) if header.count > 0 else None
    except CorruptRecord:
        return None
