"""Limits the share of the event loop that goes to *wide* fetches, which have many partitions and no session.

A wide fetch costs time for every partition, even if only one has a new record, and its client asks again at once. A
few such consumers would fill every turn, and each round trip of a producer would wait for them all. So a turn reads
at most one wide fetch, and the next one waits for as long as that turn took.
"""

from collections.abc import Callable
from typing import Final

from rafka.core.machine import Outbox
from rafka.core.shape import field, mutable
from rafka.core.time_units import MS
from rafka.core.types import MonoNs, Now, Ticket

PAUSE_NS_MAX: Final = 50 * MS
"""A longer turn probably had another cause, such as a stall of the process."""


@mutable(repr=False)
class WideFetchQueue:
    """The wide fetches of a node that wait to be read, in the order of their arrival."""

    out: Outbox
    retry: Callable[[Ticket, Now], None]
    """Makes another attempt at a fetch, if that is still parked."""
    is_paused: bool = False
    """Whether a wide fetch must join the queue, because another one has just been read."""
    _waiting: dict[Ticket, None] = field(factory=dict)
    _read_at: int = 0
    """The start of the last turn that has read a wide fetch."""

    def add(self, ticket: Ticket) -> None:
        """Queue a fetch that was parked because of the pause."""
        assert self.is_paused
        self._waiting[ticket] = None

    def remove(self, ticket: Ticket) -> None:
        """Forget a fetch that is no longer parked, if it is in the queue."""
        self._waiting.pop(ticket, None)

    def tickets(self) -> set[Ticket]:
        """Return the tickets of the queued fetches."""
        return set(self._waiting)

    def pause(self, now: Now) -> None:
        """Begin the pause that follows a read."""
        self.is_paused, self._read_at = True, now.mono
        # The core has no clock, so only the start of the next turn shows how long this one takes.
        self.out.alarms.set(self._schedule_end, MonoNs(now.mono + 1))

    def _schedule_end(self, now: Now) -> None:
        self.out.alarms.set(self._end_pause, MonoNs(now.mono + min(now.mono - self._read_at, PAUSE_NS_MAX)))

    def _end_pause(self, now: Now) -> None:
        self.is_paused = False
        while self._waiting and not self.is_paused:
            ticket = next(iter(self._waiting))
            self.remove(ticket)
            self.retry(ticket, now)
