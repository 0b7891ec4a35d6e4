"""The life cycle of a task on one instance.

A task is first opened (its offsets are looked up), and then restored from its changelogs. An active task then runs.
A standby task keeps following the changelogs.

A "feed" buffers the fetched records of one partition. A "stamp" is metadata that is committed with the input
offsets: it names a store's changelog, and the offset up to which that belongs to the commit. A "checkpoint" says
how far the copy of a changelog on the local disk has come.
"""

from collections.abc import Callable, Mapping
from typing import Literal

import attrs

from rafka.client.errors import ClientError
from rafka.client.group.coordinator import CoordinatorClient
from rafka.client.offsets import TopicPartition
from rafka.client.outputs import Pending
from rafka.client.positions import TopicAncestry, loss_message
from rafka.client.script import Steps
from rafka.core.record.compression import Codecs
from rafka.core.types import Now
from rafka.streams.older_releases import rekey
from rafka.streams.operators.operation import OutputRow
from rafka.streams.plan import StorePlan, SubtopologyPlan
from rafka.streams.runtime.engine.errors import StateUnusable, TopologyChanged
from rafka.streams.runtime.engine.feeds import PartitionFeed
from rafka.streams.runtime.engine.global_copies import GlobalCopies
from rafka.streams.runtime.engine.merging import InputMerger
from rafka.streams.runtime.engine.offsets import InputProgress, StampedOffset, brief_id, metadata_of, stamp_of
from rafka.streams.runtime.engine.opening import PartitionExtent, TaskOpening, look_up_task
from rafka.streams.runtime.engine.restoration import StoreRestoration, resumed_checkpoint
from rafka.streams.runtime.engine.settings import StreamsSettings
from rafka.streams.runtime.engine.storage import (
    ChangelogCheckpoint,
    Changes,
    StateStorage,
    TransactionalStore,
)
from rafka.streams.stores import ByteStore
from rafka.streams.task import StreamTask

TaskFactory = Callable[[SubtopologyPlan, int, Mapping[str, ByteStore], Mapping[str, int]], StreamTask]
TaskState = Literal["opening", "restoring", "running", "standby"]


@attrs.frozen
class TaskStatus:
    """The state and progress of a task, as shown to the user."""

    id: str
    state: TaskState
    lag: int
    """The input offsets and the calls of async functions that are yet to be committed."""
    restored: int
    """The changelog offsets that have been restored."""
    to_restore: int
    """The changelog offsets to restore in all, including those that are done."""
    dropped: dict[str, int]
    """The number of records dropped since the task was opened, by reason."""
    trouble: str
    """Why the task cannot be opened yet, or empty."""
    waits_for: str = ""
    """The slower input or tasks that the task is waiting for, or empty."""


@attrs.frozen
class TaskEnvironment:
    """The objects that all tasks of an engine share."""

    group: CoordinatorClient
    storage: StateStorage
    codecs: Codecs
    new_task: TaskFactory
    note: Callable[[str], None]
    """Called with each message for the log."""
    settings: StreamsSettings
    global_copies: GlobalCopies
    report_gap: Callable[[str], None]
    """Called with a message if records were lost or are processed again, as after a restore or a failover."""


