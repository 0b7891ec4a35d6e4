"""Raises the leader epochs when a single-node broker starts with logs that may have lost their last records.

A log that has become shorter gives the same offsets to other records. Consumers notice that only by the leader
epoch (KIP-320). In a cluster the controller raises the epoch when it fences and unfences a broker. A single node
does so itself at its start:

    the logs end where a clean shutdown left them     the epochs stay
    a crash, a repair, a replaced partition           every epoch grows by one
    the whole directory is a restored copy            epochs and producer ids skip the original's (`restored_copy.py`)

The partitions refuse appends until the new epochs are committed. A full disk may delay that: the broker then serves
reads and deletions, and tries again.
"""

from collections.abc import Sequence
from struct import pack
from typing import Final

from rafka.core.events import Entry
from rafka.core.machine import Outbox
from rafka.core.message import Message
from rafka.core.metadata.image import Image
from rafka.core.node.partitions import Partitions
from rafka.core.node.quorum.restored_copy import RESTORED
from rafka.core.node.requests.controller import ControllerRuntime
from rafka.core.record.crc64 import summed
from rafka.core.replication.partition import Partition
from rafka.core.shape import field, mutable
from rafka.core.stored.partition_change_record import PartitionChangeRecord
from rafka.core.types import Now

RETRY_NS: Final = 3_000_000_000
"""A failed attempt blocks the metadata log for a second; deletions need the time in between."""
CHANGED: Final = "a log does not end where the last shutdown left it: its files were removed, replaced or cut"


@mutable(repr=False)
class LeaderEpochs:
    """Raises the leader epochs for one start of a single node.

    Call `read`, then `begin` once the logs are open, and then `tick` in each turn of the event loop.
    """

    out: Outbox
    control: ControllerRuntime
    partitions: Partitions
    is_pending: bool = False
    """Whether the metadata log still lacks records of this start."""
    is_writing: bool = False
    """Whether the records have been given to the metadata log, and the result is still awaited."""
    is_done: bool = False
    """Whether every log is safe to append to in its present epoch."""
    _held: list[Partition] = field(factory=list)
    """The partitions that refuse appends until the new epochs are committed."""
    _retry_at: int = 0
    _has_ended: bool = False

    def read(self, entries: Sequence[Entry]) -> None:
        """Look for the marker of a restored copy in a listing of the data directory."""
        self.control.restored.is_pending = any(entry.name == RESTORED for entry in entries)

    def measure_age(self, now: Now) -> None:
        """Take the age of a restored copy, before this start appends any metadata."""
        self.control.restored.measure_age(now)

    def begin(self, now: Now) -> None:
        """Compare the opened logs with the digest of the last clean shutdown, if there was one."""
        if self._has_ended:
            return
        is_restored = self.control.restored.is_pending
        recorded, digest = self.partitions.durable_ends.digest, _digest_of(self.partitions)
        if is_restored or recorded != digest:
            self._held = list(self.partitions)
        # A digest of full length shows that the last shutdown was clean, so no crash explains the difference.
        if self._held and not is_restored and len(recorded) == len(digest):
            self.out.note("warning", "log ends changed", reason=CHANGED)
        for partition in self._held:
            partition.log.hold_appends(is_held=True)
        self.is_pending = is_restored or bool(self._held) or self.control.boot_error is not None
        if self.is_pending:
            self.tick(now)
        else:
            self._finish()

    def tick(self, now: Now) -> None:
        """Append the records, or take the result. It needs no alarm: every refused request causes a turn."""
        control = self.control
        # `boot` appends the records of a start. Once the controller `is_settled` again, `boot_error` has the
        # result.
        if self.is_pending and not self.is_writing and control.is_settled and now.mono >= self._retry_at:
            self.is_writing = True
            copy = control.restored
            control.boot(now, copy.records(now) if copy.is_pending else _records(control.image, self._held))
        if not (self.is_writing and control.is_settled):
            return
        self.is_writing = False
        if control.boot_error is None:
            self._finish()
            return
        if self._held and not self._retry_at:
            reason = "the metadata log cannot be written: free some space, or delete topics or records"
            self.out.note("warning", "partitions are read-only", reason=reason)
        self._retry_at = now.mono + RETRY_NS

    def end(self) -> None:
        """Stop trying: the node shuts down, and the next start begins again."""
        self.is_pending = self.is_writing = False
        self._has_ended = True

    def note_clean_shutdown(self) -> None:
        """Put the digest of the closed and synced logs into the record, so that the next start keeps the epochs."""
        if self.is_done and len(self.partitions):
            self.partitions.durable_ends.put_digest(_digest_of(self.partitions))

    def _finish(self) -> None:
        self.is_pending = False
        self.is_done = True
        held, self._held = self._held, []
        for partition in held:
            partition.log.hold_appends(is_held=False)
        copy = self.control.restored
        if held:
            reason = "the data directory is a copy" if copy.is_pending else "logs may have lost their ends"
            self.out.note("info", "leader epochs raised", partitions=len(held), reason=reason)
        copy.finish()


def _digest_of(partitions: Partitions) -> bytes:
    """Return a line of text that identifies the end offsets of all logs."""
    ends = sorted(
        partition.topic_id + pack(">iq", partition.index, partition.log.log_end_offset)
        for partition in partitions
    )
    return b"%016x\n" % summed(b"".join(ends), 0)


def _records(image: Image, partitions: Sequence[Partition]) -> list[Message]:
    """Return records that raise the leader epoch by one for those of the partitions that this node leads."""
    return [
        PartitionChangeRecord(topic_id=partition.topic_id, partition_id=partition.index, leader=image.node_id)
        for partition in partitions
        if (topic := image.topic_by_id(partition.topic_id))
        and topic.partitions[partition.index].leader == image.node_id
    ]
