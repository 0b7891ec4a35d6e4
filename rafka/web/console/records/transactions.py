"""Finds out which fetched records belong to a transaction that is aborted or still open.

A fetch with read_committed names the aborted transactions, but it stops at the partition's first open transaction.
For the batches from there on, the outcome is read from their producers' markers.
"""

from bisect import bisect_left
from collections import defaultdict, deque
from collections.abc import Iterable

from rafka.client.batches.fetch import FetchedBatch
from rafka.client.batches.ranges import LOG_END, AtDeleted, RangeReader, RecordsLost
from rafka.client.network.topology import Topology
from rafka.client.offsets import READ_COMMITTED, READ_UNCOMMITTED, TopicPartition
from rafka.client.reports.records import fetch_batches
from rafka.client.script import Steps
from rafka.core.record.batch import Header
from rafka.core.record.control import ABORT, control_type
from rafka.core.record.reader import rows_of
from rafka.web.console.records.scan import CODECS, FETCH_BYTES

ABORTED, OPEN, UNKNOWN = "aborted", "open", "unknown"
SEARCH_FETCHES = 8
"""The number of fetches after which the search for a marker gives up, and calls the outcome UNKNOWN."""


class TransactionStates:
    """The state of each batch of a fetch that is ABORTED, OPEN or UNKNOWN."""

    def __init__(self, marked: Iterable[tuple[Header, str]] = ()) -> None:
        self._batches = sorted((header.last_offset, header.base_offset, state) for header, state in marked)

    def at(self, offset: int) -> str:
        """Return the state of one record, or "" if the record is committed or in no transaction."""
        index = bisect_left(self._batches, (offset,))
        if index == len(self._batches):
            return ""
        _, base_offset, state = self._batches[index]
        return state if base_offset <= offset else ""


def transaction_states(
    topology: Topology, partition: TopicPartition, batches: list[FetchedBatch]
) -> Steps[TransactionStates]:
    """Return the states of batches that one fetch with read_uncommitted has returned."""
    headers = [
        batch.header for batch in batches if batch.header.is_transactional and not batch.header.is_control
    ]
    if not headers:
        return TransactionStates()
    stable = yield from fetch_batches(
        topology, partition, headers[0].base_offset, FETCH_BYTES, READ_COMMITTED
    )
    is_aborted = {batch.header.base_offset: batch.is_hidden for batch in stable}
    marked = [(header, ABORTED) for header in headers if is_aborted.get(header.base_offset)]
    if undecided := [header for header in headers if header.base_offset not in is_aborted]:
        marked += yield from _by_markers(topology, partition, undecided)
    return TransactionStates(marked)


def record_state(topology: Topology, partition: TopicPartition, offset: int) -> Steps[str]:
    """Fetch the state of one record, as `TransactionStates.at` gives it."""
    batches = yield from fetch_batches(topology, partition, offset, 1)
    states = yield from transaction_states(topology, partition, batches)
    return states.at(offset)


def _by_markers(
    topology: Topology, partition: TopicPartition, headers: list[Header]
) -> Steps[list[tuple[Header, str]]]:
    """Return the batches that are not committed, by reading on to the next marker of each batch's producer."""
    waiting: dict[int, deque[Header]] = defaultdict(deque)
    for header in headers:
        waiting[header.producer_id].append(header)
    marked = []
    offsets = range(headers[0].base_offset, LOG_END)
    reader = RangeReader(
        partition, offsets, isolation=READ_UNCOMMITTED, at_deleted=AtDeleted.FAIL, fetch_bytes=FETCH_BYTES
    )
    for _ in range(SEARCH_FETCHES):
        if reader.is_done or not any(waiting.values()):
            break
        try:
            batches = yield from reader.fetch(topology)
        except RecordsLost:
            break
        for marker in (batch for batch in batches if batch.header.is_control):
            is_abort = any(control_type(row[0]) == ABORT for row in rows_of(marker.data, CODECS, FETCH_BYTES))
            of_producer = waiting[marker.header.producer_id]
            while of_producer and of_producer[0].base_offset < marker.header.base_offset:
                ended = of_producer.popleft()
                if is_abort:
                    marked.append((ended, ABORTED))
    without_marker = OPEN if reader.is_done else UNKNOWN
    return marked + [(header, without_marker) for remaining in waiting.values() for header in remaining]
