"""Watermark alignment (Flink's FLIP-182): a task that is far ahead of the others in event time pauses.

What such a task writes cannot be processed until the slowest task has come as far, so the tasks downstream would
have to keep it in memory.

A task compares itself only with the tasks of its own subtopology. Those on other instances publish their position
and idleness (a `TaskPace`) in the metadata of their committed offsets. The slowest task never waits, and no task
waits for one downstream, so the waits cannot form a cycle.

A task's `InputMerger` merges its inputs by event time, and is the part that pauses.
"""

from collections.abc import Mapping, Sequence
from typing import Final

from rafka.client.group.coordinator import CoordinatorClient
from rafka.client.network.script_runner import ScriptRunner
from rafka.client.offsets import TopicPartition
from rafka.client.outputs import Pending
from rafka.core.coordinator.group.streams.tasks import TaskId
from rafka.core.time_units import MS
from rafka.core.types import MonoNs, Now
from rafka.streams.plan import SubtopologyPlan
from rafka.streams.runtime.engine.feeds import NEVER
from rafka.streams.runtime.engine.merging import InputMerger
from rafka.streams.runtime.engine.offsets import StampedOffset, TaskPace, committed_offsets
from rafka.streams.runtime.engine.settings import StreamsSettings
from rafka.streams.timing.clock import NO_TIME

_UNKNOWN: Final = TaskPace(NO_TIME, is_idle=False, wall_ms=0)
_MISSED_BEATS: Final = 4
"""After this many intervals between a task's watermarks (`beat_ms`) without news, it no longer counts as idle."""


class TaskAlignment:
    """Decides which of an instance's tasks pause, and fetches the positions of other instances' tasks for that."""

    def __init__(self, group: CoordinatorClient, scripts: ScriptRunner, settings: StreamsSettings) -> None:
        self._group = group
        self._scripts = scripts
        self._settings = settings
        self._paces: dict[TaskId, tuple[TaskPace, int]] = {}
        """The last pace that each task of another instance has committed, and the local time at which it was first
        seen.
        """
        self._asking: Pending[dict[TopicPartition, StampedOffset]] | None = None
        """The OffsetFetch that is in flight."""
        self._asked: dict[TopicPartition, TaskId] = {}
        """The partitions in that request, each with its task."""
        self._asked_at = NEVER
        self._is_wanted = False

    @property
    def due(self) -> MonoNs | None:
        """When to send the next OffsetFetch.

        This needs a timer: a paused task has full feeds, so no fetch response would wake the engine.
        """
        is_due = self._is_wanted and self._asking is None
        return MonoNs((self._asked_at + self._settings.commit_interval_ms) * MS) if is_due else None

    def rest(self) -> None:
        """Send no more requests until the next `align`."""
        self._is_wanted = False

    def align(self, mergers: Mapping[TaskId, InputMerger], now: Now) -> None:
        """Tell the tasks that may be too far ahead where the slowest other task of their subtopology is."""
        now_ms = now.mono // MS
        self._take_answer(now_ms)
        wanted: dict[TopicPartition, TaskId] = {}
        # Only a subtopology with a task that is paused, or close to its limit, needs to be compared.
        subtopologies = {merger.plan.id: merger.plan for merger in mergers.values() if merger.is_far_out}
        for subtopology in subtopologies.values():
            local_mergers = {task: merger for task, merger in mergers.items() if task[0] == subtopology.id}
            tasks = [
                (subtopology.id, number)
                for number in range(max(merger.tasks for merger in local_mergers.values()))
            ]
            paces = {
                task[1]: local_mergers[task].pace if task in local_mergers else self._pace(task, now_ms)
                for task in tasks
            }
            # Two are kept, since the slowest task itself is compared with the second slowest.
            busy_tasks = [(pace.position, number) for number, pace in paces.items() if not pace.is_idle]
            slowest = sorted(busy_tasks)[:2]
            for (_, number), merger in local_mergers.items():
                others = [(position, other) for position, other in slowest if other != number]
                merger.follow(others[0] if others else None)
            wanted |= self._places(subtopology, [task for task in tasks if task not in local_mergers])
        self._is_wanted = bool(wanted)
        if wanted and self._asking is None and now_ms - self._asked_at >= self._settings.commit_interval_ms:
            steps = self._group.once(lambda: committed_offsets(self._group, wanted, require_stable=False))
            limit_ms = self._settings.transaction_timeout_ms
            self._asking = self._scripts.run(steps, now, "asking how far other tasks are", limit_ms)
            self._asked = wanted
            self._asked_at = now_ms

    def _places(self, subtopology: SubtopologyPlan, tasks: Sequence[TaskId]) -> dict[TopicPartition, TaskId]:
        """Return an input partition for each task. The input with most partitions is used, as it has one for every
        task.
        """
        counts = self._group.cluster.topology.counts(subtopology.input_topics)
        widest = max(counts, key=counts.__getitem__, default=None)
        return {TopicPartition(widest, task[1]): task for task in tasks} if widest else {}

    def _pace(self, task: TaskId, now_ms: int) -> TaskPace:
        """Return the last known pace of a task on another instance."""
        pace, heard_at = self._paces.get(task, (_UNKNOWN, NEVER))
        is_fresh = now_ms - heard_at <= _MISSED_BEATS * (
            self._settings.beat_ms + self._settings.fetch_wait_ms
        )
        return pace if is_fresh else pace._replace(is_idle=False)

    def _take_answer(self, now_ms: int) -> None:
        if self._asking is None or not self._asking.is_done:
            return
        asking = self._asking
        self._asking = None
        if asking.error is not None:
            return
        for partition, committed in asking.result().items():
            task = self._asked[partition]
            pace = committed.progress.pace
            known_pace = self._paces[task][0] if task in self._paces else None
            if pace is not None and pace != known_pace:
                self._paces[task] = pace, now_ms
