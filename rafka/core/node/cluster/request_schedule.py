"""Decides when a broker sends its next registration or heartbeat."""

from rafka.core.backoff import Backoff
from rafka.core.shape import mutable
from rafka.core.time_units import MS
from rafka.core.types import MonoNs, Now


@mutable
class RequestSchedule:
    """The time of the next request. Nothing shortens the backoff after a failure."""

    due_ns: MonoNs = MonoNs(0)
    backoff_end_ns: MonoNs = MonoNs(0)
    failures: int = 0
    """The number of requests in a row that have failed."""

    def send_after(self, pause_ms: int, now: Now) -> None:
        """Schedule the next request after a pause, which `send_soon` may cut short."""
        self.due_ns = MonoNs(now.mono + pause_ms * MS)

    def send_soon(self, now: Now) -> None:
        """Schedule the next request as early as the backoff allows."""
        self.due_ns = max(now.mono, self.backoff_end_ns)

    def hold_for(self, pause_ms: int, now: Now) -> None:
        """Schedule the next request after a pause that nothing cuts short."""
        self.send_after(pause_ms, now)
        self.backoff_end_ns = self.due_ns

    def back_off(self, backoff_ms: Backoff[int], now: Now) -> None:
        """Count a failure, and schedule the retry."""
        self.hold_for(backoff_ms.pause(self.failures), now)
        self.failures += 1
