"""Reads ranges of offsets in either direction, and merges partitions into a page by time.

Memory holds one fetch and two pages of previews, however many partitions there are. A page takes a prefix of each
partition's range and returns the rest, so paging shows each record once, whatever the timestamps are. If the time
for a partition runs out, the page ends at the time that this partition has reached, since its next records come first.

A `RecordRow` is a tuple of key, value, headers, timestamp and offset.
"""

import heapq
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Mapping
from itertools import chain, islice, takewhile
from math import inf
from typing import NamedTuple

import attrs

from rafka.client.errors import ClientError
from rafka.client.reports.records import FetchedBatch
from rafka.core.errors import CorruptRecord
from rafka.core.record.batch import Header
from rafka.core.record.reader import RecordRow
from rafka.net.compression import Compression
from rafka.web.console.records.content import RecordContent, ShownRecord
from rafka.web.console.records.filters import field_paths

FETCH_BYTES = 256 << 10
FIRST_WINDOW = 64
"""The number of offsets that the first fetch of a backward scan tries to cover."""
RUN_RECORDS = 100
"""The number of records that are handled together, where that costs a round trip."""
PREVIEW_CHARS = 240
FIELDS_MAX, PATH_CHARS_MAX = 40, 80
CODECS = Compression()

BatchSource = Callable[[int, int], Awaitable[list[FetchedBatch]]]
"""Fetches up to FETCH_BYTES by partition and offset."""
RecordSelector = Callable[[int, RecordRow], Awaitable[ShownRecord | None]]


class RecordPreview(NamedTuple):
    """A record as a row of the browser's table, with its texts cut to PREVIEW_CHARS."""

    partition: int
    offset: int
    timestamp: int
    key: RecordContent
    value: RecordContent
    size: int
    cells: list[RecordContent]
    fields: list[str]
    """The paths that could be columns."""
    transaction: str = ""


@attrs.define
class RecordPage:
    """One page of records, and where the next page continues."""

    rest: dict[int, range]
    """The offsets that later pages cover, by partition."""
    records: list[RecordPreview] = attrs.Factory(list)
    scanned: int = 0
    """The number of records that were examined, whether or not they matched."""
    errors: dict[int, Exception] = attrs.Factory(dict)
    """The errors of the partitions that could not be read."""


def record_runs(
    batches: Iterable[FetchedBatch], offsets: range, step: int
) -> Iterator[tuple[list[RecordRow], Header]]:
    """Yield runs of the batches' records within `offsets`, each with the header of its last batch.

    Small batches are joined into one run. The records before a corrupt batch are yielded before the error is
    raised. `step` is 1 for oldest first, and -1 for newest first.
    """
    rows: list[RecordRow] = []
    last, size_bytes = None, 0
    for batch in batches:
        try:
            more = batch.rows(CODECS, offsets.start, offsets.stop)[::step]
        except CorruptRecord:
            if last is not None:
                yield rows, last
            raise
        rows, last = rows + more, batch.header
        if len(rows) < RUN_RECORDS:
            size_bytes += sum(map(_size, more))
        if len(rows) >= RUN_RECORDS or size_bytes >= FETCH_BYTES:
            yield rows, last
            rows, last, size_bytes = [], None, 0
    if last is not None:
        yield rows, last


def _size(row: RecordRow) -> int:
    key, value, headers, _, _ = row
    header_bytes = sum(64 + len(name) + len(data or "") for name, data in headers)
    return len(key or "") + len(value or "") + header_bytes


async def forward(
    fetch: BatchSource, partition: int, rest: range
) -> AsyncIterator[tuple[list[RecordRow], range]]:
    """Yield runs of records, oldest first, with the offsets that remain."""
    while rest:
        batches = await fetch(partition, rest.start)
        if not batches:
            raise ClientError(f"offset {rest.start} has just been deleted: load the page again")
        batches = [batch for batch in batches if batch.header.base_offset < rest.stop]
        for rows, last in record_runs(batches, rest, 1):
            rest = range(max(rest.start, last.last_offset) + 1, rest.stop)
            yield rows, rest
        if not batches:  # compaction has removed the rest
            rest = range(rest.stop, rest.stop)
            yield [], rest


