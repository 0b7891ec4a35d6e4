"""Leaves fillers out of batches that were read into memory for a consumer's fetch.

A filler is a batch that takes up offsets but has no record for a consumer: a batch that compaction or an erasure has
emptied, or the marker with which a failover resets the producers (`PRODUCER_RESET`). Replicas and mirrors need fillers,
because they carry producer state and leader epochs. Several clients cannot read them:

    kafka-go 0.4       panics at two empty batches in a row, and returns markers as records
    kafka-python 2.0   raises at a response that has only empty batches, and returns markers as records
    KafkaJS 2.2        never gets past a response that has only empty batches
    librdkafka         passes empty batches, but does not commit their offsets

So a consumer sees a gap in the offsets where fillers are. If a response would then have no batch at all, it gets one
marker that moves the consumer past the gap (`_gap_marker`). Most responses need none of this, because their slices
can be cut around the fillers (`log/fillers.py`).
"""

from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from typing import Final

from rafka.core.config.setting import INT32_MAX
from rafka.core.errors import CorruptRecord, ErrorCode
from rafka.core.log.erasure.batch_filter import HEADER_NS, visible
from rafka.core.log.read import batches, offsets
from rafka.core.log.state import LogState
from rafka.core.record.batch import HEADER_BYTES, Batch, Header, patch, set_last_offset_delta
from rafka.core.record.marker import PRODUCER_RESET, build_marker
from rafka.core.record.stream import CpuBudget, CpuSteps, RecordStream
from rafka.core.script import Script
from rafka.core.shape import field, mutable
from rafka.core.types import Buffer

SKIPS_MARKERS_FROM: Final = 11
"""The first version of Fetch from which all known clients skip markers instead of returning them as records."""
READS_AHEAD_MAX: Final = 4
"""How many further reads one response may make to find the end of a run of fillers."""


@mutable(repr=False)
class ConsumerView:
    """The batches that one fetch of a consumer gets from one log. Call `build` once."""

    log: LogState
    fetch_offset: int
    end_offset: int
    """The offset up to which the consumer may read."""
    fetch_version: int
    _shown: list[Batch] = field(factory=list)
    _last_filler: Header | None = None
    _budget: CpuBudget = field(factory=CpuBudget)

    def build(self, loaded: Buffer, generation: int, bytes_max: int) -> Script[bytearray]:
        """Return what the consumer gets in place of `loaded`, which has whole, plain batches.

        `generation` is the log's generation when they were read. If they are all fillers, up to `bytes_max` bytes
        of the batches that follow them are returned.
        """
        yield from self._run(self._sift(loaded, len(loaded)))
        for _ in range(READS_AHEAD_MAX):
            if self._shown or not (yield from self._read_ahead(generation, bytes_max)):
                break
        if not self._shown:
            return bytearray() if self._last_filler is None else self._gap_marker(self._last_filler)
        yield from self._run(self._trim_last_batch())
        return bytearray().join([batch for batch, _ in self._shown])

    def _run(self, steps: CpuSteps[None]) -> Script[None]:
        return self._budget.run(steps, partial(batches.pause, self.log))

    def _sift(self, loaded: Buffer, bytes_max: int) -> CpuSteps[None]:
        """Add the batches that are not fillers to the response, as long as they fit."""
        for batch, header in _batches_in(loaded):
            is_filler = header.is_filler
            # A batch whose remaining records all lie before the fetch offset has nothing for this consumer either.
            if not is_filler and header.base_offset < self.fetch_offset:
                is_filler = (yield from self._last_record_offset(batch, header)) < self.fetch_offset
            if is_filler:
                self._last_filler = header
            elif len(batch) > bytes_max:
                return
            else:
                self._shown.append((batch, header))
                bytes_max -= len(batch)
            yield HEADER_NS

    def _read_ahead(self, generation: int, bytes_max: int) -> Script[bool]:
        """Sift the local batches after the last filler. Return whether the run of fillers may go on after them."""
        log, last_filler = self.log, self._last_filler
        if last_filler is None or not log.log_start_offset <= last_filler.last_offset + 1 < self.end_offset:
            return False
        has_erased_records = offsets.has_erased_records(log)
        following = yield from batches.read_batches(log, last_filler.last_offset + 1, batches.ON_LOOP_BYTES)
        if isinstance(following, ErrorCode) or log.generation != generation:
            return False  # the consumer's next fetch meets the error
        plain = bytearray()
        for batch, header in following:
            # The response's list of aborted transactions does not cover these batches.
            needs_abort_list = header.is_transactional and not header.is_filler
            if needs_abort_list or header.last_offset >= self.end_offset:
                break
            plain += batch
        if has_erased_records:
            plain = yield from self._budget.run(visible(log, plain), partial(batches.pause, log))
        yield from self._run(self._sift(plain, bytes_max))
        return self._last_filler is not last_filler

    def _last_record_offset(self, batch: memoryview, header: Header) -> CpuSteps[int]:
        """Return the offset of a batch's last record. Only a batch that has lost records needs to be read."""
        codecs = self.log.erasure.codecs
        if header.count > header.last_offset_delta or codecs is None:
            return header.last_offset
        with suppress(CorruptRecord):
            offset_delta = 0
            for _, records, cost in RecordStream(batch, header, codecs):
                if records:
                    _, _, _, _, offset_delta, _, _ = records[-1]
                yield cost
            return header.base_offset + offset_delta
        return header.last_offset

    def _trim_last_batch(self) -> CpuSteps[None]:
        """End the last batch at its last record, so that the consumer fetches the erased offsets after that record.

        librdkafka would pass those offsets without committing them, and keep a lag if the log ends there.
        """
        batch, header = self._shown[-1]
        last_offset = yield from self._last_record_offset(batch, header)
        if last_offset < header.last_offset:
            trimmed = bytearray(batch)
            set_last_offset_delta(trimmed, last_offset - header.base_offset)
            self._shown[-1] = memoryview(trimmed), Header(trimmed)

    def _gap_marker(self, last_filler: Header) -> bytearray:
        """Build a commit marker of no producer, after which the consumer's position is the end of `last_filler`.

        For a client that may return markers to the application, the marker's record lies just before the fetch
        offset. Every client skips such records, because a response may always begin inside a batch.
        """
        marker = build_marker(PRODUCER_RESET, max(last_filler.max_timestamp, 0))
        if self.fetch_version >= SKIPS_MARKERS_FROM:
            patch(marker, last_filler.last_offset, last_filler.leader_epoch)
        else:
            base_offset = self.fetch_offset - 1
            patch(marker, base_offset, last_filler.leader_epoch)
            set_last_offset_delta(marker, min(last_filler.last_offset - base_offset, INT32_MAX))
        return marker


def without_empty_batches(loaded: Buffer) -> CpuSteps[bytearray]:
    """Return the batches of a ShareFetch response that have records, or else its first batch.

    A member of a share group acknowledges the offsets that it has acquired and not received as gaps.
    """
    shown = bytearray()
    for batch, header in _batches_in(loaded):
        if header.count:
            shown += batch
        yield HEADER_NS
    return shown or bytearray(loaded[:HEADER_BYTES])


def _batches_in(loaded: Buffer) -> Iterator[Batch]:
    """Yield whole batches that have been checked before."""
    view, position = memoryview(loaded), 0
    while position < len(view):
        header = Header(view, position)
        yield view[position : position + header.size_bytes], header
        position += header.size_bytes
