"""Merges a task's input partitions in event-time order, and sends watermarks to the tasks downstream.

The merging itself is done by lanes (see `lanes.py`). A lane is a group of input partitions that wait for each
other, and normally a task has just one. The exception is a feedback topic: a repartition topic that the task's own
output leads to. It gets a lane to itself, because the task would otherwise wait for records that it has yet to
write. An operator that is fed by two lanes follows the event time of the slower lane.

Besides running the lanes, `InputMerger` has three jobs:

- Idleness. It tells the operators for how long the task has been caught up, so that windows close although no more
  records come. It also keeps an idle lane from holding back the other lanes.
- Watermarks. At a commit it makes a mark for each repartition topic that needs one. A mark is a control record that
  carries the task's watermark, and says whether the task is idle.
- Watermark alignment. It pauses a task that has run too far ahead of the other tasks of its subtopology (see
  `alignment.py`).

A "position" is the event time that a lane has reached. A name that ends in `_at` is a local time, in milliseconds
of the monotonic clock. An input is "complete" up to a local time if all records that were written to it before then
have been processed.
"""

from collections import deque
from collections.abc import Mapping, Sequence
from typing import Final

from rafka.client.offsets import TopicPartition
from rafka.core.time_units import MS
from rafka.core.types import Now
from rafka.streams.plan import SubtopologyPlan
from rafka.streams.runtime.engine.channels import FeedChannels
from rafka.streams.runtime.engine.feeds import NEVER, PartitionFeed
from rafka.streams.runtime.engine.lanes import InputLane, RecordProcessor
from rafka.streams.runtime.engine.offsets import InputProgress, TaskPace
from rafka.streams.runtime.engine.settings import StreamsSettings
from rafka.streams.timing.clock import NO_TIME, Watermark
from rafka.streams.timing.clocks import TimePassed, TimeResumed
from rafka.streams.timing.marks import ProgressMark

CURRENT_MS: Final = 2_000
"""How long a task that keeps up may go without news of its inputs, on top of the waits that the settings cause."""


