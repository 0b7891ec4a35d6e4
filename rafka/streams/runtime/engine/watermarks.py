"""Makes the marks that carry a task's watermark to the tasks downstream.

A mark is a control record in a repartition topic. Besides the watermark, it says whether the task has had input
since its last mark, and how far the task lags. The readers need both to tell an idle task from a slow one.

A "lane" is a group of the task's inputs that are merged in event-time order. Most tasks have only one.
"""

from collections.abc import Sequence
from typing import NamedTuple

from rafka.streams.plan import SubtopologyPlan
from rafka.streams.runtime.engine.feeds import NEVER
from rafka.streams.runtime.engine.idleness import lanes_complete_at
from rafka.streams.runtime.engine.lanes import InputLane, RecordProcessor
from rafka.streams.timing.clock import NO_TIME, Watermark
from rafka.streams.timing.marks import ProgressMark


class _OutputProgress(NamedTuple):
    """How far a task has come with one output topic."""

    inputs_taken: int
    """The number of records and marks taken from the lanes that lead to the topic."""
    watermark: Watermark


class WatermarkEmitter:
    """Decides when one task sends marks, and what they say. `now_at` is the local time."""

    def __init__(
        self,
        task: RecordProcessor,
        plan: SubtopologyPlan,
        task_count: int,
        lanes: Sequence[InputLane],
        heartbeat_ms: int,
    ) -> None:
        self._task = task
        self._task_count = task_count
        self._heartbeat_ms = heartbeat_ms
        """The longest interval between marks."""
        self._lanes_by_output = {
            output: [lane for lane in lanes if any(source.topic in input_topics for source in lane.inputs)]
            for output, input_topics in plan.order.writes.items()
        }
        """For each output topic that needs watermarks, the lanes whose records can reach it."""
        self._emitted: dict[str, _OutputProgress] = {}
        """The progress that the last marks reported, by output topic."""
        self._emitted_at = NEVER

    def is_due(self, now_at: int) -> bool:
        """Return whether to send marks: the task has made progress, or has sent none for too long."""
        if not self._lanes_by_output:
            return False
        return now_at - self._emitted_at >= self._heartbeat_ms or self._progress() != self._emitted

    def emit(self, now_at: int, wall_ms: int) -> dict[str, ProgressMark]:
        """Return a mark for each output topic that needs watermarks."""
        previous = self._emitted
        self._emitted = self._progress()
        self._emitted_at = now_at
        marks = {}
        for topic, progress in self._emitted.items():
            lanes = self._lanes_by_output[topic]
            position = min((lane.reached for lane in lanes), default=NO_TIME)
            is_active = topic not in previous or progress.inputs_taken != previous[topic].inputs_taken
            # A task that has none of the inputs that lead to the topic will never write it, and so does not lag.
            lag_ms = max(now_at - lanes_complete_at(lanes), 0) if lanes else 0
            marks[topic] = ProgressMark(
                self._task_count, position, *progress.watermark, is_active, lag_ms, wall_ms
            )
        return marks

    def _progress(self) -> dict[str, _OutputProgress]:
        return {
            topic: _OutputProgress(sum(lane.steps for lane in self._lanes_by_output[topic]), watermark)
            for topic, watermark in self._task.watermarks().items()
        }
