"""The input side of an undivided task, which reads all partitions of its topics and commits only at cuts.

A *cut* is a set of input offsets that belong together, such as those between two transactions of a captured database.
The task processes its input from one cut to the next, and commits nothing in between. So its output shows only states
that its source has had. If the way to the next cut is too long for one transaction, the task commits before it gets
there, and is *catching up* until it has reached a current cut.

A name that ends in `_at` is a local time, in milliseconds of the monotonic clock.
"""

from bisect import bisect_left
from collections.abc import Mapping, Sequence
from operator import itemgetter
from typing import Final, NamedTuple, Protocol

from rafka.client.cuts import CutLabel
from rafka.client.offsets import TopicPartition
from rafka.core.time_units import MS
from rafka.core.types import Now
from rafka.streams.plan import SubtopologyPlan
from rafka.streams.runtime.engine.feeds import NEVER, OFFSET, PartitionFeed
from rafka.streams.runtime.engine.idleness import punctuation_time
from rafka.streams.runtime.engine.offsets import InputProgress
from rafka.streams.runtime.engine.settings import StreamsSettings
from rafka.streams.task import StreamTask
from rafka.streams.timing.clocks import TimeIdle, TimePassed, TimeResumed

CUT_BYTES: Final = 256 << 20
"""The size of output and changed state up to which a transaction is put off until the next cut."""
BACKLOG_MS: Final = 1_000
"""How long a task with a backlog puts off its commit, so that keys which keep changing are written only once."""


class InputCut(NamedTuple):
    """The offsets up to which an undivided task may process its input, and at which it may commit."""

    ends: Mapping[TopicPartition, int]
    """A partition that is not listed may be cut anywhere."""
    label: CutLabel = CutLabel({})
    known_at: int = NEVER
    """All records before the `ends` had been written by this time."""
    is_current: bool = True
    """Whether no later cut is known."""


class CutFinder(Protocol):
    """Finds the cuts in the input of one task."""

    def next_cut(self, feeds: Sequence[PartitionFeed], opened_at: int, records: int) -> InputCut | None:
        """Return a cut at or after the positions of the feeds, if possible at most so many records ahead.

        None means that the task must wait. The finder then wakes the engine when it knows more.
        """


class AnyOffsets:
    """The `CutFinder` for input that may be cut anywhere."""

    def next_cut(self, feeds: Sequence[PartitionFeed], opened_at: int, records: int) -> InputCut:
        del feeds, opened_at, records
        return InputCut({})


