"""Lookups by time that read records instead of trusting the max_timestamp in batch headers.

A segment's time index is built from batch headers, and a segment may have them as they were sent: unset by
Sarama before 1.45.1, too small by kafka-go. The first lookup in a segment without the flag TIMES_VALIDATED
therefore probes it: a small segment completely, a large one in PROBES places. If a header is wrong, the whole
segment is read once into `Segment.spans`, which replaces its time index until the broker stops. The stored batches
do not change.

A span is a tuple of a start position, an end position, and the largest timestamp of the records between them.
"""

from collections.abc import Callable

from rafka.core.config.log import INT64_MAX
from rafka.core.errors import CorruptRecord
from rafka.core.log.segment import Segment
from rafka.core.record.batch import NO_TIMESTAMP, Batch
from rafka.core.record.compression import Codecs
from rafka.core.record.encryption import Keyring
from rafka.core.record.stream import CpuBudget, CpuSteps, RecordStream
from rafka.core.script import Script
from rafka.core.shape import field, mutable

SPAN_BYTES = 96 << 10
SMALL_BYTES = 4 << 20
PROBES = 16

TimestampAndOffset = tuple[int, int, int]
"""The timestamp, offset and leader epoch of a record."""


@mutable
class TimeScan:
    """One lookup by time in one segment."""

    segment: Segment
    read: Callable[[int], Script[list[Batch]]]
    """Returns about SPAN_BYTES of written batches, from a position on."""
    pause: Callable[[], Script[object]]
    """Lets the event loop serve others during a long scan; see `CpuBudget`."""
    codecs: Codecs
    start_offset: int
    """The log start offset. Records below it are deleted, and must not be found."""
    keyring: Keyring
    _budget: CpuBudget = field(factory=CpuBudget)

    def finds_wrong_header(self) -> Script[bool]:
        """Return whether a sample of the batches has a header with a wrong max_timestamp.

        The samples of a large segment begin at its links (stored checksums at batch boundaries), which must be in
        memory.
        """
        size, links = self.segment.size_bytes, self.segment.link_positions
        ranges = [(0, size)]
        if size > SMALL_BYTES:
            ranges = [(start, start + 1) for start in (0, *links[:: len(links) // PROBES + 1])]
        for start, end in ranges:
            position = start
            while position < end and (batches := (yield from self.read(position))):
                for view, header in batches:
                    largest = yield from self.largest_in((view, header), 0)
                    if header.count and largest != header.max_timestamp:
                        return True
                    position += len(view)
        return False

    def extend(self, end: int) -> Script[None]:
        """Make the spans cover the segment up to position `end`."""
        spans = self._spans
        while (start := spans[-1][1] if spans else 0) < end:
            # An end just after the start makes this a single read.
            position, largest = yield from self._measure(start, start + 1, 0)
            if position == start:
                return
            if spans and spans[-1][1] != start:
                continue  # a concurrent lookup was faster
            if spans and position - spans[-1][0] <= SPAN_BYTES:
                start, _, earlier = spans.pop()
                largest = max(largest, earlier)
            spans.append((start, position, largest))

    def first_since(self, timestamp: int) -> Script[TimestampAndOffset | None]:
        """Find the first record at or after `timestamp` through the spans."""
        for start, end, _ in [span for span in self._spans if span[2] >= timestamp]:
            position = start
            while position < end and (batches := (yield from self.read(position))):
                for batch in batches:
                    match = yield from self.first_in(batch, timestamp)
                    if match is not None:
                        return match
                    position += len(batch[0])
        return None

    def largest(self) -> Script[int]:
        """Find the largest timestamp of the records that are not deleted, through the spans."""
        best = NO_TIMESTAMP
        for start, end, largest in sorted(self._spans, key=lambda span: -span[2]):
            if largest <= best:
                break
            best = max(best, (yield from self._measure(start, end, self.start_offset))[1])
        return best

    def first_in(self, batch: Batch, timestamp: int) -> Script[TimestampAndOffset | None]:
        """Find the first record of a batch at or after `timestamp`."""
        steps = search_batch(self.keyring.decrypt(batch), self.codecs, self.start_offset, timestamp)
        return (yield from self._budget.run(steps, self.pause))[0]

    @property
    def _spans(self) -> list[tuple[int, int, int]]:
        assert self.segment.spans is not None
        return self.segment.spans

    def _measure(self, position: int, end: int, start_offset: int) -> Script[tuple[int, int]]:
        """Read at least up to `end`; return the position reached and the largest timestamp."""
        largest = NO_TIMESTAMP
        while position < end and (batches := (yield from self.read(position))):
            for batch in batches:
                largest = max(largest, (yield from self.largest_in(batch, start_offset)))
                position += len(batch[0])
        return position, largest

    def largest_in(self, batch: Batch, start_offset: int) -> Script[int]:
        """Return the largest timestamp of a batch's records from `start_offset` on."""
        # No record is that late, so the search reads them all.
        steps = search_batch(self.keyring.decrypt(batch), self.codecs, start_offset, INT64_MAX + 1)
        return (yield from self._budget.run(steps, self.pause))[1]


def search_batch(
    batch: Batch, codecs: Codecs, start_offset: int, timestamp: int
) -> CpuSteps[tuple[TimestampAndOffset | None, int]]:
    """Return the first record at or after both `start_offset` and `timestamp`, and the largest timestamp seen."""
    view, header = batch
    largest = NO_TIMESTAMP
    if header.last_offset < start_offset:
        return None, largest
    is_log_append_time, base_offset = header.is_log_append_time, header.base_offset
    try:
        for _, records, cost in RecordStream(view, header, codecs):
            for _, _, _, time_delta, offset_delta, _, _ in records:
                time = header.max_timestamp if is_log_append_time else header.base_timestamp + time_delta
                if largest <= time <= INT64_MAX and base_offset + offset_delta >= start_offset:
                    largest = time
                    if time >= timestamp:
                        return (time, base_offset + offset_delta, header.leader_epoch), time
            yield cost
    except CorruptRecord:  # the CRC is right, so the producer sent it that way: only the header is of use
        largest = header.max_timestamp
        if largest >= timestamp and base_offset >= start_offset:
            return (largest, base_offset, header.leader_epoch), largest
    return None, largest
