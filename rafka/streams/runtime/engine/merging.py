"""Merges a task's input partitions in event-time order, and sends watermarks to the tasks downstream.

The merging itself is done by lanes (see `lanes.py`). A lane is a group of input partitions that wait for each
other, and normally a task has just one. The exception is a feedback topic: a repartition topic that the task's own
output leads to. It gets a lane to itself, because the task would otherwise wait for records that it has yet to
write. An operator that is fed by two lanes follows the event time of the slower lane.

`InputMerger` runs the lanes, and leaves three other jobs to its parts:

    IdlenessTracker     idleness.py      moves event time on while the inputs are idle
    WatermarkEmitter    watermarks.py    makes the marks (control records) that carry the watermark downstream
    RunAheadLimit       run_ahead.py     pauses a task that is far ahead of the others (watermark alignment)

A "position" is the event time that a lane has reached. A name that ends in `_at` is a local time, in milliseconds
of the monotonic clock.
"""

from collections.abc import Container, Mapping, Sequence

from rafka.client.offsets import TopicPartition
from rafka.core.time_units import MS
from rafka.core.types import Now
from rafka.streams.plan import SubtopologyPlan
from rafka.streams.runtime.engine.channels import FeedChannels
from rafka.streams.runtime.engine.feeds import PartitionFeed
from rafka.streams.runtime.engine.idleness import IdlenessTracker, punctuation_time
from rafka.streams.runtime.engine.lanes import InputLane, RecordProcessor
from rafka.streams.runtime.engine.offsets import InputProgress, TaskPace
from rafka.streams.runtime.engine.run_ahead import RunAheadLimit
from rafka.streams.runtime.engine.settings import StreamsSettings
from rafka.streams.runtime.engine.watermarks import WatermarkEmitter
from rafka.streams.timing.clocks import TimeResumed
from rafka.streams.timing.marks import ProgressMark


