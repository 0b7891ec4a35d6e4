"""Creates, resets and deletes the state of a group's partitions at the share coordinator.

Each change is recorded in the group before it is sent and again after it has succeeded, so no state is ever left
without a group that knows of it. Only the replacement of lost state needs no record beforehand, because the group
lists those partitions already. A group has one change in progress at a time.

The parameter `update` collects what handling the current event produces, such as the records to write. A
partition's `key` is its topic id and its index.

Source: Kafka's `ShareGroupStatePartitionMetadata`.
"""

from collections.abc import Callable, Collection, Iterable, Mapping

from rafka.core.api.delete_share_group_state_request import PartitionData as DeleteData
from rafka.core.api.initialize_share_group_state_request import PartitionData as InitializeData
from rafka.core.coordinator.group.modern.store import GroupStore
from rafka.core.coordinator.group.rebalance import GroupUpdate
from rafka.core.coordinator.group.share.calls import PartitionCalls
from rafka.core.coordinator.group.share.group import ShareGroup
from rafka.core.coordinator.group.share.operation import ShareOperation
from rafka.core.coordinator.share.messages import DELETE_STATE, INITIALIZE_STATE
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.grouping import grouped
from rafka.core.machine import bind
from rafka.core.metadata.configs.group_configs import group_config
from rafka.core.shape import field, mutable
from rafka.core.share.state import NO_START_OFFSET
from rafka.core.stored.share_group_state_partition_metadata_key import ShareGroupStatePartitionMetadataKey
from rafka.core.stored.share_group_state_partition_metadata_value import (
    ShareGroupStatePartitionMetadataValue,
    TopicInfo,
    TopicPartitionsInfo,
)
from rafka.core.types import TopicIdPartition, Uuid

_Continuation = Callable[[ShareOperation, GroupUpdate], None]


