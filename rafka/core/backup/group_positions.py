"""Reads from a backup how far the groups had read some topics.

A group goes on reading after the restore point, until its topic is deleted. If it were put back to its position at
the restore point, it would process records twice. So the positions come from a later point, whose internal topics
have the last commits as well as the tombstones with which the deletion of the topic has removed them.

A restore point is a consistent state of the cluster in a backup. A *cut* says which offsets of a partition it has.
"""

from collections.abc import Callable
from typing import NamedTuple

from rafka.core.backup.committed import CommittedRecords
from rafka.core.backup.metadata import image_of
from rafka.core.backup.names import PointId
from rafka.core.backup.points import read_state
from rafka.core.backup.replay import plan_replay, replay
from rafka.core.backup.rows import Cut, LogKey
from rafka.core.coordinator.group.records import key_of, offset_value
from rafka.core.coordinator.shard import ShardRecord
from rafka.core.coordinator.share.records import StoredShareState, share_key_of, state_after
from rafka.core.metadata.image import TopicImage
from rafka.core.metadata.topics.names import CONSUMER_OFFSETS, SHARE_GROUP_STATE
from rafka.core.record.batch import Batch
from rafka.core.record.compression import Codecs
from rafka.core.script import Script
from rafka.core.stored.offset_commit_key import OffsetCommitKey
from rafka.core.types import ZERO_UUID


class GroupPartition(NamedTuple):
    """A partition as one group reads it."""

    group_id: str
    is_share_group: bool
    partition: int


class GroupPosition(NamedTuple):
    """A committed offset, or the start offset of a share group."""

    offset: int
    leader_epoch: int = -1
    metadata: str = ""


GroupPositions = dict[GroupPartition, GroupPosition]


def read_group_positions(
    topic: TopicImage, point: PointId, later: PointId, codecs: Codecs
) -> Script[GroupPositions]:
    """Return the last positions in a topic that `point` or the `later` point has. Raises BackupError."""
    collector = _PositionCollector(topic)
    known_ends: dict[LogKey, int] = {}
    for current in dict.fromkeys((point, later)):
        state = yield from read_state(current)
        image = image_of(state.metadata)
        folds = {CONSUMER_OFFSETS: collector.fold_offset, SHARE_GROUP_STATE: collector.fold_share_state}
        for name, fold in folds.items():
            if (internal := image.topic(name)) is not None:
                cuts = [cut for cut in state.cuts if cut.topic_id == internal.topic_id]
                known_ends |= yield from _fold_logs(current, cuts, known_ends, fold, codecs)
        collector.is_past_restore_point = True
    return collector.positions


def _fold_logs(
    point: PointId,
    cuts: list[Cut],
    known_ends: dict[LogKey, int],
    fold: Callable[[ShardRecord], None],
    codecs: Codecs,
) -> Script[dict[LogKey, int]]:
    """Give `fold` the committed records from the `known_ends` on. Return the offsets up to which all is decided."""
    cuts = [cut._replace(start_offset=max(cut.start_offset, known_ends.get(cut.key, 0))) for cut in cuts]
    logs = {cut.key: CommittedRecords(cut, (), codecs) for cut in cuts}

    # `replay` takes generator functions, hence the empty `yield from` in these two.
    def study(key: LogKey, batches: list[Batch]) -> Script[None]:
        logs[key].study(batches)
        yield from ()

    def take(key: LogKey, batches: list[Batch]) -> Script[None]:
        for record in logs[key].records(batches):
            if record.key is not None:
                fold((record.key, record.value))
        yield from ()

    plan = yield from plan_replay(point, cuts)
    # The first pass finds the batches whose transactions were not committed, and the second skips them.
    yield from replay(plan, study)
    yield from replay(plan, take)
    return {key: log.stable_offset for key, log in logs.items()}


class _PositionCollector:
    """The positions in one topic, as the records of the group and share coordinators add up to them."""

    def __init__(self, topic: TopicImage) -> None:
        self._topic = topic
        self._share_states: dict[GroupPartition, StoredShareState | None] = {}
        self.positions: GroupPositions = {}
        self.is_past_restore_point = False
        """From here on, a tombstone is taken for a result of the topic's deletion, and ignored."""

    def fold_offset(self, record: ShardRecord) -> None:
        """Apply a record of __consumer_offsets."""
        key = key_of(record[0])
        if not isinstance(key, OffsetCommitKey) or key.topic != self._topic.name:
            return
        group_partition = GroupPartition(key.group, is_share_group=False, partition=key.partition)
        if record[1] is None:
            self._remove(group_partition)
        elif (commit := offset_value(record[1])) and commit.topic_id in (self._topic.topic_id, ZERO_UUID):
            self.positions[group_partition] = GroupPosition(
                commit.offset, commit.leader_epoch, commit.metadata
            )

    def fold_share_state(self, record: ShardRecord) -> None:
        """Apply a record of __share_group_state."""
        key = share_key_of(record)
        if key is None or key.topic_id != self._topic.topic_id:
            return
        group_partition = GroupPartition(key.group_id, is_share_group=True, partition=key.partition)
        state = self._share_states[group_partition] = state_after(
            record, self._share_states.get(group_partition)
        )
        if state is None:
            self._remove(group_partition)
        elif state.start_offset >= 0:
            self.positions[group_partition] = GroupPosition(state.start_offset)

    def _remove(self, group_partition: GroupPartition) -> None:
        if not self.is_past_restore_point:
            self.positions.pop(group_partition, None)
