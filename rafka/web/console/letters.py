"""Reads the committed letters of a dead-letter queue, and restores the failed records that they stand for.

A `RecordRow` is a tuple of key, value, headers, timestamp and offset.
"""

from collections.abc import AsyncIterator
from contextlib import suppress

from rafka.client.errors import NotThere
from rafka.client.offsets import TopicPartition
from rafka.client.reports.dead_letters import SHARE_PREFIX, LetterContent, content_of, origin_of
from rafka.client.reports.records import fetch_batches
from rafka.core.record.builder import Record
from rafka.core.record.reader import RecordRow
from rafka.web.console.page import INT64_MAX, PageError, PageRequest
from rafka.web.console.records.scan import CODECS, FETCH_BYTES, record_runs
from rafka.web.console.records.transactions import READ_COMMITTED


async def committed_letters(
    page: PageRequest, partition: TopicPartition, offsets: range
) -> AsyncIterator[tuple[list[RecordRow], int]]:
    """Yield runs of letters, each with the offset after it, and stop at an open transaction.

    The letters of an aborted transaction are left out, because their program processes those records again.
    """
    position = offsets.start
    while position < offsets.stop:
        batches = await page.admin.perform(fetch_batches, partition, position, FETCH_BYTES, READ_COMMITTED)
        if not batches:
            return
        end = min(max(position, batches[-1].header.last_offset) + 1, offsets.stop)
        for rows, last_header in record_runs(batches, range(position, end), 1):
            yield rows, min(last_header.last_offset + 1, end)
        position = end


class FailedRecords:
    """Restores the records that letters stand for."""

    def __init__(self, page: PageRequest) -> None:
        self._page = page
        self._partitions: dict[str, int] = {}
        self._batch: dict[tuple[TopicPartition, int], RecordRow] = {}

    async def _original(self, partition: TopicPartition, offset: int) -> RecordRow | None:
        """Return a record. Its batch is kept, since the next letter is usually of the same one."""
        if (partition, offset) not in self._batch:
            batches = await self._page.admin.perform(fetch_batches, partition, offset, 1)
            self._batch = {
                (partition, row[4]): row for batch in batches for row in batch.rows(CODECS, 0, INT64_MAX)
            }
        return self._batch.get((partition, offset))

    async def of(self, letter: RecordRow) -> tuple[TopicPartition, Record]:
        """Return a letter's record and its partition. Raises PageError if either is lost."""
        key, value, headers, _, offset = letter
        if (origin := origin_of(headers)) is None:
            raise PageError(f"The letter at offset {offset} has no headers that name its origin.")
        partition = TopicPartition(origin.topic, origin.partition)
        if origin.topic not in self._partitions:
            self._partitions[origin.topic] = 0
            with suppress(NotThere):
                self._partitions[origin.topic] = len((await self._page.topic(origin.topic)).partitions)
        if origin.partition >= self._partitions[origin.topic]:
            raise PageError(f"The letter at offset {offset} came from {partition}, which no longer exists.")
        copy = Record(
            key, value, tuple(header for header in headers if not header[0].startswith(origin.prefix))
        )
        content = content_of(letter, origin)
        # A share group's copy lacks the record's headers.
        if content is LetterContent.COPY and origin.prefix != SHARE_PREFIX:
            return partition, copy
        original = await self._original(partition, origin.offset)
        if original is not None and _may_stand_for(letter, content, original):
            return partition, Record(*original[:3])
        if content is LetterContent.COPY:
            return partition, copy
        raise PageError(f"The letter at offset {offset} holds no copy of its record, which is deleted.")


def _may_stand_for(letter: RecordRow, content: LetterContent, original: RecordRow) -> bool:
    """Whether a letter fits the record at its origin. If the topic was created again, another record is there."""
    if content is LetterContent.COPY:
        return original[:2] == letter[:2]
    if content is LetterContent.TRUNCATED:
        return all(
            (whole or b"").startswith(part or b"")
            for whole, part in zip(original[:2], letter[:2], strict=True)
        )
    return True
