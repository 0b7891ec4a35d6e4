"""The event time of one step (operator) of a task, which decides when its windows close and its timers fire.

The engine gives a task its records in event-time order, so a step can usually take the highest time that it has
seen as its watermark. That does not work downstream of a step that emits results later than their event times, such
as a window. Such a step publishes a "hold": a promise that none of its future results is older than that time. The
clocks downstream do not advance beyond the lowest hold.

Source: T. Akidau et al., Watermarks in Stream Processing Systems (VLDB 2021).
"""

from collections.abc import Callable
from typing import Any, Final, NamedTuple

NO_TIME: Final = -1
FOR_EVER: Final = 1 << 48

_Push = Callable[[Any, Any, int], None]


class Watermark(NamedTuple):
    """The event time that a task has reached in writing a repartition topic."""

    time: int
    is_held: bool
    """Whether a hold upstream limits `time`, so that results as old as `time` may still follow."""


class InputHold:
    """The hold of an input topic: the oldest event time that may still come, or None while records come in order."""

    def __init__(self) -> None:
        self.time: int | None = None


class StepClock:
    """The event-time clock of one step.

    The step configures it by setting `on_advance`, `due`, `reach` and `needs_keys`.
    """

    def __init__(self, run: Callable[[Callable[[int], None], int], None]) -> None:
        self.time = NO_TIME
        """The step's watermark. It never goes back."""
        self.high = NO_TIME
        """The highest event time that the step has seen."""
        self.hold = NO_TIME
        """The step's own hold, which `release` raises."""
        self.on_advance: Callable[[int], None] | None = None
        """Called with each new `time`, before the step gets the record that brought it."""
        self.due = 0
        """`on_advance` is not called for times before this one."""
        self.reach = FOR_EVER
        """How far beyond `high` the time must advance for all of the step's windows to close."""
        self.needs_keys = False
        """Whether the step ignores records without a key, so that they must not advance its time."""
        self.silence = 0
        """For how many milliseconds no record has come."""
        self.drift = 0
        """How far that silence has carried the time beyond `high`. It is at most `reach`."""
        self.origins: list[StepClock] = []
        """The clocks of the nearest upstream steps that hold results back."""
        self.inputs: list[InputHold] = []
        """The holds of the input topics that can limit this clock."""
        self.followers: list[StepClock] = []
        """The clocks that have this one among their `origins`."""
        self._run = run

    def release(self, time: int) -> None:
        """Raise the hold: promise that no future result on the step's held ports is older than `time`."""
        if time > self.hold:
            self.hold = time
            for follower in self.followers:
                follower.refresh()

    def limits(self) -> list[int]:
        """Return the holds of upstream steps and topics that currently limit this clock."""
        # An upstream step limits this clock only while it may still have results: its hold has not passed its
        # latest record, or it is limited itself.
        holds = [
            origin.hold for origin in self.origins if max(origin.hold, 0) <= origin.high or origin.limits()
        ]
        return holds + [topic.time for topic in self.inputs if topic.time is not None]

    def refresh(self) -> None:
        """Advance the time as far as the records, the silence and the holds allow."""
        time = self.high + self.drift
        if self.origins or self.inputs:
            # The time follows the upstream step that has come furthest, but passes no hold that still applies.
            furthest = max([time, *(origin.hold for origin in self.origins)])
            time = min([furthest, *self.limits()])
        self.move_to(time)

    def move_to(self, time: int) -> None:
        """Set a later time, and tell the step."""
        if time > self.time:
            self.time = time
            if time >= self.due and self.on_advance is not None:
                self._run(self.on_advance, time)

    def note(self, time: int) -> None:
        """Take an upstream watermark: the time of a record that may have gone to another partition of this step."""
        if time > self.high:
            self.high = time
            self.silence = 0
            self.drift = 0
            self.refresh()

    def wait(self, span: int, quiet_ms: int, early_ms: int) -> None:
        """Count `span` more milliseconds without records. The first `early_ms` lie before the latest record.

        Once the silence has lasted `quiet_ms`, event time advances as fast as the wall clock.
        """
        if self.high != NO_TIME:
            if self.drift:
                silence_so_far = quiet_ms + self.drift  # a resumed clock knows only its drift
            elif self.silence:
                silence_so_far = self.silence
            else:
                silence_so_far = -early_ms
            self.silence = silence_so_far + span
            self.drift = min(max(self.silence - quiet_ms, 0), self.reach)
        self.refresh()

    def saved(self) -> tuple[int, ...]:
        """Return `high`, `time`, and as much of `drift` as has moved the time, if any."""
        drift = min(self.drift, self.time - self.high)
        return (self.high, self.time, drift) if drift > 0 else (self.high, self.time)

    def resume(self, high: int, _time: int, drift: int = 0) -> None:
        """Restore what `saved` returned, so that a quiet input stays quiet. The caller restores the time with
        `move_to`.
        """
        self.high = high
        self.silence = drift
        self.drift = drift

    def snapshot(self) -> tuple[int, ...]:
        """Return every field that records or the passing of time can change, for `restore`."""
        return self.time, self.high, self.hold, self.due, self.silence, self.drift

    def restore(self, snapshot: tuple[int, ...]) -> None:
        """Go back to a snapshot, when the step's store is rolled back."""
        self.time, self.high, self.hold, self.due, self.silence, self.drift = snapshot

    def watching(self, push: _Push) -> _Push:
        """Wrap an input of the step so that its records advance the clock. A tombstone does not: it has no event
        time.
        """
        has_no_holds = not (self.origins or self.inputs)
        takes_null_keys = not self.needs_keys

        def watch(key: Any, value: Any, time: int) -> None:
            if self.silence:
                self.silence = self.drift = 0
            if time > self.high and value is not None and (key is not None or takes_null_keys):
                self.high = time
                if has_no_holds and self.time < time < self.due:
                    # A shortcut for `refresh`: nothing limits the time, and the step needs no call yet.
                    self.time = time
                else:
                    self.refresh()
            push(key, value, time)

        return watch
