"""The records of one partition in a fetch response, for a caller that keeps no reader."""

from rafka.client.batches.fetch import batches_in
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
    records: list[Record] = []
    asked = offset
    for batch in batches_in(data, offset, aborted, high_watermark):
        try:
            found = [] if batch.is_hidden else records_of(batch.data, codecs)
        except CorruptRecord:
            if offset == asked:
                raise
            break
        records += (record for record in found if record.offset >= offset)
        offset = max(offset, batch.header.last_offset + 1)
    return records, offset
