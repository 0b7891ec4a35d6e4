"""The form in which a partition keeps its idempotent producers in memory: one string of bytes for each.

As tuples, a producer's state would be about twenty objects, which take much more memory, and most of which
are in no processor cache when the producer's next batch arrives.

    entry   the epoch, the time of the last append, and up to BATCHES_KEPT batches, newest first
    batch   the first sequence, the last sequence and the base offset
"""

from collections.abc import Iterator, Mapping
from struct import Struct
from typing import Final

BATCHES_KEPT: Final = 5
HEAD: Final = Struct("<iq")
BATCH: Final = Struct("<iiq")
HEAD_AND_BATCH: Final = Struct("<iqiiq")

BatchMetadata = tuple[int, int, int]
"""The first sequence, last sequence and base offset of a batch."""
ProducerStateEntry = tuple[int, tuple[BatchMetadata, ...], int]
"""Producer epoch, the last batches (oldest first), wall-clock ms of the last append."""


def packed(entry: ProducerStateEntry) -> bytes:
    """Return the bytes of an entry."""
    epoch, batches, wall_ms = entry
    return HEAD.pack(epoch, wall_ms) + b"".join([BATCH.pack(*batch) for batch in reversed(batches)])


def unpacked(data: bytes) -> ProducerStateEntry:
    """Return the entry that `packed` has made these bytes of."""
    epoch, wall_ms = HEAD.unpack_from(data)
    return epoch, tuple(BATCH.iter_unpack(data[HEAD.size :]))[::-1], wall_ms


class ProducerTable(Mapping[int, ProducerStateEntry]):
    """A view of packed entries by producer id, which unpacks an entry only when it is read."""

    __slots__ = ("_entries",)

    def __init__(self, entries: dict[int, bytes]) -> None:
        self._entries = entries

    def __getitem__(self, producer_id: int) -> ProducerStateEntry:
        return unpacked(self._entries[producer_id])

    def __iter__(self) -> Iterator[int]:
        return iter(self._entries)

    def __len__(self) -> int:
        return len(self._entries)
