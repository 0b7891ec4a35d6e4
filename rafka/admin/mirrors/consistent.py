"""A failover after which exactly-once applications count each surviving input record once.

The mirror has stored a *consistent point*: a state of the source in which every transaction is whole, together with
the offsets of the groups, including share groups (`core/metadata/mirrors/points.py`). The procedure returns the target
cluster, which is called "here", to that state, and then fails over:

    1  Pause the mirror, which fixes the point.
    2  Give the groups the point's offsets.
    3  Save the records that were committed after the point.
    4  Truncate the partitions to the point.
    5  Fail over, which aborts the transactions that were open at the point.

The point is kept until the last step, so an interrupted procedure can be run again. The mirror can also be resumed.

Topics without transactions keep their newest records by default, and only take steps 1, 2 and 5.

The functions are generators, in which `at(TARGET, script)` runs requests at that cluster. A partition's range in the
point has its log `start`, its last `stable` offset and its `end`. The partition is truncated at that end, its *cut*.
A *drill* is a failover that can be undone.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager

import attrs

from rafka.admin.mirrors.failover import chosen, fail_over
from rafka.admin.mirrors.group_moves import StartOffsets, move_share_groups_back
from rafka.admin.mirrors.groups import CommittedGroup, GroupCommit, GroupCommits, set_offsets, within_cuts
from rafka.admin.mirrors.inventory import InventoriedGroup, group_progress
from rafka.admin.mirrors.procedure import MirrorProcedure, MirrorSide, at, offsets_of, status_of
from rafka.admin.mirrors.rewind import (
    PartitionCut,
    await_truncation,
    open_at,
    replicated_ends,
    save_lost,
    truncate_logs,
)
from rafka.admin.mirrors.tiered_cuts import need_only_on_disks
from rafka.client.errors import ClientError
from rafka.client.mirror_status import MirrorStatus, MirrorTopicStatus, alter_mirror
from rafka.client.offsets import EARLIEST, TopicPartition
from rafka.client.reports.groups import SHARE
from rafka.core.api.alter_mirror_request import AlteredMirrorTopic
from rafka.core.config.setting import INT64_MAX
from rafka.core.config.topic import MIRRORING
from rafka.core.errors import RafkaError
from rafka.core.metadata.mirrors.model import PAUSED, Mirror, MirrorAction, MirrorFact
from rafka.core.metadata.mirrors.points import PointRange
from rafka.core.record.compression import Codecs
from rafka.core.tenant.names import prefix_of

TARGET = MirrorSide.TARGET


@attrs.frozen
class ConsistentFailover:
    """The result of `fail_over_consistently`."""

    topics: list[MirrorTopicStatus]
    point_ms: int = -1
    """The time of the consistent point; -1 if the topics had failed over before."""
    saved: dict[str, int] = attrs.field(factory=dict)
    """The number of saved records, by the topic that holds them."""
    groups: list[str] = attrs.field(factory=list)
    """The groups whose offsets were changed."""
    deleted: dict[TopicPartition, range] = attrs.field(factory=dict)
    """The offsets that a group has yet to read, and that the source has deleted since the point."""


def why_no_point(status: MirrorStatus) -> str:
    """Return why a mirror has no consistent point."""
    mirror = Mirror(status.name, status.settings)
    if mirror.prefix:
        return "a mirror with a prefix makes none"
    if not mirror.point_interval_ms:
        return "consistent.interval.ms is 0"
    return status.point_problem or "none has been copied yet"


def needs_point(status: MirrorStatus, names: Sequence[str]) -> bool:
    """Return whether a failover of these topics (all, without names) goes to the point unless the user says otherwise.

    It does if there is a point, and the newest records may have a part of a transaction. Raises ClientError if the
    names leave out some topics, since only all of them can go to the point.
    """
    topics = chosen(status, names, MIRRORING)
    transactional = [
        topic.name
        for topic in topics
        if any(partition.may_have_transactions for partition in topic.partitions)
    ]
    if status.point_ms < 0 or not transactional:
        return False
    if len(topics) < len(chosen(status, (), MIRRORING)):
        raise ClientError(
            f"{transactional[0]} may have transactions, which a failover of only some topics can split: "
            "omit --topic to go back to the consistent point, or accept that with --newest"
        )
    return True


def fail_over_consistently(
    name: str, codecs: Codecs, *, is_drill: bool = False, allows_loss: bool = False
) -> MirrorProcedure[ConsistentFailover]:
    """Fail all topics of a mirror over to its consistent point. Raises ClientError if it has none."""
    status = yield from status_of(name, with_point_offsets=True)
    is_still_copying = bool(status.followed)
    if not is_still_copying:
        return ConsistentFailover((yield from fail_over(name, is_drill=is_drill)))
    yield from _need_point(status)
    revision = yield from at(TARGET, alter_mirror, name, MirrorAction.PAUSE)
    yield from await_truncation(name, revision)
    status = yield from status_of(name, revision=revision, with_point_offsets=True)
    yield from _need_point(status)
    names = [topic.name for topic in chosen(status, (), MIRRORING)]
    ranges = _ranges(status)
    groups = _PointGroups(status, ranges)
    with _explaining_the_pause():
        changed = yield from groups.restore()
    deleted = groups.unread_before((yield from at(TARGET, offsets_of, names, EARLIEST)))
    saved = yield from _return_to(name, names, ranges, codecs)
    # An offset that the mirror had sent before it was paused may have arrived since.
    changed += yield from groups.restore()
    # `is_promotion` keeps pipelines from warning of a loss: their output and their offsets match at the point.
    topics = yield from fail_over(
        name, is_promotion=True, is_drill=is_drill, is_consistent=True, allows_loss=allows_loss
    )
    return ConsistentFailover(topics, status.point_ms, saved, sorted(set(changed)), deleted)


def may_lack_results(status: MirrorStatus, names: Sequence[str]) -> bool:
    """Return whether the groups should go back to the point in a failover of these topics that keeps all records.

    Offsets and records are copied separately, so a copied offset may be past an input whose result is not here. A
    lag of 0 does not rule that out, since it is as old as the last fetch. Only the point's offsets are proven safe.
    """
    return bool(chosen(status, names, MIRRORING))


def need_safe_offsets(status: MirrorStatus, names: Sequence[str]) -> MirrorProcedure[None]:
    """Raise ClientError if a group has copied offsets in these topics, and there is no point to go back to."""
    if status.point_ms >= 0:
        return
    topics = {topic.name for topic in chosen(status, names, MIRRORING)}
    selection = Mirror(status.name, status.settings).groups
    for group_id, group in sorted((yield from at(TARGET, group_progress)).items()):
        is_copied = group.is_hidden or any(partition.topic in topics for partition in group.placed)
        if is_copied and selection.selects(group_id) and not group.has_members:
            raise ClientError(
                f"the group {group_id} may skip work whose results were not copied, and the mirror {status.name} has"
                f" no consistent point to move it back to ({why_no_point(status)}): fail over with --newest, and"
                " then move such groups back with `rafka group reset-offsets`"
            )


def return_groups_to_point(name: str, names: Sequence[str] = ()) -> MirrorProcedure[list[str]]:
    """Lower the offsets that a mirror has copied in these topics (all, without names) to those of its point.

    The mirror is paused for that. Return the changed groups. Raises ClientError if one needs a point that is missing.
    """
    status = yield from status_of(name)
    if status.point_ms >= 0:
        revision = yield from at(TARGET, alter_mirror, name, MirrorAction.PAUSE)
        status = yield from status_of(name, revision=revision, with_point_offsets=True)
    if status.point_ms < 0:
        yield from need_safe_offsets(status, names)
        return []
    with _explaining_the_pause():
        topics = {topic.name for topic in chosen(status, names, MIRRORING)}
        ranges = {
            partition: offsets for partition, offsets in _ranges(status).items() if partition.topic in topics
        }
        log_starts = yield from at(TARGET, offsets_of, sorted(topics), EARLIEST)
        return (yield from _PointGroups(status, ranges).lower_copied(log_starts))


def fail_over_with_groups(
    name: str, names: Sequence[str] = (), *, is_drill: bool = False, allows_loss: bool = False
) -> MirrorProcedure[tuple[list[MirrorTopicStatus], list[str]]]:
    """Fail topics over with their newest records, and their groups at the point. Return them and the moved groups."""
    before = yield from status_of(name)
    moved = (yield from return_groups_to_point(name, names)) if may_lack_results(before, names) else []
    try:
        stopped = yield from fail_over(name, names, is_drill=is_drill, allows_loss=allows_loss)
    except RafkaError:
        yield from _end_pause(before)
        raise
    yield from _end_pause(before)
    return stopped, moved


def _end_pause(before: MirrorStatus) -> MirrorProcedure[None]:
    """Let the topics that have not failed over go on, unless the user had paused the mirror."""
    if before.state == MIRRORING and (yield from status_of(before.name)).state == PAUSED:
        yield from at(TARGET, alter_mirror, before.name, MirrorAction.RESUME)


@contextmanager
def _explaining_the_pause() -> Iterator[None]:
    try:
        yield
    except ClientError as error:
        raise ClientError(
            f"{error}. The mirror is paused: repeat the command, fail over with --newest, or resume the mirror"
        ) from error


def _need_point(status: MirrorStatus) -> MirrorProcedure[None]:
    """Raise ClientError unless the mirror has a point to which all its groups can return."""
    if status.point_ms < 0:
        raise ClientError(
            f"the mirror {status.name} has no consistent point ({why_no_point(status)}): "
            "fail over with --newest"
        )
    if status.point_share_starts is not None:
        return
    selection, followed = Mirror(status.name, status.settings).groups, status.followed_by_place
    for group_id, group in sorted((yield from at(TARGET, group_progress, group_type=SHARE)).items()):
        if selection.selects(group_id) and group.offsets.keys() & followed.keys():
            raise ClientError(
                f"the consistent point of the mirror {status.name} lacks the share group {group_id}, whose jobs would "
                "lose their results, because a node of either cluster ran an earlier release: "
                "fail over with --newest"
            )


def _ranges(status: MirrorStatus) -> dict[TopicPartition, PointRange]:
    """Return each partition's offsets in the point, without the topics that the source had deleted by then."""
    ranges = {
        partition: PointRange(*progress.facts.get(MirrorFact.POINT, (0, 0, 0)))
        for partition, progress in status.followed_by_place.items()
    }
    return {partition: offsets for partition, offsets in ranges.items() if offsets.end >= 0}


