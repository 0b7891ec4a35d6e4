"""Frees disk space by deleting the local copies of records that the object store has, whatever the local retention.

The node's `FreeSpaceGuard` calls `make_room` after each measurement that leaves producers little room. Each call does
as much of the following as is needed, and the next call continues:

1. It deletes the files that only wait for file.delete.delay.ms.
2. It deletes uploaded segments, the oldest of all partitions first.
3. It has further segments uploaded without waiting, and closes the largest active ones for that.
4. It asks the leaders of the partitions that it follows to upload and delete the oldest segments.

A follower deletes only what its leader has deleted, so that no election loses the only copy of a record. The replica
with the smallest disk thus decides how much all replicas keep.
"""

from collections.abc import Iterable, Iterator, Mapping
from operator import attrgetter
from typing import Final, NamedTuple

from rafka.core.api.update_extents_request import UpdateExtentsRequest
from rafka.core.api.update_extents_response import UpdateExtentsResponse
from rafka.core.coordinator.extents.shard import ExtentOperation
from rafka.core.errors import ErrorCode
from rafka.core.events import Answered, PeerEvent
from rafka.core.log import file_deletion, roll
from rafka.core.log.log import Log
from rafka.core.log.tiered import policy
from rafka.core.machine import bind
from rafka.core.node.context import NodeContext
from rafka.core.node.request_group import RequestGroup
from rafka.core.node.script_pool import ScriptPool
from rafka.core.node.tiering.archiver import Archiver
from rafka.core.node.tiering.client import send_update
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
FOLLOWER_UPLOAD_SHARE: Final = 64
"""A follower waits at least for this share, since its appends go on when no room is left."""


class _Segment(NamedTuple):
    """A closed segment that could give way."""

    modified_ms: int
    end_offset: int
    size_bytes: int
    partition: Partition


