"""Opens, restores and closes an instance's replicas so that they match the group's assignment.

A "replica" is this instance's copy of a task, either active or standby. A "restoration" rebuilds one of its stores from
the store's changelog. An active replica starts to run when all its stores are restored.
"""

from typing import Final

from rafka.client.errors import Closed
from rafka.client.network.script_runner import ScriptRunner
from rafka.client.offsets import TopicPartition
from rafka.core.coordinator.group.streams.tasks import ACTIVE, TaskId
from rafka.core.time_units import MS
from rafka.core.types import MonoNs, Now
from rafka.streams.calls.queue import CallQueue, PendingCall
from rafka.streams.plan import TopologyPlan
from rafka.streams.runtime.engine.environment import TaskEnvironment
from rafka.streams.runtime.engine.membership import StreamsMembership
from rafka.streams.runtime.engine.replica import TaskReplica
from rafka.streams.runtime.engine.restoration import StoreRestoration

STANDBY_WRITE_MS: Final = 1_000


class AssignedTasks:
    """The replicas of one instance, and the calls of async functions that they have made."""

    def __init__(
        self,
        plan: TopologyPlan,
        member: StreamsMembership,
        scripts: ScriptRunner,
        environment: TaskEnvironment,
    ) -> None:
        self.replicas: dict[TaskId, TaskReplica] = {}
        self.calls = CallQueue()
        self._cancelled_calls: list[PendingCall] = []
        self._plan = plan
        self._subtopologies = {subtopology.id: subtopology for subtopology in plan.subtopologies}
        self._member = member
        self._scripts = scripts
        self._environment = environment
        self._are_given_up = False
        self._standby_write_due = MonoNs(0)

    def running(self) -> list[TaskReplica]:
        """Return the tasks that may take more records."""
        return [
            replica
            for task_id, replica in self.replicas.items()
            if replica.task is not None and self._is_assigned_as_active(task_id)
        ]

    def dirty(self) -> list[TaskReplica]:
        """Return the tasks that have work to commit."""
        return [replica for replica in self.replicas.values() if replica.is_dirty]

    def revoked(self) -> list[TaskReplica]:
        """Return the active tasks that the group wants back."""
        return [
            replica
            for task_id, replica in self.replicas.items()
            if replica.is_active and not self._is_assigned_as_active(task_id)
        ]

    def held(self) -> list[TaskId]:
        """Return the active tasks that the group must not give to another member yet."""
        if self._are_given_up:
            return []
        return [task_id for task_id, replica in self.replicas.items() if replica.is_active]

    def _is_assigned_as_active(self, task_id: TaskId) -> bool:
        return self._member.target.get(task_id) == ACTIVE

    # ---- opening and closing -------------------------------------------------------------------------

    def open_assigned(self, now: Now, *, has_producer_epoch: bool) -> None:
        """Begin to open the newly assigned tasks. Active ones must wait until the instance has a producer epoch."""
        for task_id, role in self._member.target.items():
            is_active = role == ACTIVE
            if task_id in self.replicas or (is_active and not has_producer_epoch):
                continue
            subtopology_id, partition = task_id
            subtopology = self._subtopologies[subtopology_id]
            replica = TaskReplica(subtopology, partition, self._environment, is_active=is_active)
            replica.opening = self._scripts.run(replica.look_up(), now, f"opening task {replica.name}")
            self.replicas[task_id] = replica

    def finish_opening(self, now: Now) -> None:
        """Open the tasks whose offsets have been looked up."""
        for replica in self.replicas.values():
            if replica.opening is not None and replica.opening.is_done:
                replica.open(replica.opening.result(), now.wall)

    def close_unassigned(self, committing: list[TaskReplica]) -> None:
        """Close the tasks that are no longer assigned in their role, once their work is committed."""
        for task_id, replica in list(self.replicas.items()):
            is_assigned = task_id in self._member.target
            has_same_role = self._is_assigned_as_active(task_id) == replica.is_active
            if is_assigned and has_same_role:
                continue
            if not replica.is_dirty and replica not in committing:
                self.close(task_id)
                self._member.report_soon()

    def give_up_active(self) -> None:
        """Let the group reassign tasks that cannot be closed yet. `close_active` must follow before any commit."""
        self._are_given_up = True

    def close_active(self) -> None:
        """Close the active tasks, and lose their uncommitted work."""
        for task_id, replica in list(self.replicas.items()):
            if replica.is_active:
                self.close(task_id)
        self._are_given_up = False

    def close(self, task_id: TaskId) -> None:
        replica = self.replicas.pop(task_id)
        if replica.opening is not None:
            self._scripts.stop(replica.opening, Closed("the task was closed"))
        if replica.task is not None:
            self._cancelled_calls += self.calls.drop(replica.task.inbox)
        for restoration in replica.loader.restorations:
            restoration.write()

    def discard_all(self) -> None:
        """Forget all tasks without writing anything."""
        self.replicas = {}

    def take_cancelled_calls(self) -> list[PendingCall]:
        """Return the started calls of the tasks that have been closed since the last time."""
        cancelled = self._cancelled_calls
        self._cancelled_calls = []
        return cancelled

    # ---- local state ---------------------------------------------------------------------------------

    def restore(self, records_max: int, now: Now) -> int:
        """Restore from the changelogs, and return the number of records that were read.

        Active tasks go first. Among them, the store that has gathered most goes first, so that writes are few and
        large: each write may touch all of a store's pages.
        """
        active = self._restorations(is_active=True)
        standby = self._restorations(is_active=False)
        restorations = sorted(active, key=_size_bytes, reverse=True)
        restorations += sorted(standby, key=_size_bytes, reverse=True)
        record_count = 0
        for restoration in restorations:
            record_count += restoration.read(records_max - record_count)
        if sum(map(_size_bytes, restorations)) > self._environment.settings.restore_bytes:
            largest = max(restorations, key=_size_bytes)
            largest.write()
        if self._standby_write_due <= now.mono:
            self._standby_write_due = MonoNs(now.mono + STANDBY_WRITE_MS * MS)
            for restoration in standby:
                if not restoration.is_written and restoration.is_complete:
                    restoration.write()
        for replica in list(self.replicas.values()):
            replica.run_if_restored()
        return record_count

    @property
    def due(self) -> MonoNs | None:
        """When the standby tasks must write what they have restored, if there is anything."""
        if all(restoration.is_written for restoration in self._restorations(is_active=False)):
            return None
        return self._standby_write_due

    def _restorations(self, *, is_active: bool) -> list[StoreRestoration]:
        replicas = [replica for replica in self.replicas.values() if replica.is_active == is_active]
        return [restoration for replica in replicas for restoration in replica.loader.restorations]

    def stored_offsets(self) -> dict[TaskId, int]:
        """Return the sum of the changelog offsets on this disk for each task, which the group's assignor considers."""
        subtopology_of = {
            store.changelog_topic: self._subtopologies[store.subtopology]
            for store in self._plan.stores.values()
        }
        sums: dict[TaskId, int] = {}
        for (topic, partition), checkpoint in self._environment.storage.checkpoints.items():
            if subtopology := subtopology_of.get(topic):
                task_id = (
                    subtopology.id,
                    partition if subtopology.only_task is None else subtopology.only_task,
                )
                sums[task_id] = sums.get(task_id, 0) + checkpoint.offset
        return sums

    def state_in_use(self) -> set[TopicPartition]:
        """Return the partitions of changelogs and global tables whose local state must be kept."""
        stored = self._environment.storage.checkpoints
        if not self._member.target:  # without an assignment, it is unknown which state will be needed
            return set(stored)
        used = {partition for partition in stored if partition.topic in self._plan.global_tables}
        for subtopology_id, index in (*self.replicas, *self._member.target):
            for store in self._subtopologies[subtopology_id].stores:
                used.add(store.changelog(index))
        return used


def _size_bytes(restoration: StoreRestoration) -> int:
    return restoration.size_bytes