def _return_to(
    name: str, names: list[str], ranges: dict[TopicPartition, PointRange], codecs: Codecs
) -> MirrorProcedure[dict[str, int]]:
    """Save the records that were committed after the point, and truncate the partitions. Return what was saved."""
    ends = yield from replicated_ends(names, ranges)
    cuts = {}
    for partition, offsets in ranges.items():
        if ends[partition] > offsets.end:
            cuts[partition] = PartitionCut(
                offsets.end, (yield from open_at(partition, offsets.end, offsets.stable))
            )
    yield from need_only_on_disks(
        {partition: range(cut.unchanged_end, cut.offset) for partition, cut in cuts.items()}
    )
    saved = (yield from save_lost(cuts, ends, codecs)) if cuts else {}
    # Even a partition that ends at the point is truncated, because its leader may not have heard of the pause yet.
    offsets_by_partition = {
        partition: ranges[partition].end if partition in ranges else -1 for partition in ends
    }
    topics = [AlteredMirrorTopic(name=topic) for topic in names]
    yield from truncate_logs(name, topics, offsets_by_partition, {}, is_to_point=True)
    return saved


class _PointGroups:
    """Decides which offsets each group here has at the consistent point."""

    def __init__(self, status: MirrorStatus, ranges: dict[TopicPartition, PointRange]) -> None:
        self._ranges = ranges
        self._cuts = {partition: offsets.end for partition, offsets in ranges.items()}
        self._selection = Mirror(status.name, status.settings).groups
        self._at_point: dict[str, GroupCommits] = {}
        for offset in status.point_offsets:
            if self._selection.selects(offset.group_id):
                commit = GroupCommit(offset.offset, offset.leader_epoch, offset.metadata)
                partition = TopicPartition(offset.topic, offset.partition_index)
                self._at_point.setdefault(offset.group_id, {})[partition] = commit
        self._has_share_groups = status.point_share_starts is not None
        self._starts_at_point: dict[str, dict[TopicPartition, int]] = {}
        for start in status.point_share_starts or ():
            if self._selection.selects(start.group_id):
                partition = TopicPartition(start.topic, start.partition_index)
                self._starts_at_point.setdefault(start.group_id, {})[partition] = start.offset

    def restore(self) -> MirrorProcedure[list[str]]:
        """Commit these offsets, and return the groups that have changed."""
        topics = {partition.topic for partition in self._cuts}
        changed = yield from at(TARGET, set_offsets, topics, self._at_point, self._wanted_for)
        return changed + (
            yield from at(TARGET, move_share_groups_back, self._cuts, self._starts_for, self._starts_at_point)
        )

    def _wanted_for(self, group_id: str, group: CommittedGroup) -> GroupCommits:
        if group_id in self._at_point:
            return within_cuts(self._at_point[group_id], self._cuts)
        is_of_tenant = bool(prefix_of(group_id))
        if is_of_tenant or not self._selection.selects(group_id):
            return within_cuts(group.commits, self._cuts)
        # A copied group that the point lacks made its first commit after the point.
        own = {
            partition: commit for partition, commit in group.commits.items() if partition not in group.placed
        }
        return within_cuts(own, self._cuts) if group.has_had_members else {}

    def _starts_for(
        self, group_id: str, starts: StartOffsets, group: InventoriedGroup
    ) -> StartOffsets | None:
        if group_id in self._starts_at_point:
            return self._starts_at_point[group_id]
        if not self._selection.selects(group_id) or group.placed.isdisjoint(starts):
            return None
        # The source's group began to read after the point.
        return {partition: start for partition, start in starts.items() if partition not in group.placed}

    def lower_copied(self, log_starts: Mapping[TopicPartition, int]) -> MirrorProcedure[list[str]]:
        """Lower the offsets that the mirror has copied to the point's, and return the groups that have changed.

        A group that began to read a partition after the point goes to the log start offset. Without an offset it might
        begin at the end, which is now beyond what it had read. A group with members here goes on from where it is.
        """

        def commits_for(group_id: str, group: CommittedGroup) -> GroupCommits:
            commits = dict(group.commits)
            if self._selection.selects(group_id) and not group.has_members:
                for partition in group.placed & commits.keys() & self._ranges.keys():
                    lowest = GroupCommit(log_starts[partition])
                    at_point = max(self._at_point.get(group_id, {}).get(partition, lowest), lowest)
                    if at_point.offset < commits[partition].offset:
                        commits[partition] = at_point
            return commits

        def starts_for(group_id: str, starts: StartOffsets, group: InventoriedGroup) -> StartOffsets | None:
            if not self._selection.selects(group_id) or group.has_members:
                return None
            at_point = self._starts_at_point.get(group_id, {})
            lowered = dict(starts) | {
                partition: min(start, max(at_point.get(partition, 0), log_starts[partition]))
                for partition, start in starts.items()
                if partition in group.placed
            }
            return None if lowered == starts else lowered

        topics = {partition.topic for partition in self._ranges}
        changed = yield from at(TARGET, set_offsets, topics, (), commits_for)
        if self._has_share_groups:
            no_cuts = dict.fromkeys(self._ranges, INT64_MAX)
            changed += yield from at(TARGET, move_share_groups_back, no_cuts, starts_for)
        return sorted(changed)

    def unread_before(self, starts: dict[TopicPartition, int]) -> dict[TopicPartition, range]:
        """Return the offsets of the point that a group has not read, and that lie before the log start offsets."""
        unread: dict[TopicPartition, range] = {}
        positions = [
            {partition: commit.offset for partition, commit in commits.items()}
            for commits in self._at_point.values()
        ]
        for group_positions in (*positions, *self._starts_at_point.values()):
            for partition, position in group_positions.items():
                first_unread = max(position, self._ranges[partition].start)
                offsets = range(first_unread, min(starts[partition], self._cuts[partition]))
                if len(offsets) > len(unread.get(partition, ())):
                    unread[partition] = offsets
        return unread
