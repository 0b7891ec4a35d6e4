"""A worker's *suspects*: the jobs whose workers have died repeatedly, so that the broker wants them to run alone.

A worker that holds a suspect fetches nothing more. Once its other jobs have ended, it tells the broker, and starts the
suspect when that is confirmed. Only then does a crash count against the job (`core/share/partition.py`).

A job that hangs would keep the worker waiting for ever. So while a job is *overdue*, the worker goes on with its work,
and returns the suspects from time to time, for other workers to take.
"""

from collections import deque
from typing import Final

from rafka.client.outputs import Pending
from rafka.client.share.records import AcknowledgeKind
from rafka.client.share.session import LockedRecord
from rafka.core.time_units import MS
from rafka.core.types import MonoNs, Now

OVERDUE_MIN_MS: Final = 10_000
"""A job is overdue once it has taken this long, and twice as long as any that the worker has completed."""
RETURN_EVERY_MS: Final = 5_000


class Suspects:
    """Decides when the next suspect may start. The worker renews their locks."""

    def __init__(self) -> None:
        self.waiting: deque[LockedRecord] = deque()
        self.is_one_running = False
        """Whether `advance` has given out a suspect, which has not ended."""
        self.holds_worker = False
        """Whether the worker must take no further jobs."""
        self._announcement: Pending[None] | None = None
        """The acknowledgement RUN_ALONE for the first of `waiting`."""
        self._overdue_ns = OVERDUE_MIN_MS * MS
        self._return_at = MonoNs(0)

    def note_duration(self, duration_ns: int) -> None:
        """Learn how long a job has taken."""
        self._overdue_ns = max(self._overdue_ns, 2 * duration_ns)

    def advance(self, busy_since: MonoNs | None, now: Now) -> LockedRecord | None:
        """Return the suspect that may start now. `busy_since` is the start of the oldest job, or None without jobs."""
        if busy_since is None:
            self.is_one_running = False
        confirmed = self._take_announced()
        if self.waiting and busy_since is None and confirmed is None and self._announcement is None:
            first = self.waiting[0]
            # A request may acknowledge an offset only once, so this one must not meet a renewal.
            if first.is_lost(now):
                self.is_one_running, confirmed = True, self.waiting.popleft()  # the worker drops it
            elif not first.session.is_busy and first.session.last_result() is None:
                self._announcement = first.session.acknowledge(first, AcknowledgeKind.RUN_ALONE)
        self.holds_worker = self.is_one_running or (
            bool(self.waiting) and not self._is_overdue(busy_since, now)
        )
        return confirmed

    def take_unwanted(self, busy_since: MonoNs | None, now: Now) -> list[LockedRecord]:
        """Remove the suspects that other workers should be offered now."""
        if now.mono < self._return_at or not self._is_overdue(busy_since, now):
            return []
        self._return_at = MonoNs(now.mono + RETURN_EVERY_MS * MS)
        return self.take_all()

    def take_all(self) -> list[LockedRecord]:
        """Remove the suspects that wait."""
        waiting = list(self.waiting)
        self.waiting.clear()
        self._announcement = None
        return waiting

    def _take_announced(self) -> LockedRecord | None:
        if self._announcement is None or not self._announcement.is_done:
            return None
        locked = self.waiting.popleft()
        if self._announcement.error is not None:
            locked.expires = MonoNs(0)  # the worker drops it, and the broker delivers it again
        self._announcement = None
        self.is_one_running = True
        return locked

    def _is_overdue(self, busy_since: MonoNs | None, now: Now) -> bool:
        return busy_since is not None and now.mono - busy_since >= self._overdue_ns
