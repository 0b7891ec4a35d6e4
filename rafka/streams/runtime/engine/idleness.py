"""Tracks how far a task has caught up with its inputs, and moves event time on when the inputs are idle.

The inputs are "complete" up to a local time (monotonic clock, in ms) if all records that were written to them
before then have been processed. Fetch responses and the watermark records of upstream tasks prove that, and a
timeout never does. Flink solves the same problem with `WatermarkStrategy.withIdleness`.

A "lane" is a group of inputs that are merged in event-time order. The main lane has the ordinary inputs, and each
topic that the task's own output leads to has another. A lane's "position" is the event time that it has reached,
and its "channels" are the ordered streams of records that it merges (`channels.py`).
"""

from collections.abc import Sequence
from typing import Final

from rafka.streams.runtime.engine.feeds import NEVER
from rafka.streams.runtime.engine.lanes import InputLane, RecordProcessor
from rafka.streams.runtime.engine.settings import StreamsSettings
from rafka.streams.timing.clock import NO_TIME
from rafka.streams.timing.clocks import TimePassed

CURRENT_MS: Final = 2_000
"""How long a task that keeps up may go without news of its inputs, on top of the waits that the settings cause."""


def lanes_complete_at(lanes: Sequence[InputLane]) -> int:
    """Return the local time up to which all channels of these lanes are complete, or NEVER if that is unknown."""
    return min((channel.complete_at for lane in lanes for channel in lane.channels), default=NEVER)


def punctuation_time(complete_at: int, now_at: int, wall_ms: int, settings: StreamsSettings) -> int | None:
    """Return the time for wall-clock punctuations, or None while it is unknown how far a task has caught up.

    For a task that lags, this is not the current time, but the time up to which it has read its input.
    """
    if complete_at == NEVER:
        return None
    lag_ms = now_at - complete_at
    usual_lag_ms = 3 * settings.fetch_wait_ms + settings.commit_interval_ms
    return wall_ms if lag_ms <= usual_lag_ms else wall_ms - lag_ms


class IdlenessTracker:
    """The idleness of one task's inputs. `lanes` begins with the main lane, and `now_at` is the local time."""

    def __init__(self, task: RecordProcessor, lanes: Sequence[InputLane], settings: StreamsSettings) -> None:
        self.complete_at = NEVER
        """The local time up to which all inputs are complete. It never goes back."""
        self._task = task
        self._lanes = lanes
        self._settings = settings
        self._main_complete_at = NEVER
        """The local time up to which the main lane is complete. It moves in steps of at least `idle_ms`."""
        self._main_advanced_at = NEVER
        """When `_main_complete_at` last moved."""
        self._lanes_checked_at = NEVER
        """When the lanes were last checked for idleness."""
        self._fastest_position = NO_TIME
        """The highest position that a lane had reached at that check."""

    def advance(self, now_at: int) -> bool:
        """Advance event time where inputs are idle. Return whether the operators were told that time has passed."""
        previous_complete_at = self.complete_at
        self.complete_at = max(lanes_complete_at(self._lanes), previous_complete_at)
        self._note_main_lane(now_at)
        self._release_idle_lanes(now_at)
        return self._report_silence(previous_complete_at)

    def is_main_lane_idle(self, now_at: int) -> bool:
        """Return whether the main lane is known to have had no input for `idle_ms`.

        That holds only while news of its inputs keeps coming in. The news itself may be of any age, because each
        upstream task adds a delay.
        """
        main_lane = self._lanes[0]
        settings = self._settings
        complete_at = lanes_complete_at([main_lane])
        heard_at = max(complete_at, self._main_advanced_at)
        is_current = now_at - heard_at <= CURRENT_MS + settings.idle_ms + 3 * settings.fetch_wait_ms
        return is_current and complete_at >= main_lane.active_at + settings.idle_ms

    def _note_main_lane(self, now_at: int) -> None:
        complete_at = lanes_complete_at(self._lanes[:1])
        if complete_at >= self._main_complete_at + max(self._settings.idle_ms, 1):
            self._main_complete_at = complete_at
            self._main_advanced_at = now_at

    def _release_idle_lanes(self, now_at: int) -> None:
        """Keep a lane that has had nothing since the last check from holding back the operators that it shares.

        These operators may advance to the position that the fastest lane had reached at that check.
        """
        if len(self._lanes) == 1 or self.complete_at < self._lanes_checked_at + self._settings.idle_ms:
            return
        idle_lanes = [lane for lane in self._lanes if lane.active_at < self._lanes_checked_at]
        for lane in idle_lanes:
            lane.lift(self._fastest_position, is_free=len(idle_lanes) == len(self._lanes))
        self._lanes_checked_at = now_at
        self._fastest_position = max(lane.reached for lane in self._lanes)

    def _report_silence(self, previous_complete_at: int) -> bool:
        """Tell the operators how much time has passed, so that windows close although no more records come.

        Only the time for which the inputs are known to be complete counts. If the clock counted, a task that lags
        would close windows whose records it has not read yet.
        """
        quiet_ms = self._settings.quiet_ms
        if previous_complete_at in (NEVER, self.complete_at):
            return False
        # `quiet_ms` is the silence after which event time follows the wall clock, or 0 for never. A task awaits that
        # silence while its operators may have open windows or timers.
        if not (quiet_ms and self._task.awaits_quiet):
            return False
        passed_ms = self.complete_at - previous_complete_at
        # The part of that time before the latest record arrived was no silence.
        early_ms = max(0, *(lane.active_at - previous_complete_at for lane in self._lanes))
        self._task.move_time(TimePassed(passed_ms, quiet_ms, early_ms))
        return True
