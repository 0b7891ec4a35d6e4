"""The sticky task assignor: an even assignment that moves as little state as it can.

Members are the threads of an application's processes. Their numbers of active tasks differ by one at most. Within
that bound a task stays with its member, or else goes to a member that has a copy of its state. A stateful task also
gets standby replicas, and no process has two replicas of one task, because its threads share a state directory.

Source: `StickyTaskAssignor` of Kafka 4.4, which also makes no warm-up tasks and ignores client tags.
"""

import heapq
from collections.abc import Collection, Iterable, Mapping, Sequence

from rafka.core.coordinator.group.streams.tasks import ACTIVE, STANDBY, TaskId, TaskRoles
from rafka.core.shape import value


@value
class TaskCandidate:
    """A member as the assignor sees it."""

    process_id: str
    previous: TaskRoles
    offsets: Mapping[TaskId, int]
    """How much of each task's changelogs the member has on its disk."""


def assign_tasks(
    members: Mapping[str, TaskCandidate],
    task_counts: Mapping[str, int],
    stateful: Collection[str],
    standby_replicas: int,
) -> dict[str, dict[TaskId, int]]:
    """Return the tasks of each member, with their roles.

    `task_counts` is the number of tasks of each subtopology, and `stateful` names the subtopologies with
    changelogs.
    """
    if not members:
        return {}
    # In this order, a member that must give up tasks keeps some of every subtopology.
    by_partition = sorted((index, name) for name, count in task_counts.items() for index in range(count))
    tasks = [(name, index) for index, name in by_partition]
    placement, holders = _TaskPlacement(members), _holders(members)
    owners = {
        task: [member_id]
        for member_id, member in members.items()
        for task, role in member.previous.items()
        if role == ACTIVE
    }
    placement.place(tasks, ACTIVE, [owners, holders])
    standby_replicas = min(standby_replicas, len({member.process_id for member in members.values()}) - 1)
    placement.place([task for task in tasks if task[0] in stateful] * standby_replicas, STANDBY, [holders])
    return placement.assignment


def _holders(members: Mapping[str, TaskCandidate]) -> dict[TaskId, list[str]]:
    """Return the members that have state of each task, the most recent state first."""
    # Members that run the task come first, the active one before standbys. Then the higher changelog offset wins.
    ranked = sorted(
        (
            task not in member.previous,
            member.previous.get(task, 0),
            -member.offsets.get(task, 0),
            member_id,
            task,
        )
        for member_id, member in members.items()
        for task in {**member.previous, **member.offsets}
    )
    holders: dict[TaskId, list[str]] = {}
    for _, _, _, member_id, task in ranked:
        holders.setdefault(task, []).append(member_id)
    return holders


class _TaskPlacement:
    """An assignment under construction."""

    def __init__(self, members: Mapping[str, TaskCandidate]) -> None:
        self.assignment: dict[str, dict[TaskId, int]] = {member_id: {} for member_id in sorted(members)}
        self._members = members
        self._on_process: set[tuple[TaskId, str]] = set()
        """The task and the process id of each replica that has been placed."""

    def place(
        self, tasks: Sequence[TaskId], role: int, preferences: Iterable[Mapping[TaskId, list[str]]]
    ) -> None:
        """Place one replica for each entry of `tasks`: on a preferred member that has room, or else on the least
        loaded.
        """
        # Every member may have `share` replicas, and `spare` members may have one more.
        share, spare = divmod(len(self._on_process) + len(tasks), len(self._members))
        spare -= sum(len(assigned) > share for assigned in self.assignment.values())
        for preferred in preferences:
            unplaced: list[TaskId] = []
            for task in tasks:
                for member_id in preferred.get(task, ()):
                    load = len(self.assignment[member_id])
                    limit = share + 1 if spare > 0 else share
                    if load < limit and self._may_run(member_id, task):
                        if load == share:
                            spare -= 1
                        self._add(member_id, task, role)
                        break
                else:
                    unplaced.append(task)
            tasks = unplaced
        self._spread(sorted(tasks), role)

    def _spread(self, tasks: Iterable[TaskId], role: int) -> None:
        """Give each task to the least loaded member that may run it. Among equals, the processes take turns."""
        by_process: dict[str, list[tuple[int, int, str]]] = {}
        # Each process has a heap of its members as (load, turn, member id).
        for member_id, assigned in self.assignment.items():
            threads = by_process.setdefault(self._members[member_id].process_id, [])
            heapq.heappush(threads, (len(assigned), len(threads), member_id))
        # A heap of heaps, which compare by their least loaded members.
        processes = sorted(by_process.values())
        for task in tasks:
            # Take processes off the heap until the least loaded member of one may run the task.
            taken = []
            while True:
                threads = heapq.heappop(processes)
                taken.append(threads)
                load, turn, member_id = threads[0]
                if self._may_run(member_id, task):
                    break
            heapq.heapreplace(threads, (load + 1, turn, member_id))
            self._add(member_id, task, role)
            for threads in taken:
                heapq.heappush(processes, threads)

    def _may_run(self, member_id: str, task: TaskId) -> bool:
        return (task, self._members[member_id].process_id) not in self._on_process

    def _add(self, member_id: str, task: TaskId, role: int) -> None:
        self.assignment[member_id][task] = role
        self._on_process.add((task, self._members[member_id].process_id))
