"""Restores a task's stores from their changelogs, and checks that they belong to the committed input offsets.

A "feed" buffers the fetched records of one partition. A "stamp" is metadata that is committed with the input
offsets: it names a store's changelog, and the offset up to which that belongs to the commit. A "checkpoint" says
how far the copy of a changelog on the local disk has come.

A "gap" is a report to the user that records were lost or are processed twice, as can happen in a failover to a mirror.
"""

from rafka.client.offsets import TopicPartition
from rafka.client.positions import TopicAncestry
from rafka.streams.plan import StorePlan, SubtopologyPlan
from rafka.streams.runtime.engine.environment import TaskEnvironment
from rafka.streams.runtime.engine.errors import StateUnusable, TopologyChanged
from rafka.streams.runtime.engine.feeds import PartitionFeed
from rafka.streams.runtime.engine.offsets import StampedOffset, brief_id
from rafka.streams.runtime.engine.opening import PartitionExtent, TaskOpening
from rafka.streams.runtime.engine.restoration import StoreRestoration, resumed_checkpoint
from rafka.streams.runtime.engine.storage import (
    ChangelogCheckpoint,
    TransactionalStore,
)


class TaskStateLoader:
    """Brings one task's stores up to its last commit. The engine reads the `restorations` until they are complete."""

    def __init__(
        self, name: str, plan: SubtopologyPlan, partition: int, environment: TaskEnvironment
    ) -> None:
        self.name = name
        self.plan = plan
        self.partition = partition
        self._environment = environment
        self.restorations: list[StoreRestoration] = []
        self._moved_ends: dict[TopicPartition, int] = {}
        """Where each changelog ended when the offsets were committed, if that happened in another cluster."""
        self._failover_epochs: dict[str, int] = {}
        """The `failover_epoch` of each topic, if the inputs have failed over since the offsets were committed."""
        self._restored = 0
        """The changelog offsets that were restored before the task began to run."""
        self._has_no_offsets = False
        self.to_rekey: list[StorePlan] = []
        """The stores that may still have keys in an earlier encoding. They are converted before the task runs."""

    @property
    def restored_offsets(self) -> int:
        return self._restored + sum(
            restoration.feed.position - restoration.start for restoration in self.restorations
        )

    @property
    def total_offsets(self) -> int:
        return self._restored + sum(
            restoration.feed.end - restoration.start for restoration in self.restorations
        )

    def open(self, opening: TaskOpening, wall_ms: int, *, is_active: bool) -> None:
        """Begin to restore each store. Raises StateUnusable or TopologyChanged."""
        self._has_no_offsets = is_active and not opening.committed
        if _has_failed_over(opening):
            self._failover_epochs = {
                topic: history.failover_epoch for topic, history in opening.histories.items()
            }
        for store in self.plan.stores:
            self._open_store(store, opening, wall_ms)
        if self._has_no_offsets and self._has_state():
            raise StateUnusable(
                f"task {self.name} has state, but its offsets are gone, so it would count its input twice: set them "
                "with `rafka group reset-offsets`, or start anew with `rafka streams reset`"
            )

    def finish(self) -> dict[TopicPartition, TransactionalStore] | None:
        """Return the restored stores by changelog, or None if they are not ready."""
        if not all(restoration.is_complete for restoration in self.restorations):
            return None
        for restoration in self.restorations:
            restoration.write()
        if self._has_no_offsets and self._has_state():
            # A broken feed makes the engine reopen the task. `open` then raises if the offsets are still missing.
            self.restorations[0].feed.break_reason = "the offsets must be looked up again, after the state"
            return None
        self._report_losses()
        self._report_repeats()
        self._restored = self.restored_offsets
        changelogs = [restoration.feed.place for restoration in self.restorations]
        self.restorations = []
        return {
            changelog: TransactionalStore(self._environment.storage, changelog) for changelog in changelogs
        }

    def _open_store(self, store: StorePlan, opening: TaskOpening, wall_ms: int) -> None:
        """Begin to restore a store: from its local copy if that is usable, and otherwise from the start of its
        changelog.
        """
        changelog = store.changelog(self.partition)
        storage = self._environment.storage
        topic_id, position, end = opening.changelogs[changelog]
        stamps = []
        for stamped in opening.committed.values():
            if store.name in stamped.stamps:
                _check_stamp(stamped, store, opening.histories[changelog.topic])
                stamps.append(stamped.stamps[store.name])
        has_current_key_encoding = bool(stamps) and all(stamp.key_form for stamp in stamps)
        if opening.committed and not has_current_key_encoding:
            self.to_rekey.append(store)
        goal = max((stamp.changelog_end for stamp in stamps), default=end)
        is_from_other_cluster = stamps and all(stamp.changelog_id != brief_id(topic_id) for stamp in stamps)
        if is_from_other_cluster:
            # A mirror copies offsets and changelogs separately, so after a failover either may be ahead.
            self._moved_ends[changelog] = goal
            goal = end
        extent = PartitionExtent(topic_id, position, max(end, goal))
        leader_epoch = -1
        checkpoint = self._kept_checkpoint(changelog, opening, extent, goal, wall_ms)
        if checkpoint is not None:
            position = checkpoint.offset
            leader_epoch = checkpoint.leader_epoch
        feed = PartitionFeed(
            changelog, topic_id, position, extent.end, self._environment.codecs, leader_epoch
        )
        # The feed checks whether the transaction that ends there is aborted in this cluster.
        feed.commit_end = self._moved_ends.get(changelog, 0)
        # A topic has earlier ids if it is a copy of another, as in a mirror.
        if checkpoint is not None and opening.histories[changelog.topic].earlier_ids:
            # Read at least the marker after the local copy, which a failover may have turned into an abort.
            feed.copy_end = position
            goal = max(goal, min(position + 1, end))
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
        storage = self._environment.storage
        resumption = opening.copies.get(changelog)
        checkpoint = storage.checkpoints.get(changelog)
        if checkpoint is None:
            return None
        # Records beyond the committed offsets of another cluster are read again, so that they are reported.
        # The one offset more is that of the transaction marker.
        is_beyond_offsets = checkpoint.offset > self._moved_ends.get(changelog, checkpoint.offset) + 1
        if not is_beyond_offsets and (kept := resumed_checkpoint(checkpoint, resumption, extent, wall_ms)):
            return kept
        # A checkpoint's leader epoch may be outdated, which looks like a truncated log. So a loss is reported only
        # if the copy is also ahead of the commit.
        if resumption is not None and resumption.lost and checkpoint.offset > goal:
            self._environment.report_gap(
                f"task {self.name}: the local copy of {changelog} has offsets {resumption.lost.start} to "
                f"{resumption.lost.stop - 1}, which no longer exist, so the copy is built again",
                is_harmless=True,
            )
        else:
            self._environment.note(
                f"task {self.name}: the local copy of {changelog} is stale, and is built again"
            )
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
            self._environment.report_gap(
                f"{loss} a failover: the store {store.name} lacks the last updates for input that was processed"
            )

    def _report_repeats(self) -> None:
        """Report the stores that already have the updates for input which the task will process again."""
        for restoration in self.restorations:
            changelog = restoration.feed.place
            committed_end = self._moved_ends.get(changelog, restoration.records_end)
            if committed_end < restoration.records_end:
                self._environment.report_gap(
                    f"offsets {committed_end} to {restoration.records_end - 1} of {changelog} are newer than the "
                    f"input offsets that were copied before the failover: task {self.name} processes their input twice"
                )

    def _has_state(self) -> bool:
        storage = self._environment.storage
        changelogs = (restoration.feed.place for restoration in self.restorations)
        return any(
            changelog in storage.checkpoints and storage.range(changelog, b"", b"\xff", 1)
            for changelog in changelogs
        )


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