class TaskReplica:
    """One instance's copy of a task, either active or standby.

    A replica never changes its role or rolls back. After a new role or a failed commit, the engine closes it and
    opens another.
    """

    def __init__(
        self, plan: SubtopologyPlan, partition: int, around: TaskEnvironment, *, is_active: bool
    ) -> None:
        self.plan, self.partition, self.is_active = plan, partition, is_active
        self.name = f"{plan.id}_{partition}"
        self.opening: Pending[TaskOpening] | None = None
        """The result of `look_up`, until it is passed to `open`."""
        self.restorations: list[StoreRestoration] = []
        self.inputs: list[PartitionFeed] = []
        self.task: StreamTask | None = None
        """Set once an active task runs."""
        self.stores: dict[TopicPartition, TransactionalStore] = {}
        self.committed: dict[TopicPartition, int] = {}
        self.is_touched = False
        """Whether the task has processed a record, a punctuation or a change of time since the last `seal`."""
        self.has_output = False
        self.sealed_calls = self.committed_calls = 0
        """How many calls of async functions were pending at the last `seal`, and at the last commit."""
        self.trouble = ""
        self._around = around
        self._sealed: dict[TopicPartition, int] = {}
        """The input offsets at the last `seal`."""
        self._partitions: Mapping[str, int] = {}
        self.merger: InputMerger | None = None
        self._progress: dict[TopicPartition, InputProgress] = {}
        """The progress that goes with each input offset: at first the previous owner's, then that of the last
        `seal`.
        """
        self._histories: dict[str, str] = {}
        """See `InputProgress.histories`."""
        self._moved_ends: dict[TopicPartition, int] = {}
        """Where each changelog ended when the offsets were committed, if that happened in another cluster."""
        self._failover_epochs: dict[str, int] = {}
        """The `failover_epoch` of each topic, if the inputs have failed over since the offsets were committed."""
        self._restored = 0
        self._has_no_offsets = False
        self._to_rekey: list[StorePlan] = []
        """The stores that may still have keys in an earlier encoding. They are converted before the task runs."""

    @property
    def feeds(self) -> list[PartitionFeed]:
        """The partitions that the task reads now: its inputs if it runs, and otherwise its changelogs."""
        return (
            self.inputs if self.task is not None else [restoration.feed for restoration in self.restorations]
        )

    @property
    def is_dirty(self) -> bool:
        """Whether the task may have something to commit."""
        return self.merger is not None and (self.is_touched or self.merger.offsets() != self._sealed)

    def lacks_an_input(self, counts: Mapping[str, int]) -> bool:
        """Return whether an input has gained this task's partition since the task was opened."""
        return self.task is not None and any(
            self._partitions[name] <= self.partition < counts.get(name, 0) for name in self.plan.source_topics
        )

    def status(self) -> TaskStatus:
        """Return the task's state and progress."""
        state: TaskState = "running" if self.task else "restoring" if self.is_active else "standby"
        return TaskStatus(
            id=self.name,
            state="opening" if self.opening else state,
            lag=self.committed_calls
            + sum(max(feed.end - self.committed[feed.place], 0) for feed in self.inputs),
            restored=self._restored
            + sum(restoration.feed.position - restoration.start for restoration in self.restorations),
            to_restore=self._restored
            + sum(restoration.feed.end - restoration.start for restoration in self.restorations),
            dropped=dict(self.task.dropped) if self.task else {},
            trouble=self.trouble,
            waits_for=self.merger.awaited if self.merger else "",
        )

    # ---- opening and restoring -------------------------------------------------------------------------

    def look_up(self) -> Steps[TaskOpening]:
        """Return the script that looks up the task's offsets, with retries. Pass its result to `open`."""

        def attempt() -> Steps[TaskOpening]:
            checkpoints = dict(self._around.storage.checkpoints)
            try:
                return (
                    yield from look_up_task(
                        group, self.plan, self.partition, checkpoints, is_active=self.is_active
                    )
                )
            except ClientError as error:
                self.trouble = str(error)
                raise

        group = self._around.group
        return group.persist(attempt)

    def open(self, found: TaskOpening, wall_ms: int) -> None:
        """Make the feeds, and drop local copies that are stale. Raises StateUnusable or TopologyChanged."""
        self.opening, self.trouble, self._partitions = None, "", found.partitions
        self._has_no_offsets = self.is_active and not found.committed
        self._histories = {
            topic: brief_id(history.history_id)
            for topic, history in found.histories.items()
            if history.history_id != history.topic_id
        }
        if _has_failed_over(found):
            self._failover_epochs = {
                topic: history.failover_epoch for topic, history in found.histories.items()
            }
        for store in self.plan.stores:
            self._open_store(store, found, wall_ms)
        if self._has_no_offsets and self._has_state():
            raise StateUnusable(
                f"task {self.name} has state, but its offsets are gone, so it would count its input twice: set them "
                "with `rafka group reset-offsets`, or start anew with `rafka streams reset`"
            )
        self._check_inputs(found)
        # Tables come first, because the order of the inputs breaks ties between records of equal time.
        for partition in sorted(
            found.inputs, key=lambda partition: partition.topic not in self.plan.table_topics
        ):
            topic_id, start, end = found.inputs[partition]
            offset = found.committed[partition].offset if partition in found.committed else start
            self.committed[partition] = self._sealed[partition] = offset
            if partition in found.committed and offset >= start:
                self._progress[partition] = found.committed[partition].progress
            if offset < start:
                self._around.note(
                    f"{partition}: offsets {offset} to {start - 1} were deleted before they were read"
                )
            feed = PartitionFeed(partition, topic_id, max(offset, start), end, self._around.codecs)
            self.inputs.append(feed)
            if (resumption := found.resumptions.get(partition)) is not None:
                if resumption.lost:
                    self._around.report_gap(loss_message(partition, resumption.lost))
                if resumption.position is not None and resumption.position.offset == feed.position:
                    feed.seek(*resumption.position)

    def _check_inputs(self, opening: TaskOpening) -> None:
        """Raise StateUnusable if the state comes from a deleted source topic, or an input would be read a second
        time.
        """
        stamped_by_input = {
            topic: stamped for stamped in opening.committed.values() for topic in stamped.inputs
        }
        for partition in opening.inputs:
            topic = partition.topic
            stamped = opening.committed.get(partition, stamped_by_input.get(topic))
            if stamped is None or topic not in stamped.inputs:
                continue
            is_continued = stamped.continues(topic, stamped.inputs[topic], opening.histories[topic])
            if is_continued and partition not in opening.committed:
                problem = f"its offset of {partition} is gone, so it would count that input twice"
            elif not is_continued and topic in self.plan.source_topics and self.plan.stores:
                problem = f"topic {partition.topic} was deleted and created again, and its state is that of the old one"
            else:
                continue
            raise StateUnusable(
                f"task {self.name} cannot go on: {problem}. Set the offset with `rafka group reset-offsets`, "
                "or start anew with `rafka streams reset`"
            )

    def _open_store(self, store: StorePlan, opening: TaskOpening, wall_ms: int) -> None:
        """Begin to restore a store: from its local copy if that is usable, and otherwise from the start of its
        changelog.
        """
        changelog, storage = TopicPartition(store.changelog_topic, self.partition), self._around.storage
        topic_id, position, end = opening.changelogs[changelog]
        stamps = [
            stamped.stamps[store.name]
            for stamped in opening.committed.values()
            if store.name in stamped.stamps
        ]
        for stamped in opening.committed.values():
            if store.name in stamped.stamps:
                _check_stamp(stamped, store, opening.histories[changelog.topic])
        if opening.committed and not (stamps and all(stamp.key_form for stamp in stamps)):
            self._to_rekey.append(store)
        goal = max((stamp.changelog_end for stamp in stamps), default=end)
        if stamps and all(stamp.changelog_id != brief_id(topic_id) for stamp in stamps):
            # A mirror copies offsets and changelogs separately, so after a failover either may be ahead.
            self._moved_ends[changelog], goal = goal, end
        extent = PartitionExtent(topic_id, position, max(end, goal))
        leader_epoch = -1
        if (checkpoint := self._kept_checkpoint(changelog, opening, extent, goal, wall_ms)) is not None:
            position, leader_epoch = checkpoint.offset, checkpoint.leader_epoch
        feed = PartitionFeed(changelog, topic_id, position, extent.end, self._around.codecs, leader_epoch)
        feed.commit_end = self._moved_ends.get(changelog, 0)
        if checkpoint is not None and opening.histories[changelog.topic].earlier_ids:
            # Read at least the marker after the local copy, which a failover may have turned into an abort.
            feed.copy_end, goal = position, max(goal, min(position + 1, end))
        self.restorations.append(StoreRestoration(storage, feed, goal, wall_ms))

    def _kept_checkpoint(
        self,
        changelog: TopicPartition,
        opening: TaskOpening,
        extent: PartitionExtent,
        goal: int,
        wall_ms: int,
    ) -> ChangelogCheckpoint | None:
        """Return the checkpoint of a changelog's local copy if the copy is usable. Otherwise drop the copy."""
        storage, resumption = self._around.storage, opening.copies.get(changelog)
        if (checkpoint := storage.checkpoints.get(changelog)) is None:
            return None
        # Records beyond the committed offsets of another cluster are read again, so that they are reported.
        is_beyond_offsets = checkpoint.offset > self._moved_ends.get(changelog, checkpoint.offset) + 1
        if not is_beyond_offsets and (kept := resumed_checkpoint(checkpoint, resumption, extent, wall_ms)):
            return kept
        # A checkpoint's leader epoch may be outdated, which looks like a truncated log. So a loss is reported only
        # if the copy is also ahead of the commit.
        if resumption is not None and resumption.lost and checkpoint.offset > goal:
            self._around.report_gap(
                f"task {self.name}: the local copy of {changelog} has offsets {resumption.lost.start} to "
                f"{resumption.lost.stop - 1}, which no longer exist, so the copy is built again"
            )
        else:
            self._around.note(f"task {self.name}: the local copy of {changelog} is stale, and is built again")
        storage.drop(changelog)
        return None

    def _report_losses(self) -> None:
        """Report the stores that lack the updates for input which the task will not process again."""
        for store, restoration in zip(self.plan.stores, self.restorations, strict=True):
            feed = restoration.feed
            # The markers that a failover appends may have taken the offsets of lost records.
            failover_epoch = self._failover_epochs.get(store.changelog_topic, 0)
            is_overwritten = 0 < failover_epoch <= feed.at(feed.commit_end).leader_epoch
            if feed.is_commit_aborted:
                loss = f"the transaction that ends at offset {feed.commit_end - 1} of {feed.place} was aborted by"
            elif feed.commit_end > restoration.goal or is_overwritten:
                loss = (
                    f"the last records before offset {feed.commit_end} of {feed.place} no longer exist after"
                )
            else:
                continue
            self._around.report_gap(
                f"{loss} a failover: the store {store.name} lacks the last updates for input that was processed"
            )

    def _report_repeats(self) -> None:
        """Report the stores that already have the updates for input which the task will process again."""
        for restoration in self.restorations:
            changelog = restoration.feed.place
            committed_end = self._moved_ends.get(changelog, restoration.records_end)
            if committed_end < restoration.records_end:
                self._around.report_gap(
                    f"offsets {committed_end} to {restoration.records_end - 1} of {changelog} are newer than the "
                    f"input offsets that were copied before the failover: task {self.name} processes their input twice"
                )

    def _has_state(self) -> bool:
        storage = self._around.storage
        changelogs = (restoration.feed.place for restoration in self.restorations)
        return any(
            changelog in storage.checkpoints and storage.range(changelog, b"", b"\xff", 1)
            for changelog in changelogs
        )

    def run_if_restored(self) -> None:
        """Start an active task whose stores are complete."""
        if (
            self.task
            or self.opening
            or not self.is_active
            or not self._around.global_copies.is_loaded
            or not all(restoration.is_complete for restoration in self.restorations)
        ):
            return
        for restoration in self.restorations:
            restoration.write()
        if self._has_no_offsets and self._has_state():
            self.restorations[0].feed.break_reason = "the offsets must be looked up again, after the state"
            return
        self._report_losses()
        self._report_repeats()
        self._restored = sum(
            restoration.feed.position - restoration.start for restoration in self.restorations
        )
        self.stores = {
            restoration.feed.place: TransactionalStore(self._around.storage, restoration.feed.place)
            for restoration in self.restorations
        }
        self.restorations = []
        stores_by_name = {
            store.name: self.stores[TopicPartition(store.changelog_topic, self.partition)]
            for store in self.plan.stores
        }
        for store in self._to_rekey:
            self.is_touched |= rekey(stores_by_name[store.name], store.layout, store.merge) > 0
        self.task = self._around.new_task(
            self.plan,
            self.partition,
            {**stores_by_name, **self._around.global_copies.stores},
            self._partitions,
        )
        self.task.warn = self._around.note
        self.committed_calls = self.task.pending_calls
        tasks = max(self._partitions[topic] for topic in self.plan.input_topics)
        self.merger = InputMerger(
            self.task, self.plan, tasks, self.inputs, self._progress, self._around.settings
        )

    # ---- running -------------------------------------------------------------------------------------

    def process(self, budget: int) -> int:
        """Process up to `budget` records, and return how many. Raises ProcessingFailed or RegistryUnavailable."""
        assert self.merger is not None
        assert self.task is not None
        count = self.merger.process(max(budget - len(self.task.inbox), 0))
        finished = self.task.finish_calls(budget - count)
        self.task.end_batch()
        self.is_touched |= self.merger.is_touched or finished > 0
        return count + finished

    def take_output(self) -> dict[tuple[str, int], list[OutputRow]]:
        """Return the records that the task has written since the last call."""
        assert self.task is not None
        assert self.merger is not None
        output, marked = self.task.take_output(), self.plan.order.writes
        self.has_output |= bool(output)
        if sent := sum(len(rows) for (topic, _), rows in output.items() if topic in marked):
            self.merger.count_sent(sent)
        return output

    def take_marks(self, now: Now) -> dict[tuple[str, int], list[OutputRow]]:
        """Return the marks (watermark records) that end the task's share of a transaction, for every output
        partition.
        """
        assert self.merger is not None
        self.merger.observe(now)
        rows = {topic: mark.row(self.partition) for topic, mark in self.merger.marks().items()}
        self.has_output |= bool(rows)
        return {
            (topic, partition): [row]
            for topic, row in rows.items()
            for partition in range(self._partitions[topic])
        }

    def seal(self) -> tuple[dict[TopicPartition, int], dict[TopicPartition, Changes]]:
        """End the task's share of a transaction, and return its input offsets and the changes to its stores.

        Both are empty if the task has nothing to commit.
        """
        assert self.task is not None
        assert self.merger is not None
        self.task.flush()
        self.sealed_calls = self.task.pending_calls
        changes = {
            changelog: entries for changelog, store in self.stores.items() if (entries := store.seal())
        }
        offsets, progress = self.merger.offsets(), self.merger.progress()
        # A channel may have advanced although the partition's offset has not, because another channel lags.
        has_moved = any(
            current.ahead != self._progress.get(partition, current).ahead
            for partition, current in progress.items()
            if current.ahead
        )
        self._progress = {
            feed.place: self._with_position(feed, offsets[feed.place], progress[feed.place])
            for feed in self.inputs
        }
        is_idle = not changes and not self.has_output and not has_moved and offsets == self._sealed
        self._sealed = offsets
        self.is_touched = self.has_output = False
        return {} if is_idle else offsets, changes

    def _with_position(self, feed: PartitionFeed, offset: int, progress: InputProgress) -> InputProgress:
        """Add to an input's progress what the next owner needs to notice a restore or a failover."""
        leader_epoch = feed.at(offset + max(progress.ahead, default=0)).leader_epoch
        return progress._replace(at=(offset, leader_epoch), histories=self._histories)

    def metadata(self, ends: Mapping[TopicPartition, int]) -> dict[TopicPartition, str]:
        """Return the metadata to commit with each input offset, given where the transaction's changelog records
        end.
        """
        stamps = {}
        for store in self.plan.stores:
            changelog = TopicPartition(store.changelog_topic, self.partition)
            checkpoint = self._around.storage.checkpoints[changelog]
            stamps[store.name] = stamp_of(store, checkpoint.topic_id, ends.get(changelog, checkpoint.offset))
        inputs = {feed.place.topic: brief_id(feed.topic_id) for feed in self.inputs}
        return {
            partition: metadata_of(stamps, inputs, progress) for partition, progress in self._progress.items()
        }


def _has_failed_over(opening: TaskOpening) -> bool:
    """Return whether an input has failed over to this cluster since the task processed its last record."""
    for (topic, _), stamped in opening.committed.items():
        history = opening.histories[topic]
        if history.has_failed_over_since(stamped.position(topic, history).leader_epoch):
            return True
    return False


def _check_stamp(stamped: StampedOffset, store: StorePlan, history: TopicAncestry) -> None:
    """Raise if the committed offsets belong to a store with another meaning, or to a changelog that was deleted."""
    stamp = stamped.stamps[store.name]
    if not stamp.describes(store):
        raise TopologyChanged(
            f"the store {store.name} holds '{stamp.meaning}', and would be read as '{store.meaning}': "
            "rename it and run `rafka streams upgrade`, or start anew with `rafka streams reset`"
        )
    if not stamped.continues(store.changelog_topic, stamp.changelog_id, history):
        raise StateUnusable(
            f"topic {store.changelog_topic} was deleted, and with it the store {store.name}: "
            "start anew with `rafka streams reset`"
        )
