"""What one cluster has committed in one partition, as the oracle of mirrors keeps it.

A mirror is a cluster's copy of topics from another cluster, its source. The oracle (`oracle.py`) is the simulator's
check that each copy agrees with its source. A "history" is the sequence of batches in a partition. Histories fork
when a failover or a restore from a backup lets two clusters write different batches at the same offsets.

A batch is one object for all clusters that have it, and points to the batch that it followed where it was first
committed. So the histories of a partition form a tree, and two agree if one's newest batch descends from the
other's.

A mirror cannot always copy or compare everything. It must then report the affected offsets in its cluster's
metadata, as a `MirrorFact`. `PartitionHistory` collects these reports, because the oracle accepts a difference
between a copy and its source if a report explains the difference.
"""

from collections.abc import Iterator
from typing import NamedTuple

import attrs

from rafka.core.log.log import Log
from rafka.core.record.batch import HEADER_BYTES, Header
from rafka.core.record.builder import records_of
from rafka.sim.oracles.journals import written_bytes
from rafka.sim.world.disk import SimDisk

_ABORT = bytes(4)
"""The key of an abort marker."""


class StoredRecord(NamedTuple):
    """A record in a log. Its value is unique in the run."""

    offset: int
    key: bytes | None
    value: bytes | None


@attrs.define(eq=False)
class StoredBatch:
    """A committed batch, shared by the histories of all clusters that have it."""

    data: bytes
    header: Header
    records: list[StoredRecord]
    before: "StoredBatch | None" = None
    """The batch that this one followed where it was first committed, or None."""
    is_gap: bool = False
    """Whether this is a marker that a mirror wrote in place of records that it could not copy."""

    @property
    def end(self) -> int:
        """The offset after the batch."""
        return self.header.last_offset + 1

    def is_copy_of(self, original: "StoredBatch", *, is_compacted: bool) -> bool:
        """Return whether it has the bytes of another batch, or is what compaction may leave of them."""
        if self.data == original.data or not is_compacted:
            return self.data == original.data
        header, original_header = self.header, original.header
        is_same = (header.leader_epoch, header.producer_id) == (
            original_header.leader_epoch,
            original_header.producer_id,
        )
        return is_same and set(self.records) <= set(original.records)

    def ancestry(self) -> Iterator["StoredBatch"]:
        """Yield this batch and those before it, the newest first."""
        batch: StoredBatch | None = self
        while batch is not None:
            yield batch
            batch = batch.before


def stored_batches(log: Log, disk: SimDisk, start: int, end: int) -> Iterator[StoredBatch]:
    """Read the batches of a replica that end after `start`, and not after `end`."""
    # Count the segments that lie wholly before `start`: those whose successor begins at or before it.
    earlier_segments = sum(segment.base_offset <= start for segment in log.segments[1:])
    for segment in log.segments[earlier_segments:]:
        # The disk has renamed a compacted segment before the log hears of it.
        file = segment.file if segment.file in disk.files else segment.file.removesuffix(".swap")
        data, position = bytes(written_bytes(disk, log, file)), 0
        while position + HEADER_BYTES <= len(data) and start < end:
            header = Header(data, position)
            if header.last_offset >= end:
                return
            if header.last_offset >= start:
                # Advancing `start` makes the loop skip any later batch that repeats these offsets.
                batch_bytes, start = data[position : position + header.size_bytes], header.last_offset + 1
                records = [
                    StoredRecord(record.offset, record.key, record.value)
                    for record in records_of(batch_bytes)
                ]
                yield StoredBatch(batch_bytes, Header(batch_bytes, 0), records)
            position += header.size_bytes


