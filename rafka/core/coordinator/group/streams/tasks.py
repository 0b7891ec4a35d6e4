"""Tasks, the roles in which members run them, and their form in Kafka's messages.

A task is one partition number of a subtopology. Its active replica processes records. Standby and warm-up replicas
only follow its changelog topics.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import Final, Protocol, TypeVar

ACTIVE: Final = 0
STANDBY: Final = 1
WARMUP: Final = 2
TASK_ROLES: Final = (ACTIVE, STANDBY, WARMUP)

TaskId = tuple[str, int]
"""A subtopology's id and a partition number."""
TaskRoles = Mapping[TaskId, int]
"""The tasks of one member, each with its role."""


class SubtopologyTasks(Protocol):
    """The `TaskIds` of any request, response or record."""

    subtopology_id: str
    partitions: list[int]


T = TypeVar("T", bound=SubtopologyTasks)


def roles_of(
    active: Iterable[SubtopologyTasks],
    standby: Iterable[SubtopologyTasks],
    warmup: Iterable[SubtopologyTasks],
) -> dict[TaskId, int]:
    """Combine a message's three lists. A task in several of them gets the role of the first."""
    return {
        (entry.subtopology_id, partition): role
        for role, entries in ((WARMUP, warmup), (STANDBY, standby), (ACTIVE, active))
        for entry in entries
        for partition in entry.partitions
    }


def task_lists(tasks: TaskRoles, entry: Callable[..., T]) -> list[list[T]]:
    """Return the sorted active, standby and warm-up lists of a message. `entry` is the message's `TaskIds` class."""
    lists: list[list[T]] = [[] for _ in TASK_ROLES]
    for (subtopology_id, partition), role in sorted(tasks.items()):
        entries = lists[role]
        if not entries or entries[-1].subtopology_id != subtopology_id:
            entries.append(entry(subtopology_id=subtopology_id))
        entries[-1].partitions.append(partition)
    return lists
