"""Counters of the data appended to and fetched from the logs of one topic since they were opened.

A log counts a turn's batches together when it issues their Write, even if the Write then fails. Bytes, records and
batches are exact. A histogram update costs more than all other Python work for a batch, so a Write of more than
`SAMPLES` batches samples every n-th and weights it. The histograms are exact under light load; at thousands of
batches a second they rest on hundreds of samples.
"""

from collections.abc import Sequence
from struct import Struct

from rafka.core.counters import Histogram
from rafka.core.types import Buffer

SAMPLES = 4
_COUNT_AT = 57
_count = Struct(">i")
_base_offset = Struct(">q")
"""Fields of the batch header; see `record/batch.py`."""


class Traffic:
    """Counters of one topic. batch_bytes, batch_records: of batches as stored; fetched_bytes: given to fetches.

    store_reads: the chunks and indexes that were asked of the object store.
    """

    __slots__ = ("batch_bytes", "batch_records", "fetched_bytes", "store_reads")

    def __init__(self) -> None:
        self.batch_bytes = Histogram()
        self.batch_records = Histogram()
        self.fetched_bytes = 0
        self.store_reads = 0

    def appended(self, batches: Sequence[Buffer], size_bytes: int, end_offset: int) -> None:
        """Count consecutive batches that have their offsets, given their total size and end offset."""
        sizes, records = self.batch_bytes, self.batch_records
        count = end_offset - _base_offset.unpack_from(batches[0])[0]
        left = len(batches)
        if left == 1:
            sizes.add(size_bytes)
            records.add(count)
            return
        exact_totals = sizes.total + size_bytes, records.total + count
        stride = (left + SAMPLES - 1) // SAMPLES
        for batch in batches if stride == 1 else batches[::stride]:
            times = min(stride, left)
            left -= times
            sizes.add(len(batch), times)
            records.add(_count.unpack_from(batch, _COUNT_AT)[0], times)
        assert left == 0
        sizes.total, records.total = exact_totals

    def merge(self, other: "Traffic") -> None:
        """Add the counts of `other`."""
        self.batch_bytes.merge(other.batch_bytes)
        self.batch_records.merge(other.batch_records)
        self.fetched_bytes += other.fetched_bytes
        self.store_reads += other.store_reads
