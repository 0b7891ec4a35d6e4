"""Tells one cleaning which batches were aborted, and which markers have outlived their transactions.

A marker stays while any batch of its transaction does, even an empty one, and then for delete.retention.ms like a
tombstone. Source: Kafka's `CleanedTransactionMetadata`.
"""

from bisect import bisect_left

from rafka.core.log.state import LogState
from rafka.core.record.batch import Header


class TransactionFilter:
    """The transactions of a log below `end_offset`, which is at most its last stable offset."""

    def __init__(self, log: LogState, end_offset: int) -> None:
        self._aborted: dict[int, list[tuple[int, int]]] = {}
        """By producer id: the marker's offset and the first offset, in ascending order."""
        self._with_batches: set[int] = set()
        """The ids of the producers that have had a data batch since their last marker."""
        if log.transactions is not None:
            for producer_id, first, last in log.transactions.aborted.overlapping(0, end_offset):
                self._aborted.setdefault(producer_id, []).append((last, first))

    def is_aborted(self, header: Header) -> bool:
        """Whether a batch belongs to an aborted transaction."""
        ranges = self._aborted.get(header.producer_id)
        if ranges is None:
            return False
        # Find the producer's first abort marker at or after the batch. Its transaction must have begun by that
        # batch.
        index = bisect_left(ranges, (header.base_offset, 0))
        return index < len(ranges) and ranges[index][1] <= header.base_offset

    def is_obsolete(self, header: Header) -> bool:
        """Take the log's next transactional batch; return whether it is aborted data, or a marker without data."""
        if not header.is_control:
            self._with_batches.add(header.producer_id)
            return self.is_aborted(header)
        has_batches = header.producer_id in self._with_batches
        self._with_batches.discard(header.producer_id)
        return not has_batches and not header.resets_producers
