"""The records of one partition in a fetch response, for a caller that keeps no reader."""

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
    """Return the records from `offset` on, and the next fetch offset, which is `offset` without a whole batch.

    Raises CorruptRecord if the first batch is damaged. At a later damaged batch the earlier records are returned, so
    the next fetch begins at the damage. aborted: the transactions to leave out. high_watermark: as in `batches_in`.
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
            found = [] if batch.is_hidden else records_of(batch.data, codecs)
        except CorruptRecord:
            if after is at:
                raise
            break
        records += (record for record in found if record.offset >= after.offset)
        if batch.header.last_offset >= after.offset:
            after = Position(batch.header.last_offset + 1, batch.header.leader_epoch)
    return records, after