class UndividedInput:
    """Feeds an undivided task. `committed` is the progress that its previous owner has committed with the offsets."""

    def __init__(
        self,
        task: StreamTask,
        plan: SubtopologyPlan,
        feeds: Sequence[PartitionFeed],
        committed: Mapping[TopicPartition, InputProgress],
        settings: StreamsSettings,
        finder: CutFinder,
    ) -> None:
        self.is_touched = False
        """Whether the last `process` may have left something to commit."""
        self.awaited = ""
        self.has_more_batches = False
        """Whether the task goes on with its backlog before it commits."""
        self._commit_at = NEVER
        """When the task stops doing so."""
        self._task = task
        self._feeds = list(feeds)
        """Each batch begins with another feed."""
        self._settings = settings
        self._finder = finder
        self._is_timed = any(operation.timing == "timed" for operation in plan.operations)
        previous = next(iter(committed.values()), InputProgress())
        self._times_to_restore = previous.times
        self._label = previous.cut or CutLabel({}, is_catching_up=True)
        """That of the last cut that the task has reached."""
        self._sealed_label = previous.cut
        self._target: InputCut | None = None
        """The cut that the task is on its way to."""
        self._is_between_cuts = False
        """Whether the task has processed records since its last cut, which it must not commit yet."""
        self._awaits_cut = False
        """Whether the task has reached the newest cut. Records beyond it must not stop the wall clock."""
        self._opened_at = self._now_at = self._complete_at = self._active_at = NEVER
        self._wall_ms = 0
        self._round_at = NEVER
        """When the task began to look for idle partitions anew."""
        self._silent: list[PartitionFeed] = []
        """The feeds that have had no records since then."""

    def observe(self, now: Now) -> None:
        """Set the current time, which the other methods use until the next call."""
        self._now_at = now.mono // MS
        self._wall_ms = now.wall
        if self._opened_at == NEVER:
            self._opened_at = self._now_at

    # ---- processing ------------------------------------------------------------------------------------

    def process(self, budget: int) -> int:
        """Process up to `budget` records, and return how many."""
        self.is_touched = bool(self._times_to_restore)
        if self._times_to_restore:
            self._task.move_time(TimeResumed(self._times_to_restore))
            self._times_to_restore = None
        self._move_time()
        previous = None
        processed = 0
        while not processed and (target := self._next_target(budget)) and target != previous:
            processed = self._take_records(target, budget)
            self._is_between_cuts |= processed > 0
            self._awaits_cut = False
            if all(self._has_reached(feed, target) for feed in self._feeds):
                self._reach(target)
            previous = target
        self.is_touched |= processed > 0
        if not self.has_more_batches:
            self._commit_at = self._now_at + BACKLOG_MS
        has_backlog = processed > 0 and (processed == budget or self._task.is_paused)
        awaits_fetch = any(feed.is_behind and not feed.has_records for feed in self._feeds)
        goes_on = has_backlog or (awaits_fetch and not self._must_commit_first)
        self.has_more_batches = goes_on and self._now_at < self._commit_at
        return processed

    @property
    def _must_commit_first(self) -> bool:
        return self._label.is_shared and self.has_new_label

    def _next_target(self, budget: int) -> InputCut | None:
        if self._target is None and not self._must_commit_first:
            self._target = self._finder.next_cut(self._feeds, self._opened_at, budget)
        return self._target

    def _take_records(self, target: InputCut, budget: int) -> int:
        feeds = self._feeds = [*self._feeds[1:], self._feeds[0]]
        processed = 0
        for feed in feeds:
            end = target.ends.get(feed.place)
            while processed < budget and not self._task.is_paused and (rows := feed.peek(budget - processed)):
                if end is not None and rows[-1][OFFSET] >= end:
                    rows = rows[: bisect_left(rows, end, key=itemgetter(OFFSET))]
                if not rows:
                    break
                count = self._task.process(feed.place.topic, rows, feed.place.partition)
                self._active_at = max(self._active_at, feed.arrival(rows[count - 1][OFFSET]).at)
                feed.advance(count)
                processed += count
                if feed in self._silent:
                    self._silent.remove(feed)
            if processed and self._is_timed:
                break  # each partition has its own event time
        return processed

    @staticmethod
    def _has_reached(feed: PartitionFeed, cut: InputCut) -> bool:
        end = cut.ends.get(feed.place, 0)
        if feed.position >= end:
            return True
        if rows := feed.peek(1):
            return rows[0][OFFSET] >= end
        return feed.complete_at > cut.known_at  # the log has lost the cut's last records

    def _reach(self, cut: InputCut) -> None:
        is_catching_up = cut.label.is_catching_up or (self._label.is_catching_up and not cut.is_current)
        self._label = cut.label._replace(is_catching_up=is_catching_up)
        self._target = None
        self._is_between_cuts = False
        self._awaits_cut = cut.is_current and len(cut.ends) == len(self._feeds)

    # ---- time ------------------------------------------------------------------------------------------

    def _move_time(self) -> None:
        """Tell the task's clocks which partitions are idle, and for how long all have been."""
        previous_at = self._complete_at
        self._complete_at = max(min(feed.complete_at for feed in self._feeds), previous_at)
        if not self._is_timed:
            return
        idle_at = self._round_at + self._settings.idle_ms
        if self._now_at >= idle_at and all(feed.complete_at >= idle_at for feed in self._silent):
            self._task.move_time(TimeIdle([feed.place for feed in self._silent]))
            self._round_at = self._now_at
            self._silent = self._feeds.copy()
        quiet_ms = self._settings.quiet_ms
        if quiet_ms and previous_at not in (NEVER, self._complete_at) and self._task.awaits_quiet:
            early_ms = max(self._active_at - previous_at, 0)
            self._task.move_time(TimePassed(self._complete_at - previous_at, quiet_ms, early_ms))

    def wall_ms(self) -> int | None:
        """Return the time for wall-clock punctuations. See `punctuation_time`."""
        complete_at = self._now_at if self._awaits_cut else self._complete_at
        return punctuation_time(complete_at, self._now_at, self._wall_ms, self._settings)

    # ---- committing ------------------------------------------------------------------------------------

    @property
    def may_commit(self) -> bool:
        return not (self._is_between_cuts or self.has_more_batches)

    @property
    def has_new_label(self) -> bool:
        """Whether the task has something to commit even if its offsets are the same."""
        return self._label != self._sealed_label

    def limit_transaction(self, size_bytes: int, *, has_failed: bool) -> None:
        """Stop waiting for the cut if the open transaction is too large. It must be small if the last `has_failed`."""
        if size_bytes >= self._settings.transaction_bytes:
            self._commit_at = NEVER
        is_patient = not (self._label.is_catching_up or has_failed)
        if self._is_between_cuts and size_bytes >= (
            CUT_BYTES if is_patient else self._settings.transaction_bytes
        ):
            self._label = CutLabel({}, is_catching_up=True)
            self._is_between_cuts = False

    def offsets(self) -> dict[TopicPartition, int]:
        """Return the offsets to commit."""
        return {feed.place: feed.position for feed in self._feeds}

    def progress(self) -> dict[TopicPartition, InputProgress]:
        """Return the progress to commit with each offset. The task counts it as committed from now on."""
        self._sealed_label = self._label
        progress = InputProgress(times=self._times_to_restore or self._task.times(), cut=self._label)
        return {feed.place: progress for feed in self._feeds}
