"""A task as one instance holds it: opened, restored from its changelogs and, if it is active, then running."""

from collections.abc import Callable, Mapping
from typing import Literal

import attrs

from rafka.client.errors import ClientError
from rafka.client.group.coordinator import CoordinatorClient
from rafka.client.offsets import TopicPartition
from rafka.client.outputs import Pending
from rafka.client.script import Steps
from rafka.core.record.compression import Codecs
from rafka.core.types import Uuid
from rafka.streams.plan import StorePlan, SubtopologyPlan
from rafka.streams.runtime.engine.errors import StateUnusable, TopologyChanged
from rafka.streams.runtime.engine.feeds import PartitionFeed
from rafka.streams.runtime.engine.merging import InputMerger
from rafka.streams.runtime.engine.offsets import StoreStamp, metadata_of, stamp_of
from rafka.streams.runtime.engine.opening import PartitionExtent, TaskOpening, look_up_task
from rafka.streams.runtime.engine.restoration import StoreRestoration, is_usable
from rafka.streams.runtime.engine.storage import Changes, StateStorage, TransactionalStore
from rafka.streams.stores import ByteStore
from rafka.streams.task import StreamTask

TaskFactory = Callable[[SubtopologyPlan, int, Mapping[str, ByteStore], Mapping[str, int]], StreamTask]
TaskState = Literal["opening", "restoring", "running", "standby"]


@attrs.frozen
class TaskStatus:
    """lag: the input offsets yet to be committed. restored, to_restore: changelog offsets, done and in all.

    dropped: the records left out since the task was opened, by reason. trouble: why it cannot be opened yet.
    """

    id: str
    state: TaskState
    lag: int
    restored: int
    to_restore: int
    dropped: dict[str, int]
    trouble: str


@attrs.frozen
class TaskEnvironment:
    """What the tasks of an engine share. note: takes a sentence for the log."""

    group: CoordinatorClient
    storage: StateStorage
    codecs: Codecs
    new_task: TaskFactory
    note: Callable[[str], None]


