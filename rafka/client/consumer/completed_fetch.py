"""The records of a fetch response.

A broker sends the file's bytes unchanged. The first batch contains the fetch offset but may begin before it. The last
may be cut off at the byte limit. Control batches hold no records for the application.
Sources: KIP-98, KIP-74, Kafka's `CompletedFetch`.
"""

from collections.abc import Iterator

from rafka.core.api.fetch_response import AbortedTransaction
from rafka.core.errors import CorruptRecord
from rafka.core.record.batch import LENGTH_OVERHEAD, Header, check, size_at
from rafka.core.record.builder import Record, records_of
from rafka.core.record.compression import Codecs
from rafka.core.record.isolation import BatchFilter


def records_from(
    data: memoryview, offset: int, codecs: Codecs, aborted: list[AbortedTransaction] | None = None
) -> tuple[list[Record], int]:
    """Return the records from `offset` on, and the next fetch offset, which is `offset` without a whole batch.

    Raises CorruptRecord if the first batch is damaged. At a later damaged batch the earlier records are returned, so
    the next fetch begins at the damage. aborted: the transactions to leave out.
    """
    records: list[Record] = []
    position, asked = 0, offset
    batches = BatchFilter(aborted)
    while len(data) - position >= LENGTH_OVERHEAD:
        try:
            end = position + size_at(data, position)[1]
            if end > len(data):
                break
            header = check(data, position)
            found = [] if batches.skips(header) else records_of(data[position:end], codecs)
        except CorruptRecord:
            if offset == asked:
                raise
            break
        records += (record for record in found if record.offset >= offset)
        offset = max(offset, header.last_offset + 1)
        position = end
    return records, offset


def epochs_of(data: memoryview, offset: int, after: int) -> Iterator[tuple[int, int]]:
    """Yield base offset and leader epoch of the batches that `records_from` read from `offset` up to `after`."""
    position = 0
    while offset < after:
        header = Header(data, position)
        yield header.base_offset, header.leader_epoch
        offset = header.last_offset + 1
        position += header.size_bytes
