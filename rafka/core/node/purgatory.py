"""Keeps the requests that wait for a commit or for data, and runs their timeouts.

Such a request is "parked", and is identified by a ticket, which is a serial number. Nearly all requests are
answered long before their timeouts. So a timer is started only when the first of the requests without one may be due.

Source: Kafka's purgatory.
"""

from collections.abc import Callable
from itertools import takewhile
from typing import Any, Protocol, TypeVar

from rafka.core.machine import NEVER, Timeouts, bind
from rafka.core.scheduler import Account
from rafka.core.shape import field, mutable
from rafka.core.time_units import MS
from rafka.core.types import MonoNs, Now, Ticket
from rafka.speedups import hot

RECHECK_MS = 1000
"""The interval at which a produce past its timeout is checked while it waits only for the local disk."""


class ParkedRequest(Protocol):
    """One or more unanswered requests that wait together. `park` sets the ticket that identifies them."""

    ticket: Ticket


R = TypeVar("R", bound=ParkedRequest)


@hot
@mutable(repr=False)
class ParkedEntry:
    """A parked request with its timeout."""

    request: ParkedRequest
    on_timeout: Callable[[Any, Now], None]
    parked_at: MonoNs
    timeout_ms: int
    account: Account | None = None


@hot
@mutable
class Purgatory:
    """Every parked request of a node that has a deadline, by ticket."""

    _timeouts: Timeouts = field(factory=Timeouts)
    _parked: dict[Ticket, ParkedEntry] = field(factory=dict)
    _last: int = 0
    """The ticket that was issued last. Tickets begin at 1, so 0 can mean "not parked"."""
    _last_timed: int = 0
    """The requests with later tickets have no timers yet."""
    _untimed_due_at: MonoNs = NEVER
    """None of those requests is due before this time."""

    def __len__(self) -> int:
        return len(self._parked)

    @hot
    def park(
        self,
        request: R,
        on_timeout: Callable[[R, Now], None],
        now: Now,
        timeout_ms: int,
        account: Account | None = None,
    ) -> Ticket:
        """Keep a request until `finish`, or until `tick` hands it to `on_timeout`.

        With an account, the timeout is a step for the scheduler, and the request stays parked until that step runs.
        """
        self._last += 1
        ticket = request.ticket = Ticket(self._last)
        self._parked[ticket] = ParkedEntry(request, on_timeout, now.mono, timeout_ms, account)
        self._untimed_due_at = min(self._untimed_due_at, MonoNs(now.mono + timeout_ms * MS))
        return ticket

    @hot
    def find(self, ticket: Ticket) -> ParkedRequest | None:
        """Return a request that is still parked."""
        entry = self._parked.get(ticket)
        return None if entry is None else entry.request

    @hot
    def finish(self, ticket: Ticket) -> bool:
        """Remove a request that is answered or abandoned; False if it is no longer parked."""
        if self._parked.pop(ticket, None) is None:
            return False
        if ticket <= self._last_timed:
            self._timeouts.finish(ticket)
        if not self._parked:
            self._untimed_due_at = NEVER
        return True

    def tick(self, now: Now) -> None:
        """Hand every request whose timeout has passed back to its owner."""
        if now.mono < self.deadline():
            return
        self._start_timers()
        for ticket in self._timeouts.pop_due(now.mono):
            entry = self._parked.get(ticket)
            if entry is None or entry.account is None:
                self._time_out(ticket, now)
            else:
                entry.account.submit(bind(self._time_out, ticket), now)

    def _time_out(self, ticket: Ticket, now: Now) -> None:
        entry = self._parked.pop(ticket, None)
        if entry is not None:
            entry.on_timeout(entry.request, now)

    def _start_timers(self) -> None:
        newest_first = list(takewhile(lambda ticket: ticket > self._last_timed, reversed(self._parked)))
        for ticket in reversed(newest_first):
            entry = self._parked[ticket]
            self._timeouts.start(ticket, entry.parked_at, entry.timeout_ms)
        self._last_timed, self._untimed_due_at = self._last, NEVER

    @hot
    def deadline(self) -> MonoNs:
        """Return a time before which no request is due; NEVER if none is parked."""
        return min(self._timeouts.earliest, self._untimed_due_at)

    def all(self) -> list[ParkedRequest]:
        """Return everything that is parked, oldest first."""
        return [entry.request for entry in self._parked.values()]