@attrs.define(eq=False)
class PartitionHistory:
    """The committed batches of one partition in one cluster, and what its mirror has reported about them."""

    cluster: str
    key: str
    """The name of the partition, for messages. It is not a record's key."""
    is_compacted: bool
    newest: StoredBatch | None = None
    """The last committed batch."""
    start: int = 0
    """The highest log start offset that a replica has had."""
    local_start: int = 0
    """The same for the local files, with which a tiered log forgets the leader epochs of their records."""
    rewind_offset: int | None = None
    """The offset of the rewind in progress."""
    ever: dict[int, list[StoredBatch]] = attrs.field(factory=dict)
    """All batches that were ever committed here, also those that were cut off, by their end offsets."""
    offsets: set[int] = attrs.field(factory=set)
    """The offsets of the records stored here. The source may have compacted others away before they were copied."""
    leader_epoch: int = -1
    cut_epoch: int = -1
    """The leader epoch of the last rewind (a mirror's truncation). Earlier leaders have a log that no longer
    counts.
    """
    has_lost: bool = False
    """Whether committed batches were ever cut off."""
    lost: set[StoredRecord] = attrs.field(factory=set)
    """The visible records that were ever cut off, or whose commit marker was."""
    dropped: set[StoredRecord] = attrs.field(factory=set)
    """The records that rewinds have cut off since the last failover."""
    skipped: set[tuple[int, ...]] = attrs.field(factory=set)
    """The ranges (start, end) that the source deleted before the mirror had copied them (`MirrorFact.SKIPPED`).

    The empty tuple stands for a check at which the metadata had no such report.
    """
    revived: set[int] = attrs.field(factory=set)
    """The end offsets of the ranges that the mirror has reported as `MirrorFact.REVIVED`.

    The mirror had followed its source in deleting all records up to such an offset. The source then had records
    there again, for example after a restore, but they lie before this log's start and cannot be copied.
    """
    unproven: set[int] = attrs.field(factory=set)
    """The end offsets of the ranges that the mirror has reported as `MirrorFact.UNPROVEN`.

    The mirror wanted to compare its last records with the source's, but the source had compacted or erased them. So
    the mirror went on copying without knowing whether the histories had forked.
    """
    unconfirmed: list[StoredBatch] = attrs.field(factory=list)
    """The batches that this compacted log has kept although the source's history no longer contains them.

    The oracle adds them when the histories had in fact forked before an offset in `unproven`.
    """
    diverged: set[int] = attrs.field(factory=set)
    """The offsets from which, as the mirror has reported, the source has other records (`MirrorFact.DIVERGED`)."""
    deleted: set[StoredBatch] = attrs.field(factory=set)
    """The batches that a leader's log start offset has passed. A restore of this cluster's disks empties the set."""
    parted_unseen: set[StoredBatch] = attrs.field(factory=set)
    """The batches that were copied across a fork which the mirror could not see.

    Suppose that this log ends with batch A. After a restore, the source writes B at the offsets of A, then writes
    C, and deletes B. Nothing is left to compare with A, so the mirror appends C after A. This set then has C.
    """

    def __str__(self) -> str:
        return f"{self.key} in the {self.cluster}"

    @property
    def end(self) -> int:
        """The high watermark."""
        return 0 if self.newest is None else self.newest.end

    def batches(self) -> list[StoredBatch]:
        """Return the batches, the oldest first."""
        return [] if self.newest is None else list(self.newest.ancestry())[::-1]

    def add(self, batch: StoredBatch, stored: StoredBatch) -> None:
        """Commit a batch. `stored` is what this log holds of it, which compaction may have made smaller."""
        self.newest = batch
        self.ever.setdefault(batch.end, []).append(batch)
        self.offsets.update(record.offset for record in stored.records)

    def cut(self, offset: int) -> None:
        """Drop the batches from an offset on."""
        visible_before = set(self.visible())
        self.has_lost |= self.end > offset
        self.newest = next((batch for batch in self.batches()[::-1] if batch.end <= offset), None)
        self.offsets = {stored_offset for stored_offset in self.offsets if stored_offset < offset}
        self.lost |= visible_before.difference(self.visible())

    def visible(self) -> list[StoredRecord]:
        """Return the records that are in no open or aborted transaction, in the order of their offsets."""
        records: list[StoredRecord] = []
        pending: dict[int, list[StoredRecord]] = {}
        for batch in self.batches():
            header = batch.header
            if header.resets_producers:
                # Rafka's own marker, which a failover writes: the log forgets all producers and open transactions.
                pending.clear()
            elif header.is_control:
                ended = pending.pop(header.producer_id, [])
                records += [] if batch.records[0].key == _ABORT else ended
            elif header.is_transactional:
                pending.setdefault(header.producer_id, []).extend(batch.records)
            else:
                records += batch.records
        return sorted(records)

    def needed(self) -> list[StoredRecord]:
        """Return the visible records that neither retention nor compaction may have removed."""
        records = self.visible()
        kept = {record.key: record for record in records}.values() if self.is_compacted else records
        return [record for record in kept if record.offset >= self.start]