class TaskReplica:
    """An active or a standby task. A change of role, or any failed commit, closes it and opens another."""

    def __init__(
        self, plan: SubtopologyPlan, partition: int, around: TaskEnvironment, *, is_active: bool
    ) -> None:
        self.plan, self.partition, self.is_active = plan, partition, is_active
        self.name = f"{plan.id}_{partition}"
        self.opening: Pending[TaskOpening] | None = None
        """The look-up, until its result is taken."""
        self.restorations: list[StoreRestoration] = []
        self.inputs: list[PartitionFeed] = []
        self.task: StreamTask | None = None
        """Set once an active task runs."""
        self.stores: dict[TopicPartition, TransactionalStore] = {}
        self.committed: dict[TopicPartition, int] = {}
        self.is_touched = False
        """Whether it has had a record or a tick since the last `seal`."""
        self.has_output = False
        self.trouble = ""
        self._around = around
        self._sealed: dict[TopicPartition, int] = {}
        self._partitions: Mapping[str, int] = {}
        self._merger: InputMerger | None = None
        self._restored = 0
        self._has_no_offsets = False

    @property
    def feeds(self) -> list[PartitionFeed]:
        """What it reads now."""
        return self.inputs if self.task is not None else [one.feed for one in self.restorations]

    @property
    def is_dirty(self) -> bool:
        """Whether it may have something to commit."""
        if self.task is None:
            return False
        return self.is_touched or any(feed.position != self._sealed[feed.place] for feed in self.inputs)

    def lacks_an_input(self, counts: Mapping[str, int]) -> bool:
        """Return whether an input has gained this task's partition since the task was opened."""
        return self.task is not None and any(
            self._partitions[name] <= self.partition < counts.get(name, 0) for name in self.plan.source_topics
        )

    def status(self) -> TaskStatus:
        """Return how far it is."""
        state: TaskState = "running" if self.task else "restoring" if self.is_active else "standby"
        return TaskStatus(
            id=self.name,
            state="opening" if self.opening else state,
            lag=sum(max(feed.end - self.committed[feed.place], 0) for feed in self.inputs),
            restored=self._restored + sum(one.feed.position - one.start for one in self.restorations),
            to_restore=self._restored + sum(one.feed.end - one.start for one in self.restorations),
            dropped=dict(self.task.dropped) if self.task else {},
            trouble=self.trouble,
        )

    # ---- opening and restoring -------------------------------------------------------------------------

    def look_up(self) -> Steps[TaskOpening]:
        """Return the script whose result `open` takes."""

        def attempt() -> Steps[TaskOpening]:
            try:
                return (yield from look_up_task(group, self.plan, self.partition, is_active=self.is_active))
            except ClientError as error:
                self.trouble = str(error)
                raise

        group = self._around.group
        return group.persist(attempt)

    def open(self, found: TaskOpening, wall_ms: int) -> None:
        """Make the feeds, and drop local copies that are stale. Raises StateUnusable or TopologyChanged."""
        self.opening, self.trouble, self._partitions = None, "", found.partitions
        self._has_no_offsets = self.is_active and not found.committed
        for store in self.plan.stores:
            self._open_store(store, found, wall_ms)
        if self._has_no_offsets and self._has_state():
            raise StateUnusable(
                f"task {self.name} has state, but its offsets are gone, so it would count its input twice: set them "
                "with `rafka group reset-offsets`, or start anew with `rafka streams reset`"
            )
        for place in sorted(found.inputs, key=lambda place: place.topic not in self.plan.table_topics):
            topic_id, start, end = found.inputs[place]
            offset = found.committed[place].offset if place in found.committed else start
            self.committed[place] = self._sealed[place] = offset
            if offset < start:
                self._around.note(
                    f"{place}: offsets {offset} to {start - 1} were deleted before they were read"
                )
            self.inputs.append(PartitionFeed(place, topic_id, max(offset, start), end, self._around.codecs))

    def _open_store(self, store: StorePlan, found: TaskOpening, wall_ms: int) -> None:
        place, storage = TopicPartition(store.changelog_topic, self.partition), self._around.storage
        topic_id, position, end = found.changelogs[place]
        stamps = [one.stamps[store.name] for one in found.committed.values() if store.name in one.stamps]
        for stamp in stamps:
            _check_stamp(stamp, store, topic_id)
        goal = max((stamp.changelog_end for stamp in stamps), default=end)
        extent = PartitionExtent(topic_id, position, max(end, goal))
        checkpoint = storage.checkpoints.get(place)
        if checkpoint is not None and is_usable(checkpoint, extent, wall_ms):
            position = checkpoint.offset
        elif checkpoint is not None:
            self._around.note(f"task {self.name}: the local copy of {place} is stale, and is built again")
            storage.drop(place)
        feed = PartitionFeed(place, topic_id, position, extent.end, self._around.codecs)
        self.restorations.append(StoreRestoration(storage, feed, goal, wall_ms))

    def _has_state(self) -> bool:
        storage, places = self._around.storage, (one.feed.place for one in self.restorations)
        return any(place in storage.checkpoints and storage.range(place, b"", b"\xff", 1) for place in places)

    def run_if_restored(self) -> None:
        """Start an active task whose stores are complete."""
        if (
            self.task
            or self.opening
            or not self.is_active
            or not all(one.is_complete for one in self.restorations)
        ):
            return
        for one in self.restorations:
            one.write()
        if self._has_no_offsets and self._has_state():
            self.restorations[0].feed.break_reason = "the offsets must be looked up again, after the state"
            return
        self._restored = sum(one.feed.position - one.start for one in self.restorations)
        self.stores = {
            one.feed.place: TransactionalStore(self._around.storage, one.feed.place)
            for one in self.restorations
        }
        self.restorations = []
        named = {
            one.name: self.stores[TopicPartition(one.changelog_topic, self.partition)]
            for one in self.plan.stores
        }
        self.task = self._around.new_task(self.plan, self.partition, named, self._partitions)
        self._merger = InputMerger(self.task, self.inputs)

    # ---- running -------------------------------------------------------------------------------------

    def process(self, budget: int) -> int:
        """Process up to `budget` records, and return how many. Raises ProcessingFailed or RegistryUnavailable."""
        count = 0 if self._merger is None else self._merger.process(budget)
        self.is_touched |= count > 0
        return count

    def seal(self) -> tuple[dict[TopicPartition, int], dict[TopicPartition, Changes]]:
        """End its part of a transaction: return the input offsets and the stores' changes, or nothing if idle."""
        assert self.task is not None
        self.task.flush()
        changes = {place: some for place, store in self.stores.items() if (some := store.seal())}
        offsets = {feed.place: feed.position for feed in self.inputs}
        is_idle = not changes and not self.has_output and offsets == self._sealed
        self._sealed, self.is_touched, self.has_output = offsets, False, False
        return {} if is_idle else offsets, changes

    def metadata(self, ends: Mapping[TopicPartition, int]) -> str:
        """Return the text for the offsets of a transaction whose changelog records end there."""
        stamps = {}
        for store in self.plan.stores:
            place = TopicPartition(store.changelog_topic, self.partition)
            checkpoint = self._around.storage.checkpoints[place]
            stamps[store.name] = stamp_of(store, checkpoint.topic_id, ends.get(place, checkpoint.offset))
        return metadata_of(stamps)


def _check_stamp(stamp: StoreStamp, store: StorePlan, topic_id: Uuid) -> None:
    if not stamp.describes(store):
        raise TopologyChanged(
            f"the store {store.name} holds '{stamp.meaning}', and would be read as '{store.meaning}': "
            "rename it and run `rafka streams upgrade`, or start anew with `rafka streams reset`"
        )
    if stamp.changelog_id != stamp_of(store, topic_id, 0).changelog_id:
        raise StateUnusable(
            f"topic {store.changelog_topic} was deleted, and with it the store {store.name}: "
            "start anew with `rafka streams reset`"
        )
