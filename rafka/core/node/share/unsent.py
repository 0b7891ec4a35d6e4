"""Verifies the records of a share fetch whose response could not be sent from the log's files.

An unreadable sector ends the connection, which releases the member's records. Each redelivery would fail in the same
way and count as an attempt, so the records would soon be archived although another replica has them. The partition
therefore delivers nothing until the records have been read. Repeated failures of that read mark the log as damaged,
and another replica takes over.
"""

from collections.abc import Callable
from typing import Final

from rafka.core.errors import ErrorCode
from rafka.core.log.log import ON_LOOP_BYTES, Log
from rafka.core.machine import Outbox, bind
from rafka.core.replication.partition import Partition
from rafka.core.script import Script, run
from rafka.core.shape import field, mutable
from rafka.core.time_units import SECOND
from rafka.core.types import Now

RETRY_NS: Final = SECOND
"""The pause after a failed read, so that a brief error of the disk does not count as damage."""


@mutable(repr=False)
class _SuspectRange:
    """The offsets of one partition that may be unreadable."""

    start_offset: int
    end_offset: int
    is_reading: bool = False
    retry_at: int = 0


@mutable(repr=False)
class UnsentRecords:
    """The suspect records of all partitions that this broker leads."""

    out: Outbox
    on_verified: Callable[[Partition], None]
    _suspects: dict[Partition, _SuspectRange] = field(factory=dict)

    def add(self, partition: Partition, start_offset: int, end_offset: int) -> None:
        """Suspect a range of offsets, together with any that are suspect already."""
        earlier = self._suspects.get(partition)
        if earlier is not None:
            start_offset = min(start_offset, earlier.start_offset)
            end_offset = max(end_offset, earlier.end_offset)
        self._suspects[partition] = _SuspectRange(start_offset, end_offset)

    def forget(self, partition: Partition) -> None:
        """Forget a partition whose leader has changed."""
        self._suspects.pop(partition, None)

    def holds_back(self, partition: Partition, now: Now) -> bool:
        """Return whether a partition must deliver nothing yet, and read its suspect records if that is due."""
        suspect = self._suspects.get(partition)
        if suspect is None:
            return False
        if partition.log.is_damaged and partition.replicas == 1:
            # No other replica can help, and the delivery limit lets the group get past the damage.
            self.forget(partition)
            return False
        if not suspect.is_reading and now.mono >= suspect.retry_at:
            suspect.is_reading = True
            run(_is_readable(partition.log, suspect), self.out, bind(self._was_read, (partition, suspect)))
        return True

    def _was_read(self, read: tuple[Partition, _SuspectRange], is_readable: bool, now: Now) -> None:
        partition, suspect = read
        suspect.is_reading = False
        suspect.retry_at = now.mono + RETRY_NS
        if is_readable and self._suspects.get(partition) is suspect:
            self.forget(partition)
            self.on_verified(partition)


def _is_readable(log: Log, suspect: _SuspectRange) -> Script[bool]:
    """Read the suspect records that the local files still have."""
    offset = suspect.start_offset
    while (offset := max(offset, log.log_start_offset)) < min(suspect.end_offset, log.written_offset):
        batches = yield from log.read_stored(offset, ON_LOOP_BYTES)
        if isinstance(batches, ErrorCode) or not batches:
            return batches not in (ErrorCode.KAFKA_STORAGE_ERROR, ErrorCode.CORRUPT_MESSAGE)
        offset = batches[-1][1].last_offset + 1
    return True