class InputMerger:
    """The input side of one running task: its lanes, the watermarks that it sends, and whether it is paused."""

    def __init__(
        self,
        task: RecordProcessor,
        plan: SubtopologyPlan,
        tasks: int,
        feeds: Sequence[PartitionFeed],
        committed: Mapping[TopicPartition, InputProgress],
        settings: StreamsSettings,
    ) -> None:
        """Build the lanes.

        `tasks` is the number of tasks in the subtopology. `feeds` are the input partitions; among records of equal
        time, those of an earlier feed go first. `committed` is the progress that the task's previous owner committed
        with the offsets.
        """
        self.plan = plan
        self.tasks = tasks
        self.is_touched = False
        """Whether the last `process` may have left something to commit, even if it processed no record."""
        self._task = task
        self._settings = settings
        order = plan.order
        self._inputs = [
            FeedChannels(
                feed,
                rank,
                task.clock_of(feed.place.topic),
                committed.get(feed.place, InputProgress()).ahead,
                is_awaited=feed.place.topic in order.awaited,
                is_marked=feed.place.topic in order.marked,
                is_held=feed.place.topic in order.held,
            )
            for rank, feed in enumerate(feeds)
        ]
        self._lanes = _lanes_for(task, self._inputs, order.feedback, settings.idle_ms)
        """The main lane comes first, followed by one lane for each feedback topic."""
        self._idleness = IdlenessTracker(task, self._lanes, settings)
        self._watermarks = WatermarkEmitter(task, plan, tasks, self._lanes, settings.beat_ms)
        self._run_ahead = RunAheadLimit(feeds[0].place.partition, settings.ahead_records)
        self._times_to_restore = next(
            (progress.times for progress in committed.values() if progress.times), None
        )
        """The operators' event times under the previous owner. None once they have been handed to the task."""
        self._now_at = 0
        """The local time of the last `observe`."""
        self._wall_ms = 0
        """The wall-clock time of the last `observe`."""

    def observe(self, now: Now) -> None:
        """Set the current time, which the other methods use until the next call."""
        self._now_at = now.mono // MS
        self._wall_ms = now.wall

    def process(self, budget: int) -> int:
        """Process up to `budget` records, and return how many."""
        taken_before = sum(lane.steps for lane in self._lanes)
        if self._times_to_restore:
            self._task.move_time(TimeResumed(self._times_to_restore))
        processed = 0
        # Feedback lanes go first, and go on while the task waits for slower tasks. Only the main lane pauses.
        runnable_lanes = self._lanes[1:] if self._run_ahead.is_paused else self._lanes
        for lane in reversed(runnable_lanes):
            processed += lane.process(budget - processed, self._wall_ms)
        has_time_passed = self._idleness.advance(self._now_at)
        self.is_touched = (
            has_time_passed
            or bool(self._times_to_restore)
            or any(lane.has_moved_time for lane in self._lanes)
            or taken_before != sum(lane.steps for lane in self._lanes)
            or self._watermarks.is_due(self._now_at)
        )
        self._times_to_restore = None
        for lane in self._lanes:
            lane.has_moved_time = False
        return processed

    @property
    def is_level(self) -> bool:
        """Whether no lane holds back an operator's event time: there is only one lane, or all lanes are idle."""
        return len(self._lanes) == 1 or all(lane.is_free for lane in self._lanes)

    @property
    def awaited(self) -> str:
        """What the task's buffered records are waiting for, in words for its status. Empty if they are not waiting."""
        if self._run_ahead.is_paused:
            return "slower tasks of its subtopology"
        channel = next(filter(None, (lane.awaited for lane in self._lanes)), None)
        if channel is None:
            return ""
        partition = str(channel.feed.place)
        upstream_task = channel.rank[1]
        return f"{partition}, from task {upstream_task}" if upstream_task >= 0 else partition

    def wall_ms(self) -> int | None:
        """Return the time for wall-clock punctuations. See `punctuation_time`."""
        return punctuation_time(self._idleness.complete_at, self._now_at, self._wall_ms, self._settings)

    # ---- what a commit writes --------------------------------------------------------------------------

    def marks(self) -> dict[str, ProgressMark]:
        """Return a mark for each output topic with watermarks, to be written after the records so far.

        The result is empty if no marks are due, or if the task has not yet been given the previous owner's times.
        """
        if self._times_to_restore or not self._watermarks.is_due(self._now_at):
            return {}
        return self._watermarks.emit(self._now_at, self._wall_ms)

    def offsets(self) -> dict[TopicPartition, int]:
        """Return the offsets to commit."""
        return {source.feed.place: source.offset for source in self._inputs}

    def progress(self) -> dict[TopicPartition, InputProgress]:
        """Return the progress to commit with each offset, from which the task's next owner resumes."""
        times = self._times_to_restore or self._task.times()
        pace = self.pace if self.plan.order.writes else None
        return {source.feed.place: InputProgress(source.progress(), times, pace) for source in self._inputs}

    # ---- watermark alignment ---------------------------------------------------------------------------

    @property
    def pace(self) -> TaskPace:
        """The task's position and whether it is idle, for the other tasks of its subtopology to align with."""
        is_idle = self._idleness.is_main_lane_idle(self._now_at)
        return TaskPace(self._lanes[0].position, is_idle, self._wall_ms)

    def count_sent(self, records: int) -> None:
        """Count records that were just written to topics with watermarks, at the main lane's current position."""
        self._run_ahead.count_written(self._lanes[0].position, records)

    @property
    def is_far_out(self) -> bool:
        """Whether the task is paused, or has used half of `ahead_records`, and so needs the other tasks' positions."""
        return self._run_ahead.is_near

    def follow(self, slowest: tuple[int, int] | None) -> None:
        """Pause or resume the main lane, given the position and partition number of the slowest other task."""
        self._run_ahead.compare(self._lanes[0].position, slowest)


def _lanes_for(
    task: RecordProcessor, inputs: Sequence[FeedChannels], feedback_topics: Container[str], idle_ms: int
) -> list[InputLane]:
    """Return a lane for all ordinary inputs, if there are any, followed by one for each feedback topic."""
    ordinary_inputs = [source for source in inputs if source.topic not in feedback_topics]
    groups = [ordinary_inputs] if ordinary_inputs else []
    groups += [[source] for source in inputs if source.topic in feedback_topics]
    lanes = [InputLane(task, group, idle_ms, is_alone=len(groups) == 1) for group in groups]
    for lane in lanes:
        lane.others = [other for other in lanes if other is not lane]
    return lanes