class InputMerger:
    """The input side of one running task: its lanes, the watermarks that it sends, and whether it is paused."""

    def __init__(
        self,
        task: RecordProcessor,
        plan: SubtopologyPlan,
        tasks: int,
        feeds: Sequence[PartitionFeed],
        found: Mapping[TopicPartition, InputProgress],
        settings: StreamsSettings,
    ) -> None:
        """Build the lanes.

        `tasks` is the number of tasks in the subtopology. `feeds` are the input partitions; among records of equal
        time, those of an earlier feed go first. `found` is the progress that the task's previous owner committed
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
                found.get(feed.place, InputProgress()).ahead,
                is_awaited=feed.place.topic in order.awaited,
                is_marked=feed.place.topic in order.marked,
                is_held=feed.place.topic in order.held,
            )
            for rank, feed in enumerate(feeds)
        ]
        main_inputs = [source for source in self._inputs if source.topic not in order.feedback]
        groups = [main_inputs] if main_inputs else []
        groups += [[source] for source in self._inputs if source not in main_inputs]
        self._lanes = [
            InputLane(task, group, settings.idle_ms, is_alone=len(groups) == 1) for group in groups
        ]
        """The main lane comes first, followed by one lane for each feedback topic."""
        for lane in self._lanes:
            lane.others = [other for other in self._lanes if other is not lane]
        self._resumed = next((progress.times for progress in found.values() if progress.times), None)
        """The operators' times under the previous owner. None once they have been handed to the task."""
        self._at = 0
        """The local time of the last `observe`."""
        self._wall_ms = 0
        self._complete_at = NEVER
        """The local time up to which all inputs are complete. It never goes back."""
        self._marked_at = NEVER
        """When the last marks were made."""
        self._lifting = NEVER, NO_TIME
        """When the lanes were last checked for idleness, and the highest position that a lane had reached by then."""
        self._advance = NEVER, NEVER
        """When the main lane last became complete for a further `idle_ms`, and up to which local time."""
        self._marked: dict[str, tuple[int, Watermark]] = {}
        """For each output topic, as of its last mark: how many records and marks its lanes had taken, and the
        watermark.
        """
        self._sent: deque[tuple[int, int]] = deque()
        """Positions that the slowest other task may not have reached, each with the number of records written
        there.
        """
        self._ahead = 0
        """The total number of records in `_sent`. The tasks downstream have to buffer these."""
        self._is_waiting = False
        """Whether the main lane is paused, because this task is too far ahead of the slowest other task."""
        self._partition = feeds[0].place.partition

    def observe(self, now: Now) -> None:
        """Set the current time, which the other methods use until the next call."""
        self._at = now.mono // MS
        self._wall_ms = now.wall

    def process(self, budget: int) -> int:
        """Process up to `budget` records, and return how many."""
        taken_before = sum(lane.steps for lane in self._lanes)
        if self._resumed:
            self._task.move_time(TimeResumed(self._resumed))
        processed = 0
        # Feedback lanes go first, and go on while the task waits for slower tasks. Only the main lane pauses.
        runnable_lanes = self._lanes[1:] if self._is_waiting else self._lanes
        for lane in reversed(runnable_lanes):
            processed += lane.process(budget - processed, self._wall_ms)
        has_time_passed = self._pass_time()
        self.is_touched = (
            has_time_passed
            or bool(self._resumed)
            or any(lane.has_moved_time for lane in self._lanes)
            or taken_before != sum(lane.steps for lane in self._lanes)
            or self._has_news()
        )
        self._resumed = None
        for lane in self._lanes:
            lane.has_moved_time = False
        return processed

    def _pass_time(self) -> bool:
        """Advance event time where inputs are idle. Return whether the operators were told that time has passed."""
        settings = self._settings
        previous_complete_at = self._complete_at
        complete_at = max(self._complete(self._lanes), previous_complete_at)
        self._complete_at = complete_at

        # Note that news of the main lane's inputs is still coming in. `pace` needs this to call the task idle.
        main_complete_at = self._complete(self._lanes[:1])
        if main_complete_at >= self._advance[1] + max(settings.idle_ms, 1):
            self._advance = self._at, main_complete_at

        # A lane that has had nothing since the last check must not hold back the operators that it shares with
        # other lanes. It lets them advance to the position that the fastest lane had reached at that check.
        checked_at, fastest_position = self._lifting
        if len(self._lanes) > 1 and complete_at >= checked_at + settings.idle_ms:
            idle_lanes = [lane for lane in self._lanes if lane.active_at < checked_at]
            for lane in idle_lanes:
                lane.lift(fastest_position, is_free=len(idle_lanes) == len(self._lanes))
            self._lifting = self._at, max(lane.reached for lane in self._lanes)

        # Only the time for which the inputs are known to be complete counts as silence. If the clock counted, a
        # task that lags would close windows whose records it has not read yet.
        if previous_complete_at in (NEVER, complete_at):
            return False
        if not (settings.quiet_ms and self._task.awaits_quiet):
            return False
        early_ms = max(0, *(lane.active_at - previous_complete_at for lane in self._lanes))
        self._task.move_time(TimePassed(complete_at - previous_complete_at, settings.quiet_ms, early_ms))
        return True

    @staticmethod
    def _complete(lanes: Sequence[InputLane]) -> int:
        """Return the local time up to which all channels of these lanes are complete."""
        return min((channel.complete_at for lane in lanes for channel in lane.channels), default=NEVER)

    @property
    def is_level(self) -> bool:
        """Whether no lane holds back an operator's event time: there is only one lane, or all lanes are idle."""
        return len(self._lanes) == 1 or all(lane.is_free for lane in self._lanes)

    @property
    def awaited(self) -> str:
        """What the task's buffered records are waiting for, in words for its status. Empty if they are not waiting."""
        if self._is_waiting:
            return "slower tasks of its subtopology"
        channel = next(filter(None, (lane.awaited for lane in self._lanes)), None)
        if channel is None:
            return ""
        partition = str(channel.feed.place)
        upstream_task = channel.rank[1]
        return f"{partition}, from task {upstream_task}" if upstream_task >= 0 else partition

    def wall_ms(self) -> int | None:
        """Return the time for wall-clock punctuations, or None while it is unknown how far the inputs are complete.

        For a task that lags, this is not the current time, but the time up to which it has read its input.
        """
        if self._complete_at == NEVER:
            return None
        settings = self._settings
        lag_ms = self._at - self._complete_at
        is_current = lag_ms <= 3 * settings.fetch_wait_ms + settings.commit_interval_ms
        return self._wall_ms - (0 if is_current else lag_ms)

    # ---- marks -----------------------------------------------------------------------------------------

    def _lanes_of(self, topic: str) -> list[InputLane]:
        """Return the lanes whose records can reach an output topic."""
        input_topics = self.plan.order.writes[topic]
        return [lane for lane in self._lanes if any(source.topic in input_topics for source in lane.inputs)]

    def _standing(self) -> dict[str, tuple[int, Watermark]]:
        """Return for each output topic how many records and marks its lanes have taken, and its current watermark."""
        watermarks = self._task.watermarks().items()
        return {
            topic: (sum(lane.steps for lane in self._lanes_of(topic)), watermark)
            for topic, watermark in watermarks
        }

    def _has_news(self) -> bool:
        """Return whether marks are due: the task has made progress, or has sent none for `beat_ms`."""
        return bool(self.plan.order.writes) and (
            self._at - self._marked_at >= self._settings.beat_ms or self._standing() != self._marked
        )

    def marks(self) -> dict[str, ProgressMark]:
        """Return a mark for each output topic with watermarks, to be written after the records so far.

        The result is empty if no marks are due, or if the task has not yet been given the previous owner's times.
        """
        if self._resumed or not self._has_news():
            return {}
        previous = self._marked
        self._marked = self._standing()
        self._marked_at = self._at
        marks = {}
        for topic, (taken, watermark) in self._marked.items():
            lanes = self._lanes_of(topic)
            position = min((lane.reached for lane in lanes), default=NO_TIME)
            is_active = topic not in previous or taken != previous[topic][0]
            # A task that has none of the inputs in question will never write the topic.
            lag_ms = max(self._at - self._complete(lanes), 0) if lanes else 0
            marks[topic] = ProgressMark(self.tasks, position, *watermark, is_active, lag_ms, self._wall_ms)
        return marks

    def offsets(self) -> dict[TopicPartition, int]:
        """Return the offsets to commit."""
        return {source.feed.place: source.offset for source in self._inputs}

    def progress(self) -> dict[TopicPartition, InputProgress]:
        """Return the progress to commit with each offset, from which the task's next owner resumes."""
        times = self._resumed or self._task.times()
        pace = self.pace if self.plan.order.writes else None
        return {source.feed.place: InputProgress(source.progress(), times, pace) for source in self._inputs}

    # ---- alignment -------------------------------------------------------------------------------------

    @property
    def pace(self) -> TaskPace:
        """The task's position and whether it is idle, for the other tasks of its subtopology to align with.

        A task counts as idle only while news of its inputs keeps coming in. The news itself may be of any age,
        because each upstream task adds a delay.
        """
        lane = self._lanes[0]
        settings = self._settings
        complete_at = self._complete([lane])
        heard_at = max(complete_at, self._advance[0])
        is_current = self._at - heard_at <= CURRENT_MS + settings.idle_ms + 3 * settings.fetch_wait_ms
        is_idle = is_current and complete_at >= lane.active_at + settings.idle_ms
        return TaskPace(lane.position, is_idle, self._wall_ms)

    def count_sent(self, records: int) -> None:
        """Count records that were just written to topics with watermarks, at the main lane's current position."""
        position = self._lanes[0].position
        if self._sent and self._sent[-1][0] >= position:
            position, earlier_records = self._sent.pop()
        else:
            earlier_records = 0
        self._sent.append((position, earlier_records + records))
        self._ahead += records

    @property
    def is_far_out(self) -> bool:
        """Whether the task is paused, or has used half of `ahead_records`, and so needs the other tasks' positions."""
        return self._is_waiting or 2 * self._ahead > self._settings.ahead_records

    def follow(self, slowest: tuple[int, int] | None) -> None:
        """Pause the main lane if more than `ahead_records` records were written ahead of the slowest other task.

        `slowest` is the position and the partition number of the slowest other task that is not idle, or None if
        there is no such task. The partition number breaks ties, so that two tasks never wait for each other.
        """
        is_slowest = slowest is None or (self._lanes[0].position, self._partition) < slowest
        # Forget the records that the slowest task has passed. If this task is the slowest, none is ahead.
        while self._sent and (is_slowest or (slowest and (self._sent[0][0], self._partition) < slowest)):
            self._ahead -= self._sent.popleft()[1]
        self._is_waiting = self._ahead > self._settings.ahead_records
