"""Decodes one partition's records in a fetch response, for callers that do not buffer them in a `BatchReader`."""

from collections.abc import Iterable

from rafka.client.batches.fetch import FetchedBatch, batches_in
from rafka.client.offsets import Position
from rafka.core.api.fetch_response import AbortedTransaction
from rafka.core.errors import CorruptRecord
from rafka.core.record.builder import Record, records_of
from rafka.core.record.compression import Codecs


def records_from(
    data: memoryview,
    offset: int,
    codecs: Codecs,
    aborted: list[AbortedTransaction] | None = None,
    high_watermark: int = -1,
) -> tuple[list[Record], int]:
    """Return the records from `offset` on, and the next offset to fetch (`offset` itself if no batch is complete).

    Control batches and the records of the `aborted` transactions are hidden, that is, left out. A batch whose
    offset jumps past `high_watermark` counts as damaged; -1 disables that check.

    Raises CorruptRecord if the first batch is damaged. If a later batch is damaged, the records before it are
    returned, so the next fetch begins at the damage.
    """
    records, after = records_in(batches_in(data, offset, aborted, high_watermark), Position(offset), codecs)
    return records, after.offset


def records_in(
    batches: Iterable[FetchedBatch], at: Position, codecs: Codecs
) -> tuple[list[Record], Position]:
    """Like `records_from`, for a caller that also tracks the leader epoch."""
    records: list[Record] = []
    after = at
    for batch in batches:
        try:
            batch_records = [] if batch.is_hidden else records_of(batch.data, codecs)
        except CorruptRecord:
            if after is at:
                # No batch has advanced the position yet, so there is nothing to return before the damage.
                raise
            break
        records += (record for record in batch_records if record.offset >= after.offset)
        if batch.header.last_offset >= after.offset:
            after = Position(batch.header.last_offset + 1, batch.header.leader_epoch)
    return records, after
