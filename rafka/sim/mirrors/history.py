"""What one cluster has committed in one partition, as the oracle of mirrors keeps it.

A batch is one object for all clusters that have it, and points to the batch that it followed where it was first
committed. So the histories of a partition form a tree, and two agree if one's newest batch descends from the other's.
"""

from collections.abc import Iterator
from typing import NamedTuple

import attrs

from rafka.core.log.log import Log
from rafka.core.record.batch import HEADER_BYTES, Header
from rafka.core.record.builder import records_of
from rafka.core.types import File
from rafka.sim.world.disk import SimDisk

_ABORT = bytes(4)


class StoredRecord(NamedTuple):
    """The values of a run are unique."""

    offset: int
    key: bytes | None
    value: bytes | None


@attrs.define(eq=False)
class StoredBatch:
    """is_gap: a mirror's marker in the place of records that it could not copy."""

    data: bytes
    header: Header
    records: list[StoredRecord]
    before: "StoredBatch | None" = None
    is_gap: bool = False

    @property
    def end(self) -> int:
        """The offset after the batch."""
        return self.header.last_offset + 1

    def is_copy_of(self, original: "StoredBatch", *, is_compacted: bool) -> bool:
        """Return whether it has the bytes of another batch, or is what compaction may leave of them."""
        if self.data == original.data or not is_compacted:
            return self.data == original.data
        own, theirs = self.header, original.header
        is_same = (own.leader_epoch, own.producer_id) == (theirs.leader_epoch, theirs.producer_id)
        return is_same and set(self.records) <= set(original.records)

    def ancestry(self) -> Iterator["StoredBatch"]:
        """Yield this batch and those before it, the newest first."""
        batch: StoredBatch | None = self
        while batch is not None:
            yield batch
            batch = batch.before


def stored_batches(log: Log, disk: SimDisk, start: int, end: int) -> Iterator[StoredBatch]:
    """Read the batches of a replica that end after `start`, and not after `end`."""
    skipped = sum(one.base_offset <= start for one in log.segments[1:])
    for segment in log.segments[skipped:]:
        # The disk has renamed a compacted segment before the log hears of it.
        inode, at = (
            disk.files.get(segment.file) or disk.files.get(File(segment.file.removesuffix(".swap"))),
            0,
        )
        data = b"" if inode is None else bytes(inode.data)
        while at + HEADER_BYTES <= len(data) and start < end:
            header = Header(data, at)
            if header.last_offset >= end:
                return
            if header.last_offset >= start:
                own, start = data[at : at + header.size_bytes], header.last_offset + 1
                records = [StoredRecord(one.offset, one.key, one.value) for one in records_of(own)]
                yield StoredBatch(own, Header(own, 0), records)
            at += header.size_bytes


@attrs.define(eq=False)
class PartitionHistory:
    """newest: the last committed batch. start: the highest log start offset that a replica has had."""

    cluster: str
    key: str
    is_compacted: bool
    newest: StoredBatch | None = None
    start: int = 0
    ever: dict[int, list[StoredBatch]] = attrs.field(factory=dict)
    """All batches that it has committed, also those that were cut off, by their ends."""
    offsets: set[int] = attrs.field(factory=set)
    """The offsets of the records that it has stored. The source's compaction may have kept others from it."""
    leader_epoch: int = -1
    cut_epoch: int = -1
    """The leader epoch of the last rewind. Earlier leaders have a log that no longer counts."""
    has_lost: bool = False
    """Whether committed batches were ever cut off."""
    lost: set[StoredRecord] = attrs.field(factory=set)
    """The visible records that were ever cut off, or whose commit marker was."""
    skipped: set[tuple[int, ...]] = attrs.field(factory=set)
    """The ranges of offsets that the metadata has reported as missed."""
    revived: set[int] = attrs.field(factory=set)
    """The offsets before which, as the metadata has reported, the source has records that are not here."""
    unproven: set[int] = attrs.field(factory=set)
    """The offsets before which, as the metadata has reported, the source could not confirm the records."""
    unconfirmed: list[StoredBatch] = attrs.field(factory=list)
    """The batches of a lost history that it has kept after such a report."""
    diverged: set[int] = attrs.field(factory=set)
    """The offsets from which, as the metadata has reported, the source had another history."""
    deleted: set[StoredBatch] = attrs.field(factory=set)
    """The batches that a leader's log start offset has passed, since the last restore."""
    parted_unseen: set[StoredBatch] = attrs.field(factory=set)
    """The batches that it has appended to another history, where the source had deleted all before them."""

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
        """Commit a batch, of which the log has `stored`."""
        self.newest = batch
        self.ever.setdefault(batch.end, []).append(batch)
        self.offsets.update(one.offset for one in stored.records)

    def cut(self, offset: int) -> None:
        """Drop the batches from an offset on."""
        before = set(self.visible())
        self.has_lost |= self.end > offset
        self.newest = next((one for one in self.batches()[::-1] if one.end <= offset), None)
        self.offsets = {one for one in self.offsets if one < offset}
        self.lost |= before.difference(self.visible())

    def visible(self) -> list[StoredRecord]:
        """Return the records that are in no open or aborted transaction, in the order of their offsets."""
        found: list[StoredRecord] = []
        pending: dict[int, list[StoredRecord]] = {}
        for batch in self.batches():
            header = batch.header
            if header.resets_producers:
                pending.clear()
            elif header.is_control:
                ended = pending.pop(header.producer_id, [])
                found += [] if batch.records[0].key == _ABORT else ended
            elif header.is_transactional:
                pending.setdefault(header.producer_id, []).extend(batch.records)
            else:
                found += batch.records
        return sorted(found)

    def needed(self) -> list[StoredRecord]:
        """Return the visible records that neither retention nor compaction may have removed."""
        records = self.visible()
        kept = {one.key: one for one in records}.values() if self.is_compacted else records
        return [one for one in kept if one.offset >= self.start]
