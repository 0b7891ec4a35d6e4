"""Frees disk space by deleting the local copies of records that the object store has, whatever the local retention.

The node's `FreeSpaceGuard` calls `make_room` after each measurement that leaves producers little room. Each call does
as much of the following as is needed, and the next call continues:

1. It deletes the files that only wait for file.delete.delay.ms.
2. It deletes uploaded segments, the oldest of all partitions first.
3. It has further segments uploaded without waiting, and closes the largest active ones for that.

Only a leader decides. Its followers delete what it has deleted.
"""

from collections.abc import Iterator, Mapping
from operator import attrgetter
from typing import Final, NamedTuple

from rafka.core.errors import ErrorCode
from rafka.core.log import file_deletion, roll
from rafka.core.log.log import Log
from rafka.core.log.tiered import policy
from rafka.core.machine import bind
from rafka.core.node.context import NodeContext
from rafka.core.node.script_pool import ScriptPool
from rafka.core.node.tiering.archiver import Archiver
from rafka.core.note_limit import LimitedNote
from rafka.core.replication.partition import Partition
from rafka.core.types import Now

LOGS_AT_ONCE: Final = 8
"""The number of logs whose segments are deleted at once; each costs two syncs."""
ROLLS_AT_ONCE: Final = 64
"""The most segments that one call closes; each costs several syncs."""
UPLOAD_SHARE: Final = 8
"""Active segments are closed once they hold the wanted room divided by this number, or half of the room that is left.

Otherwise a disk that other topics have filled would turn each append into an object.
"""


class _StoredSegment(NamedTuple):
    """A closed segment whose records are all in the store."""

    modified_ms: int
    end_offset: int
    size_bytes: int
    log: Log


class Eviction:
    """Makes room on the disk of one node."""

    def __init__(self, node: NodeContext, archivers: Mapping[Partition, Archiver]) -> None:
        self._node = node
        self._archivers = archivers
        self._pool = ScriptPool(node.out, LOGS_AT_ONCE)

    def make_room(self, room_bytes: int, wanted_bytes: int, now: Now) -> bool:
        """Begin to raise the room to `wanted_bytes`. Return whether space is about to be freed."""
        has_hurried = False
        for partition in self._node.partitions:
            if partition.log.config.tiering is not None:
                has_hurried |= file_deletion.hurry(partition.log)
                _close_if_partly_deleted(partition, now)
        if has_hurried or not self._pool.is_idle:
            return True
        # While a leader doubts that the store is the cluster's, the local records may be the only ones.
        archivers = [
            archiver
            for archiver in self._archivers.values()
            if archiver.is_current and archiver.partition.log.remote is not None
            if not archiver.partition.log.is_offline and not archiver.tools.store_check.refusal()
        ]
        lacking_bytes = wanted_bytes - room_bytes
        lacking_bytes -= self._delete_stored(archivers, lacking_bytes, now)
        least_bytes = min(wanted_bytes // UPLOAD_SHARE, room_bytes // 2)
        is_uploading = lacking_bytes > 0 and self._upload(archivers, lacking_bytes, least_bytes, now)
        return is_uploading or not self._pool.is_idle

    def _delete_stored(self, archivers: list[Archiver], lacking_bytes: int, now: Now) -> int:
        """Begin to delete the oldest uploaded segments until they make up for a lack, and return their size."""
        segments = [segment for archiver in archivers for segment in _stored_segments(archiver)]
        ends: dict[Log, int] = {}
        freed_bytes = 0
        for segment in sorted(segments, key=attrgetter("modified_ms")):
            if freed_bytes >= lacking_bytes:
                break
            ends[segment.log] = segment.end_offset
            freed_bytes += segment.size_bytes
        for log, end in ends.items():
            offsets = range(log.log_start_offset, end)
            self._pool.add(log.delete_before(end, now), bind(self._deleted, (log, offsets)))
        return freed_bytes

    def _deleted(self, deletion: tuple[Log, range], refusal: ErrorCode | None, now: Now) -> None:
        log, offsets = deletion
        if refusal is None:
            file_deletion.hurry(log)
            span = f"{offsets.start}-{offsets.stop - 1}"
            fields: dict[str, object] = {
                "log": log.directory,
                "offsets": span,
                "reason": "the disk is short of space",
            }
            self._node.out.note_limited(LimitedNote("records deleted locally", log.directory, fields), now)

    def _upload(self, archivers: list[Archiver], lacking_bytes: int, least_bytes: int, now: Now) -> bool:
        """Have the closed segments uploaded, and close more if they are too few. Return whether uploads are running.

        No segment is closed while the active ones hold less than `least_bytes` together.
        """
        archivers = [archiver for archiver in archivers if _may_upload(archiver) and not archiver.failures]
        logs = sorted((archiver.partition.log for archiver in archivers), key=policy.open_bytes, reverse=True)
        lacking_bytes -= sum(
            span.size_bytes
            for archiver in archivers
            for span in policy.closed_spans(archiver.partition.log)
            if span.end_offset > archiver.end_offset
        )
        if sum(map(policy.open_bytes, logs)) >= least_bytes:
            for log in logs[:ROLLS_AT_ONCE]:
                open_bytes = policy.open_bytes(log)
                if lacking_bytes > 0 and roll.roll_if_possible(log, now):
                    lacking_bytes -= open_bytes
        is_uploading = False
        for archiver in archivers:
            partition = archiver.partition
            # A segment can be uploaded once all its transactions are decided.
            ends = [span.end_offset for span in policy.closed_spans(partition.log)]
            end = max((end for end in ends if end <= partition.last_stable_offset), default=0)
            if end > archiver.end_offset:
                self._node.supervisor.call("tiering", partition, archiver.upload, end, now)
            is_uploading |= max(ends, default=0) > archiver.end_offset
        return is_uploading


def _may_upload(archiver: Archiver) -> bool:
    config = archiver.partition.log.config
    return config.is_diskless or (config.tiering is not None and config.tiering.copies)


def _stored_segments(archiver: Archiver) -> Iterator[_StoredSegment]:
    """Yield the segments that a leader can delete, in order. Their times never decrease."""
    partition, log = archiver.partition, archiver.partition.log
    # A damaged object is uploaded again from the local log.
    damaged_starts = (extent.start_offset for extent in archiver.damaged.listed(archiver.extents))
    limit = min(partition.high_watermark, log.removable_offset, *damaged_starts)
    modified_ms = -1
    for span in policy.closed_spans(log):
        if span.end_offset > limit:
            return
        modified_ms = max(modified_ms, span.modified_ms)
        if span.end_offset > log.log_start_offset:
            yield _StoredSegment(modified_ms, span.end_offset, span.size_bytes, log)


def _close_if_partly_deleted(partition: Partition, now: Now) -> None:
    """Close a follower's active segment if its leader has deleted a part of it, so that it can go with the next."""
    log = partition.log
    if (
        partition.following is not None
        and log.active is not None
        and log.active.base_offset < log.log_start_offset
    ):
        roll.roll_if_possible(log, now)