class Eviction:
    """Makes room on the disk of one node."""

    def __init__(self, node: NodeContext, archivers: Mapping[Partition, Archiver]) -> None:
        self._node = node
        self._archivers = archivers
        self._pool = ScriptPool(node.out, LOGS_AT_ONCE)
        self._requests: RequestGroup[tuple[Partition, int]] = RequestGroup()
        """The requests to leaders that are in flight, each with the offset that it asks for."""
        self._refused: dict[Partition, int] = {}
        """The followed partitions whose leader could not delete all that it was asked to, with that offset."""

    def make_room(self, room_bytes: int, wanted_bytes: int, now: Now) -> bool:
        """Begin to raise the room to `wanted_bytes`. Return whether space is about to be freed."""
        has_hurried = False
        followed = []
        for partition in self._node.partitions:
            if partition.log.config.tiering is not None:
                has_hurried |= file_deletion.hurry(partition.log)
                if partition.following is not None:
                    _close_if_partly_deleted(partition.log, now)
                    followed.append(partition)
        if has_hurried or not self._pool.is_idle:
            return True
        archivers = list(filter(_may_delete, self._archivers.values()))
        stored = (
            segment
            for archiver in archivers
            for segment in _segments_below(archiver.partition, _deletable_offset(archiver))
        )
        ends, lacking_bytes = _oldest(stored, wanted_bytes - room_bytes)
        for partition, end in ends.items():
            self._delete_before(partition.log, end, "the disk is short of space", now)
        if lacking_bytes <= 0:
            return True
        least_bytes = min(wanted_bytes // UPLOAD_SHARE, room_bytes // 2)
        is_uploading = self._upload(archivers, lacking_bytes, least_bytes, now)
        least_bytes = max(least_bytes, wanted_bytes // FOLLOWER_UPLOAD_SHARE)
        awaits_leaders = self._ask_leaders(followed, lacking_bytes, least_bytes, now)
        return is_uploading or awaits_leaders or not self._pool.is_idle

    def give_way(self, archiver: Archiver, offset: int, now: Now) -> int:
        """Upload and delete the records below an offset, for a follower that is short of space.

        Only what is uploaded already is deleted, so the follower repeats its request. Returns the offset that the
        repeated requests can be expected to reach.
        """
        log = archiver.partition.log
        if not _may_delete(archiver):
            return log.log_start_offset
        end = min(offset, _deletable_offset(archiver))
        if end > log.log_start_offset:
            self._delete_before(log, end, "a follower's disk is short of space", now)
        if end < archiver.end_offset or not _may_upload(archiver):
            return end
        return archiver.upload(offset, now)

    # ---- as a leader ---------------------------------------------------------------------------------

    def _delete_before(self, log: Log, end: int, reason: str, now: Now) -> None:
        offsets = range(log.log_start_offset, end)
        self._pool.add(log.delete_before(end, now), bind(self._deleted, (log, offsets, reason)))

    def _deleted(self, deletion: tuple[Log, range, str], refusal: ErrorCode | None, now: Now) -> None:
        log, offsets, reason = deletion
        if refusal is None:
            file_deletion.hurry(log)
            span = f"{offsets.start}-{offsets.stop - 1}"
            fields: dict[str, object] = {"log": log.directory, "offsets": span, "reason": reason}
            self._node.out.note_limited(LimitedNote("records deleted locally", log.directory, fields), now)

    def _upload(self, archivers: list[Archiver], lacking_bytes: int, least_bytes: int, now: Now) -> bool:
        """Have the closed segments uploaded, and close more if they are too few. Return whether uploads are running."""
        archivers = list(filter(_may_upload, archivers))
        lacking_bytes -= sum(
            span.size_bytes
            for archiver in archivers
            for span in policy.closed_spans(archiver.partition.log)
            if span.end_offset > archiver.end_offset
        )
        _close_largest([archiver.partition.log for archiver in archivers], lacking_bytes, least_bytes, now)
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

    # ---- as a follower -------------------------------------------------------------------------------

    def _ask_leaders(self, followed: list[Partition], lacking_bytes: int, least_bytes: int, now: Now) -> bool:
        """Ask for the deletion of the oldest segments, and close more if they are too few.

        Returns whether a leader is expected to delete any. Partitions whose leader has refused are asked again, but
        not counted on.
        """
        self._refused = {
            partition: self._refused[partition] for partition in followed if partition in self._refused
        }
        willing = [partition for partition in followed if partition not in self._refused]
        segments = (
            segment
            for partition in willing
            for segment in _segments_below(partition, partition.high_watermark)
        )
        ends, lacking_bytes = _oldest(segments, lacking_bytes)
        has_closed = _close_largest([partition.log for partition in willing], lacking_bytes, least_bytes, now)
        asked = {partition for partition, _ in self._requests.subjects()}
        for partition, end in (ends | self._refused).items():
            if partition not in asked:
                self._ask_leader(partition, end)
        return has_closed or bool(ends)

    def _ask_leader(self, partition: Partition, offset: int) -> None:
        assert partition.following is not None
        request = UpdateExtentsRequest(
            operation=ExtentOperation.EVICT,
            topic_id=partition.topic_id,
            partition_index=partition.index,
            leader_epoch=partition.leader_epoch,
            offset=offset,
        )
        asker = self._requests.expect((partition, offset), self._leader_answered)
        send_update(self._node.brokers, asker, partition.following.leader_id, request)

    def _leader_answered(self, asked: tuple[Partition, int], event: PeerEvent, _now: Now) -> None:
        partition, offset = asked
        body = event.body if isinstance(event, Answered) else None
        if isinstance(body, UpdateExtentsResponse) and not body.error_code and body.wanted_offset >= offset:
            self._refused.pop(partition, None)
        else:
            self._refused[partition] = offset


def _may_delete(archiver: Archiver) -> bool:
    log = archiver.partition.log
    # While a leader doubts that the store is the cluster's, the local records may be the only ones.
    is_store_trusted = not archiver.tools.store_check.refusal()
    return archiver.is_current and log.remote is not None and not log.is_offline and is_store_trusted


def _may_upload(archiver: Archiver) -> bool:
    config = archiver.partition.log.config
    is_allowed = config.is_diskless or (config.tiering is not None and config.tiering.copies)
    return is_allowed and not archiver.failures


def _deletable_offset(archiver: Archiver) -> int:
    """Return the offset below which a leader can delete its local records."""
    partition = archiver.partition
    # A damaged object is uploaded again from the local log.
    damaged_starts = (extent.start_offset for extent in archiver.damaged.listed(archiver.extents))
    return min(partition.high_watermark, partition.log.removable_offset, *damaged_starts)


def _segments_below(partition: Partition, limit: int) -> Iterator[_Segment]:
    """Yield the closed segments that end at or below an offset, in order. Their times never decrease."""
    modified_ms = -1
    for span in policy.closed_spans(partition.log):
        if span.end_offset > limit:
            return
        modified_ms = max(modified_ms, span.modified_ms)
        if span.end_offset > partition.log.log_start_offset:
            yield _Segment(modified_ms, span.end_offset, span.size_bytes, partition)


def _oldest(segments: Iterable[_Segment], lacking_bytes: int) -> tuple[dict[Partition, int], int]:
    """Choose the oldest segments that make up for a lack. Return where they end, and what is still lacking."""
    ends = {}
    for segment in sorted(segments, key=attrgetter("modified_ms")):
        if lacking_bytes <= 0:
            break
        ends[segment.partition] = segment.end_offset
        lacking_bytes -= segment.size_bytes
    return ends, lacking_bytes


def _close_largest(logs: list[Log], lacking_bytes: int, least_bytes: int, now: Now) -> bool:
    """Close the largest active segments until they make up for a lack, and return whether any was closed.

    None is closed while they hold less than `least_bytes` together.
    """
    has_closed = False
    if sum(map(policy.open_bytes, logs)) >= least_bytes:
        for log in sorted(logs, key=policy.open_bytes, reverse=True)[:ROLLS_AT_ONCE]:
            open_bytes = policy.open_bytes(log)
            if lacking_bytes > 0 and roll.roll_if_possible(log, now):
                lacking_bytes -= open_bytes
                has_closed = True
    return has_closed


def _close_if_partly_deleted(log: Log, now: Now) -> None:
    """Close a follower's active segment if its leader has deleted a part of it, so that it can go with the next."""
    if log.active is not None and log.active.base_offset < log.log_start_offset:
        roll.roll_if_possible(log, now)
