"""The batches that a consumer skips: transaction markers and, with read_committed, aborted records.

A broker sends aborted records like any others, with the producer id and first offset of each aborted transaction.
Source: KIP-98.
"""

from collections.abc import Iterable

from rafka.core.api.fetch_response import AbortedTransaction
from rafka.core.record.batch import Header
from rafka.speedups import hot


@hot
class BatchFilter:
    """Decides which batches of one partition in one fetch response are skipped. It must see all of them, in order."""

    @hot
    def __init__(self, aborted: Iterable[AbortedTransaction] | None) -> None:
        starts = [(transaction.first_offset, transaction.producer_id) for transaction in aborted or ()]
        self._ahead = sorted(starts)[::-1] if starts else starts
        """The first offset and producer id of the aborted transactions that were not reached yet; the next one is
        last.
        """
        self._aborting: set[int] = set()
        """The producers that are inside an aborted transaction at the current batch."""

    @hot
    def skips(self, header: Header) -> bool:
        """Return whether the next batch is hidden from the application."""
        while self._ahead and self._ahead[-1][0] <= header.last_offset:
            self._aborting.add(self._ahead.pop()[1])
        if header.is_control:
            self._aborting.discard(header.producer_id)
            return True
        return header.producer_id in self._aborting and header.is_transactional
