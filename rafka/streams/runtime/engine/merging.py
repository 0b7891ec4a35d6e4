"""Feeds one task with records and with time, and says in marks how far it has come.

Its inputs are one lane. Only a topic that the task's own output leads to has a lane to itself, since the task would
otherwise wait for itself. Steps that two lanes feed follow the slower one.
"""

from collections import deque
from collections.abc import Mapping, Sequence
from typing import Final

from rafka.client.network.network_client import MS
from rafka.client.offsets import TopicPartition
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
"""With the waits that the settings cause, how long a task that keeps up may go without news of its inputs."""


class InputMerger:
    """feeds: in the order that breaks ties. tasks: how many its subtopology has. found: the last owner's progress."""

    def __init__(
        self,
        task: RecordProcessor,
        plan: SubtopologyPlan,
        tasks: int,
        feeds: Sequence[PartitionFeed],
        found: Mapping[TopicPartition, InputProgress],
        settings: StreamsSettings,
    ) -> None:
        self.plan, self.tasks = plan, tasks
        self.is_touched = False
        """Whether the last `process` may have left something to commit, apart from its records."""
        self._task, self._settings, order = task, settings, plan.order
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
        main = [one for one in self._inputs if one.topic not in order.feedback]
        groups = ([main] if main else []) + [[one] for one in self._inputs if one not in main]
        self._lanes = [InputLane(task, some, settings.idle_ms, is_alone=len(groups) == 1) for some in groups]
        for lane in self._lanes:
            lane.others = [one for one in self._lanes if one is not lane]
        self._resumed = next((one.times for one in found.values() if one.times), None)
        self._at = self._wall_ms = 0
        self._complete_at = self._marked_at = NEVER
        self._lifting = NEVER, NO_TIME
        self._advance = NEVER, NEVER
        """When the first lane last became complete for a further `idle_ms`, and up to which time."""
        self._marked: dict[str, tuple[int, Watermark]] = {}
        """By topic, the steps of its lanes and the watermark at the last mark."""
        self._sent: deque[tuple[int, int]] = deque()
        """Positions that the slowest other task may not have reached, and the records written at each."""
        self._ahead = 0
        self._is_waiting = False
        self._partition = feeds[0].place.partition

    def observe(self, now: Now) -> None:
        """Take the time of the calls that follow."""
        self._at, self._wall_ms = now.mono // MS, now.wall

    def process(self, budget: int) -> int:
        """Process up to `budget` records, and return how many."""
        steps = sum(lane.steps for lane in self._lanes)
        if self._resumed:
            self._task.move_time(TimeResumed(self._resumed))
        done = 0
        for lane in self._lanes[::-1][: len(self._lanes) - self._is_waiting]:
            done += lane.process(budget - done, self._wall_ms)
        has_passed = self._pass_time()
        self.is_touched = (
            has_passed
            or bool(self._resumed)
            or any(lane.has_moved_time for lane in self._lanes)
            or steps != sum(lane.steps for lane in self._lanes)
            or self._has_news()
        )
        self._resumed = None
        for lane in self._lanes:
            lane.has_moved_time = False
        return done

    def _pass_time(self) -> bool:
        """Tell the steps for how long the task has been up to date. Return whether they were told anything."""
        before, settings = self._complete_at, self._settings
        complete_at = self._complete_at = max(self._complete(self._lanes), before)
        if (first_at := self._complete(self._lanes[:1])) >= self._advance[1] + max(settings.idle_ms, 1):
            self._advance = self._at, first_at
        if len(self._lanes) > 1 and complete_at >= self._lifting[0] + settings.idle_ms:
            idle = [lane for lane in self._lanes if lane.active_at < self._lifting[0]]
            for lane in idle:
                lane.lift(self._lifting[1], is_free=len(idle) == len(self._lanes))
            self._lifting = self._at, max(lane.reached for lane in self._lanes)
        if before in (NEVER, complete_at) or not (settings.quiet_ms and self._task.awaits_quiet):
            return False
        early_ms = max(0, *(lane.active_at - before for lane in self._lanes))
        self._task.move_time(TimePassed(complete_at - before, settings.quiet_ms, early_ms))
        return True

    @staticmethod
    def _complete(lanes: Sequence[InputLane]) -> int:
        return min((channel.complete_at for lane in lanes for channel in lane.channels), default=NEVER)

    @property
    def is_level(self) -> bool:
        """Whether no lane holds back the time of a step."""
        return len(self._lanes) == 1 or all(lane.is_free for lane in self._lanes)

    @property
    def awaited(self) -> str:
        """The input that records wait for; "" for none."""
        if self._is_waiting:
            return "slower tasks of its subtopology"
        channel = next(filter(None, (lane.awaited for lane in self._lanes)), None)
        if channel is None:
            return ""
        return str(channel.feed.place) + (f", from task {channel.rank[1]}" if channel.rank[1] >= 0 else "")

    def wall_ms(self) -> int | None:
        """Return the time for wall-clock punctuations: for a task that lags, that up to which it has read its input."""
        if self._complete_at == NEVER:
            return None
        lag_ms, settings = self._at - self._complete_at, self._settings
        is_current = lag_ms <= 3 * settings.fetch_wait_ms + settings.commit_interval_ms
        return self._wall_ms - (0 if is_current else lag_ms)

    # ---- marks -----------------------------------------------------------------------------------------

    def _lanes_of(self, topic: str) -> list[InputLane]:
        reaching = self.plan.order.writes[topic]
        return [lane for lane in self._lanes if any(one.topic in reaching for one in lane.inputs)]

    def _standing(self) -> dict[str, tuple[int, Watermark]]:
        marks = self._task.watermarks().items()
        return {topic: (sum(lane.steps for lane in self._lanes_of(topic)), mark) for topic, mark in marks}

    def _has_news(self) -> bool:
        return bool(self.plan.order.writes) and (
            self._at - self._marked_at >= self._settings.beat_ms or self._standing() != self._marked
        )

    def marks(self) -> dict[str, ProgressMark]:
        """Return, by topic, the marks that are to follow the records written so far."""
        if self._resumed or not self._has_news():
            return {}
        before, self._marked, self._marked_at = self._marked, self._standing(), self._at
        marks = {}
        for topic, (steps, watermark) in self._marked.items():
            lanes = self._lanes_of(topic)
            position = min((lane.reached for lane in lanes), default=NO_TIME)
            is_active = topic not in before or steps != before[topic][0]
            # A task that has none of the inputs in question will never write the topic.
            lag_ms = max(self._at - self._complete(lanes), 0) if lanes else 0
            marks[topic] = ProgressMark(self.tasks, position, *watermark, is_active, lag_ms, self._wall_ms)
        return marks

    def offsets(self) -> dict[TopicPartition, int]:
        """Return the offsets to commit."""
        return {one.feed.place: one.offset for one in self._inputs}

    def progress(self) -> dict[TopicPartition, InputProgress]:
        """Return what is committed with each offset."""
        times = self._resumed or self._task.times()
        pace = self.pace if self.plan.order.writes else None
        return {one.feed.place: InputProgress(one.progress(), times, pace) for one in self._inputs}

    # ---- alignment -------------------------------------------------------------------------------------

    @property
    def pace(self) -> TaskPace:
        """How far it is, for the other tasks of its subtopology.

        It is idle only while news of its inputs keeps coming. That may lag by any time: each task above adds to it.
        """
        lane, settings = self._lanes[0], self._settings
        complete_at = self._complete([lane])
        heard_at = max(complete_at, self._advance[0])
        is_current = self._at - heard_at <= CURRENT_MS + settings.idle_ms + 3 * settings.fetch_wait_ms
        is_idle = is_current and complete_at >= lane.active_at + settings.idle_ms
        return TaskPace(lane.position, is_idle, self._wall_ms)

    def count_sent(self, records: int) -> None:
        """Note records that were written to topics with watermarks."""
        position = self._lanes[0].position
        if self._sent and self._sent[-1][0] >= position:
            position, earlier = self._sent.pop()
        else:
            earlier = 0
        self._sent.append((position, earlier + records))
        self._ahead += records

    @property
    def is_far_out(self) -> bool:
        """Whether it is time to learn how far the other tasks are."""
        return self._is_waiting or 2 * self._ahead > self._settings.ahead_records

    def follow(self, slowest: tuple[int, int] | None) -> None:
        """Take the position and the partition of the slowest other task that is not idle, and wait if it is far."""
        is_behind = slowest is None or (self._lanes[0].position, self._partition) < slowest
        while self._sent and (is_behind or (slowest and (self._sent[0][0], self._partition) < slowest)):
            self._ahead -= self._sent.popleft()[1]
        self._is_waiting = self._ahead > self._settings.ahead_records
