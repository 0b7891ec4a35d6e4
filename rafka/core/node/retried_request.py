"""Repeats a request to another node until it succeeds, with a backoff and a warning about lasting failures.

    idle ──begin()──▶ in flight ──response or failure──▶ `on_answer` ──succeeded()──▶ idle
                          ▲                                   │
                          └──── `attempt` ◀──── pausing ◀──retry()

No bytes are kept for resending. The sender builds each attempt anew, because the receiver and the content may have
changed during the pause.
"""

from collections.abc import Callable
from typing import Final

from rafka.core.backoff import Backoff
from rafka.core.events import PeerEvent
from rafka.core.machine import Alarm, Asker, Outbox
from rafka.core.shape import mutable
from rafka.core.time_units import MS, SECOND
from rafka.core.types import MonoNs, Now

FIRST_WARNING_NS: Final = 30 * SECOND
"""Shorter failures are normal, for example during an election, and are not logged."""
WARNING_INTERVAL_NS: Final = 300 * SECOND


@mutable(repr=False)
class RetriedRequest:
    """The attempts of one sender at a request, of which at most one is in flight."""

    out: Outbox
    backoff_ms: Backoff[int]
    attempt: Alarm
    """The sender's method that makes the next attempt. It is called at the end of a pause."""
    on_answer: Callable[[PeerEvent, Now], None]
    """The sender's method that judges the outcome of an attempt, and calls `succeeded` or `retry`."""
    warn: Callable[[str], None] | None = None
    """Called with the latest reason when the attempts have been failing for a long time."""
    is_in_flight: bool = False
    is_stopped: bool = False
    _failures: int = 0
    """The number of failures since the last success."""
    _warn_at: int = 0
    """The monotonic time in nanoseconds from which a failure causes a warning."""

    @property
    def is_idle(self) -> bool:
        """Whether no attempt is in flight and none is scheduled."""
        return not self.is_in_flight and not self.is_pausing

    @property
    def is_pausing(self) -> bool:
        """Whether the next attempt is scheduled."""
        return self.attempt in self.out.alarms

    def begin(self) -> Asker:
        """Begin an attempt. Return the `Asker`, the receiver of the outcome, with which the caller must now send
        it.
        """
        self.is_in_flight = True
        return self

    def answered(self, event: PeerEvent, now: Now) -> None:
        """Pass the outcome of the attempt to the sender, unless the request has been stopped."""
        self.is_in_flight = False
        if not self.is_stopped:
            self.on_answer(event, now)

    def succeeded(self) -> None:
        """End a series of failures, so that the next failure gets the shortest pause."""
        self._failures = 0

    def retry(self, reason: str, now: Now) -> None:
        """Count a failure, and schedule the next attempt unless the request has been stopped."""
        if self.is_stopped:
            return
        if not self._failures:
            self._warn_at = now.mono + FIRST_WARNING_NS
        elif self.warn is not None and now.mono >= self._warn_at:
            self._warn_at = now.mono + WARNING_INTERVAL_NS
            self.warn(reason)
        pause_ms = self.backoff_ms.pause(self._failures)
        self.out.alarms.set(self.attempt, MonoNs(now.mono + pause_ms * MS))
        self._failures += 1

    def stop(self) -> None:
        """Ignore the attempt in flight, and cancel a scheduled one."""
        self.is_stopped = True
        self.out.alarms.clear(self.attempt)
