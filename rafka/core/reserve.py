"""The disk reserve: space that is set aside for the writes that must succeed before a full disk can be freed.

    purpose        writes                                                           share of the reserve
    checkpoints    the log start offset, producer snapshots, elections              all
    metadata       the metadata log: a start, a changed setting, a deleted topic    1/2
    cleaning       a compacted copy; a hash tree, which retention may not pass      1/4
    transactions   markers and the coordinator's outcomes, which compaction awaits  1/8

Each purpose has its own share, so none can starve another. Clients' records have none. This module only keeps the
account. The I/O drivers of the broker and of the simulator consult it when a write finds the disk full, and return
freed space to the reserve before anybody else gets it.
"""

from collections.abc import Iterable
from enum import Enum
from typing import Final

from rafka.core.coordinator.shard import ShardRecord
from rafka.core.effects import Write
from rafka.core.log.compaction.swap import CLEANED
from rafka.core.log.directory import RECEIPTS_PREFIX
from rafka.core.log.formats.checkpoint import TEMPORARY
from rafka.core.log.segment import SUFFIX
from rafka.core.metadata.topics.names import CLUSTER_METADATA, TRANSACTION_STATE
from rafka.core.record.batch import CODEC_MASK, HEADER_BYTES, Header
from rafka.core.record.builder import records_of
from rafka.core.types import Buffer

BLOCK_BYTES: Final = 4 << 10
BYTES_MIN: Final = 128 << 10
BYTES_MAX: Final = 2 << 20


class Purpose(Enum):
    """What a write is for. The value is its share, in eighths."""

    CHECKPOINTS = 8
    METADATA = 4
    CLEANING = 2
    TRANSACTIONS = 1


class Reserve:
    """Tracks how much of one disk's reserve is left, and which purposes have used the rest."""

    def __init__(self, size_bytes: int) -> None:
        self.size_bytes = size_bytes
        """The bytes that are left."""
        self._largest_bytes = size_bytes
        self._taken: list[tuple[Purpose, int]] = []
        """The purpose and size of each withdrawal that has not been returned yet, oldest first."""

    def take(self, write: Write) -> bool:
        """Withdraw the blocks for a write if its purpose may have them. Return whether it may."""
        purpose = purpose_of(write)
        if purpose is None:
            return False
        wanted = (sum(map(len, write.buffers)) // BLOCK_BYTES + 1) * BLOCK_BYTES
        spent = sum(size_bytes for other, size_bytes in self._taken if other is purpose)
        if wanted > min(self.size_bytes, self._largest_bytes * purpose.value // 8 - spent):
            return False
        self.size_bytes -= wanted
        self._taken.append((purpose, wanted))
        return True

    def resize(self, size_bytes: int) -> None:
        """Set the present size.

        Growth repays the latest withdrawals first, such as that of a write that has failed again.
        """
        growth, self.size_bytes = size_bytes - self.size_bytes, size_bytes
        self._largest_bytes = max(self._largest_bytes, size_bytes)
        while growth > 0 and self._taken:
            purpose, taken = self._taken.pop()
            if taken > growth:
                self._taken.append((purpose, taken - growth))
            growth -= taken


def reserve_bytes(volume_bytes: int) -> int:
    """Return the size of the reserve on a volume: a 1024th, within bounds."""
    return max(BYTES_MIN, min(volume_bytes // 1024 // BLOCK_BYTES * BLOCK_BYTES, BYTES_MAX))


def is_metadata_segment(name: str) -> bool:
    """Whether a path below the data directory names a segment of the metadata log."""
    return name.startswith(f"{CLUSTER_METADATA}-0/") and name.endswith(SUFFIX)


def purpose_of(write: Write) -> Purpose | None:
    """Return why a write may use the reserve; None if it may not."""
    directory, _, name = write.file.rpartition("/")
    if name.endswith(TEMPORARY):
        return Purpose.CHECKPOINTS
    if is_metadata_segment(write.file):
        return Purpose.METADATA
    if name.endswith(CLEANED) or (directory and name.startswith(RECEIPTS_PREFIX)):
        return Purpose.CLEANING
    topic = directory.rpartition("-")[0]
    if name.endswith(SUFFIX) and all(_ends_transaction(topic, batch) for batch in write.buffers):
        return Purpose.TRANSACTIONS
    return None


def are_outcomes(topic: str, records: Iterable[ShardRecord]) -> bool:
    """Return whether a coordinator's records all decide or complete transactions."""
    if topic != TRANSACTION_STATE:
        return False
    from rafka.core.coordinator.transaction.metadata import is_outcome

    return all(map(is_outcome, records))


def _ends_transaction(topic: str, batch: Buffer) -> bool:
    """Whether a batch is a marker, or has a coordinator's outcomes. A log writes each batch as one buffer."""
    if len(batch) < HEADER_BYTES:
        return False
    header = Header(batch)
    if topic != TRANSACTION_STATE or header.attributes & CODEC_MASK:
        return header.is_control
    return are_outcomes(topic, ((record.key or b"", record.value) for record in records_of(batch)))