async def backward(
    fetch: BatchSource, partition: int, rest: range
) -> AsyncIterator[tuple[list[RecordRow], range]]:
    """Yield runs of records, newest first, with the offsets that remain.

    A log is only read forwards. The window before the end is adapted until one fetch covers it.
    """
    window = FIRST_WINDOW
    while rest:
        start = max(rest.start, rest.stop - window)
        batches = await fetch(partition, start)
        reached = batches[-1].header.last_offset + 1 if batches else rest.stop
        if reached < rest.stop:
            # The fetch has ended before the end of the window, so try a smaller window.
            window = max(1, min(reached - start, rest.stop - reached))
            continue
        batches = [batch for batch in batches if batch.header.base_offset < rest.stop]
        for rows, last in record_runs(reversed(batches), rest, -1):
            rest = range(rest.start, last.base_offset)
            yield rows, rest
        rest = range(rest.start, min(start, rest.stop))
        yield [], rest
        if 2 * sum(len(batch.data) for batch in batches) < FETCH_BYTES:
            window *= 2


@attrs.frozen
class RecordScan:
    """A search for a page of up to `limit` records."""

    fetch: BatchSource
    select: RecordSelector
    """Decodes a record, or returns None if it does not match."""
    is_backward: bool
    limit: int
    budget_s: float | None
    """After this time the page is returned even if it is not full. None means no limit."""
    prepare: Callable[[list[RecordRow]], Awaitable[None]] | None = None
    """Gets each run of records before `select` does, so that they can be decoded together."""

    async def page(self, ranges: Mapping[int, range]) -> RecordPage:
        page = RecordPage({partition: rest for partition, rest in ranges.items() if rest})
        horizon = inf
        for partition in page.rest:
            previews: list[RecordPreview] = []
            try:
                horizon = min(horizon, await self._read(page, partition, previews))
            except (ClientError, CorruptRecord) as error:
                page.errors[partition] = error
            self._merge(page, previews, horizon)
        page.rest = {partition: rest for partition, rest in page.rest.items() if rest}
        return page

    def _merge(self, page: RecordPage, previews: list[RecordPreview], horizon: float) -> None:
        """Add a partition's previews to the page. Those beyond its size or the rank `horizon` are left to the next."""
        merged = list(heapq.merge(page.records, previews, key=lambda preview: self._rank(preview.timestamp)))
        in_order = takewhile(lambda preview: self._rank(preview.timestamp) <= horizon, merged)
        page.records = list(islice(in_order, self.limit))
        for preview in reversed(merged[len(page.records) :]):
            self._resume_at(page, preview.partition, preview.offset)

    async def _read(self, page: RecordPage, partition: int, previews: list[RecordPreview]) -> float:
        """Add the partition's records that may belong on the page.

        Return the rank that it has reached if its time has run out, and otherwise infinity.
        """
        began, reached = time.monotonic(), -inf
        is_full = len(page.records) == self.limit
        last_rank = max((self._rank(preview.timestamp) for preview in page.records), default=0)
        read = backward if self.is_backward else forward
        async for rows, rest in read(self.fetch, partition, page.rest[partition]):
            for index, row in enumerate(rows):
                is_late = index > 0 and self._is_late(page, began)
                _, _, _, timestamp, offset = row
                is_beyond_page = is_full and self._rank(timestamp) >= last_rank
                if is_late or len(previews) == self.limit or is_beyond_page:
                    self._resume_at(page, partition, offset)
                    return reached if is_late else inf
                reached = max(reached, self._rank(timestamp))
                if self.prepare is not None and index % RUN_RECORDS == 0:
                    await self.prepare(rows[index : index + RUN_RECORDS])
                page.scanned += 1
                if record := await self.select(partition, row):
                    previews.append(_preview(record))
            page.rest[partition] = rest
            if len(previews) == self.limit:
                break
            if rest and self._is_late(page, began):
                return reached
        return inf

    def _is_late(self, page: RecordPage, began: float) -> bool:
        """Return whether a partition has used up its equal share of the time budget."""
        return self.budget_s is not None and time.monotonic() - began >= self.budget_s / len(page.rest)

    def _rank(self, timestamp: int) -> int:
        return -timestamp if self.is_backward else timestamp

    def _resume_at(self, page: RecordPage, partition: int, offset: int) -> None:
        """Make the next page continue at this offset of the partition."""
        rest = page.rest[partition]
        page.rest[partition] = range(rest.start, offset + 1) if self.is_backward else range(offset, rest.stop)


def _preview(record: ShownRecord) -> RecordPreview:
    key, value, *cells = (
        content._replace(text=content.text[:PREVIEW_CHARS], data=None)
        for content in (record.key, record.value, *record.cells)
    )
    paths = chain(field_paths(record.key.data, "key"), field_paths(record.value.data))
    fields = [path for path in islice(paths, FIELDS_MAX) if len(path) <= PATH_CHARS_MAX]
    return RecordPreview(*record[:3], key, value, record.size, cells, fields, record.transaction)