@mutable(repr=False)
class StatePartitions:
    """Runs the changes that one shard's share groups make to their state at the share coordinator."""

    store: GroupStore
    groups: Mapping[str, ShareGroup]
    in_progress: dict[str, ShareOperation] = field(factory=dict)
    """The running operation of each group, by group id."""

    def initialize_subscribed(self, group: ShareGroup, update: GroupUpdate) -> None:
        """Begin to create the state that the group's subscribed topics lack.

        A partition that was added to a topic with state starts at 0, since all its records are new to the group.
        """
        if group.group_id in self.in_progress:
            return
        # `is_state_checked` is not stored, so the check runs again whenever a coordinator has loaded the group.
        if group.initialized and not group.is_state_checked:
            self._replace_lost_state(group, update)
            return
        group.is_state_checked = True
        offsets: dict[TopicIdPartition, int] = {}
        for topic in filter(None, map(self.store.image.topic, group.subscribed_topics())):
            initialized = group.initialized.get(topic.topic_id, ())
            if len(initialized) < len(topic.partitions):
                lacking = sorted(set(range(len(topic.partitions))).difference(initialized))
                ends = [] if initialized else self._ends_before_workers(group, topic.name, topic.topic_id)
                for index in lacking:
                    offsets[topic.topic_id, index] = 0 if initialized else _first_start(ends, index)
        if offsets:
            # No administrator's request waits for this change, and nothing follows it.
            self.initialize(group, offsets, None, None, update)

    def _ends_before_workers(self, group: ShareGroup, name: str, topic_id: Uuid) -> list[list[int]]:
        """Return a topic's end offsets from when each worker began to wait, if the group is to start at the end.

        A topic that has appeared since then had no partitions.
        """
        if group_config(self.store.image, group.group_id).share_auto_offset_reset != "latest":
            return []
        return [
            known.get(topic_id, [])
            for member_id, known in group.known_topics.items()
            if name in group.members[member_id].subscribed_topic_names and known.get(topic_id) != []
        ]

    def initialize(
        self,
        group: ShareGroup,
        offsets: Mapping[TopicIdPartition, int],
        event: Requested | None,
        then: _Continuation | None,
        update: GroupUpdate,
        *,
        is_placed: bool = False,
    ) -> None:
        """Begin to give partitions a fresh state with these start offsets.

        `event` is the administrator's request that waits for the change, if any, and `then` is called at the end.
        `is_placed` says that a mirror has copied the offsets from another cluster.
        """
        deleting = set(group.deleting).difference(topic_id for topic_id, _ in offsets)
        self._write(group, [*group.initializing, *offsets], group.initialized_partitions(), deleting, update)
        entries = {
            key: InitializeData(
                partition=key[1], state_epoch=group.epoch, start_offset=offset, is_placed=is_placed
            )
            for key, offset in offsets.items()
        }
        self._start(
            PartitionCalls(self.store.image, group.group_id, INITIALIZE_STATE, entries), event, then, update
        )

    def delete(
        self,
        group: ShareGroup,
        topic_ids: Collection[Uuid],
        event: Requested,
        then: _Continuation,
        update: GroupUpdate,
    ) -> None:
        """Begin to delete the state of topics."""
        image, deleted_ids = self.store.image, set(topic_ids)
        initializing = [key for key in group.initializing if key[0] not in deleted_ids]
        initialized = [key for key in group.initialized_partitions() if key[0] not in deleted_ids]
        self._write(group, initializing, initialized, deleted_ids.union(group.deleting), update)
        entries = {
            (topic.topic_id, partition.index): DeleteData(partition=partition.index)
            for topic in filter(None, map(image.topic_by_id, sorted(deleted_ids)))
            for partition in topic.partitions
        }
        self._start(PartitionCalls(image, group.group_id, DELETE_STATE, entries), event, then, update)

    def forget_deleted_topics(self, group: ShareGroup, update: GroupUpdate) -> None:
        """Drop the topics that no longer exist. The share coordinator does the same by itself."""
        if not all(map(self.store.image.topic_by_id, group.topics_with_state())):
            # `_write` leaves out the topics that the image lacks.
            self._write(group, group.initializing, group.initialized_partitions(), group.deleting, update)

    def _replace_lost_state(self, group: ShareGroup, update: GroupUpdate) -> None:
        """Recreate state that was lost, for example in a power failure with flush=os.

        The requests have state epoch 0, so partitions that still have their state refuse them and stay unchanged.
        """
        entries = {
            key: InitializeData(partition=key[1], start_offset=NO_START_OFFSET)
            for key in group.initialized_partitions()
        }
        calls = PartitionCalls(self.store.image, group.group_id, INITIALIZE_STATE, entries)
        self._start(calls, None, bind(self._checked, group), update)

    def _checked(self, group: ShareGroup, operation: ShareOperation, _update: GroupUpdate) -> None:
        """End the check for lost state, unless a partition has not answered. The check is then repeated later."""
        group.is_state_checked = not operation.calls.missing()

    def _start(
        self, calls: PartitionCalls, event: Requested | None, then: _Continuation | None, update: GroupUpdate
    ) -> None:
        assert calls.group_id not in self.in_progress
        operation = self.in_progress[calls.group_id] = ShareOperation(
            self.store, calls, bind(self._done, then), event
        )
        operation.start(update)

    def _done(self, then: _Continuation | None, operation: ShareOperation, update: GroupUpdate) -> None:
        """Record in the group which partitions an operation has initialized or deleted, and then call `then`."""
        calls = operation.calls
        del self.in_progress[calls.group_id]
        group = self.groups.get(calls.group_id)
        if operation.event is None:
            # The group itself has begun this, for its subscriptions. FENCED_STATE_EPOCH means that a partition has
            # state already. A topic counts only if all its partitions have succeeded: otherwise the rest would later
            # be taken for added partitions, and be read from offset 0.
            failed = {
                key[0]
                for key in calls.entries
                if calls.code(key) not in (ErrorCode.NONE, ErrorCode.FENCED_STATE_EPOCH)
            }
            done = {key for key in calls.entries if key[0] not in failed}
        else:
            failed = {key[0] for key in calls.entries if calls.code(key)}
            done = {key for key in calls.entries if not calls.code(key)}
        if group is not None and done:
            initialized = group.initialized_partitions()
            if calls.api is INITIALIZE_STATE:
                self._write(
                    group, set(group.initializing) - done, done.union(initialized), group.deleting, update
                )
            else:
                deleted = {topic_id for topic_id, _ in done} - failed
                self._write(group, group.initializing, initialized, set(group.deleting) - deleted, update)
        if then is not None:
            then(operation, update)

    def _write(
        self,
        group: ShareGroup,
        initializing: Iterable[TopicIdPartition],
        initialized: Iterable[TopicIdPartition],
        deleting: Iterable[Uuid],
        update: GroupUpdate,
    ) -> None:
        """Write the group's record of which partitions have state, without the topics that no longer exist."""
        topics = filter(None, map(self.store.image.topic_by_id, sorted(deleting)))
        value = ShareGroupStatePartitionMetadataValue(
            initializing_topics=self._existing(initializing),
            initialized_topics=self._existing(initialized),
            deleting_topics=[TopicInfo(topic_id=topic.topic_id, topic_name=topic.name) for topic in topics],
        )
        self.store.write(ShareGroupStatePartitionMetadataKey(group_id=group.group_id), value, update)

    def _existing(self, keys: Iterable[TopicIdPartition]) -> list[TopicPartitionsInfo]:
        return [
            TopicPartitionsInfo(topic_id=topic_id, topic_name=topic.name, partitions=indexes)
            for topic_id, indexes in grouped(sorted(set(keys))).items()
            if (topic := self.store.image.topic_by_id(topic_id)) is not None
        ]


def _first_start(ends_by_worker: list[list[int]], index: int) -> int:
    """Return the start offset with which no waiting worker misses a record of a partition.

    Without a worker it is NO_START_OFFSET. As in Kafka, share.auto.offset.reset then decides at the first fetch.
    """
    starts = (max(ends[index], 0) if index < len(ends) else 0 for ends in ends_by_worker)
    return min(starts, default=NO_START_OFFSET)
