"""Reads the committed records that lie behind an open transaction.

A fetch with read_committed ends at the last stable offset, the first record of the oldest open transaction. A query
wants all that is committed now, so it reads the rest with read_uncommitted, and does so twice: first for the
transactions' markers, and then for the records.
"""

from bisect import bisect_left
from collections import defaultdict

from rafka.client.batches.fetch import FetchedBatch
from rafka.client.batches.ranges import AtDeleted, RangeReader
from rafka.client.network.topology import Topology
from rafka.client.offsets import READ_UNCOMMITTED, TopicPartition
from rafka.client.script import Steps
from rafka.core.record.builder import Record
from rafka.core.record.compression import Codecs
from rafka.core.record.marker import marker_of
from rafka.core.record.reader import rows_of


class UnstableReader:
    """Reads offsets from a partition's last stable offset or later, up to a high watermark that was looked up after
    that offset. Run the script `fetch` until the reader `is_done`. It raises RecordsLost.
    """

    def __init__(self, partition: TopicPartition, offsets: range, codecs: Codecs) -> None:
        self.offsets = offsets
        self._codecs = codecs
        self._marker_reader, self._record_reader = (
            RangeReader(partition, offsets, isolation=READ_UNCOMMITTED, at_deleted=AtDeleted.FAIL)
            for _ in range(2)
        )
        self._markers: dict[int, list[tuple[int, bool]]] = defaultdict(list)
        """For each producer id, the offsets of its markers, each with whether it commits."""

    @property
    def is_done(self) -> bool:
        return self._record_reader.is_done

    def fetch(self, topology: Topology) -> Steps[list[FetchedBatch]]:
        """Return the next batches of committed records. There may be none, although the reader is not done."""
        if self._marker_reader.is_done:
            return list(filter(self._is_committed, (yield from self._record_reader.fetch(topology))))
        for batch in (yield from self._marker_reader.fetch(topology)):
            for key, value, _, _, offset in (
                rows_of(batch.data, self._codecs) if batch.header.is_control else ()
            ):
                if marker := marker_of(batch.header, Record(key, value)):
                    self._markers[marker.producer.producer_id].append((offset, marker.is_commit))
        return []

    def _is_committed(self, batch: FetchedBatch) -> bool:
        header = batch.header
        if header.is_control or not header.is_transactional:
            return not header.is_control
        markers = self._markers[header.producer_id]
        following = bisect_left(markers, (header.base_offset,))
        return following < len(markers) and markers[following][1]
