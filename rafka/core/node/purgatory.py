"""Keeps the requests that wait for a commit or for data, and runs their timeouts.

Such a request is "parked", and is identified by a ticket, which is a serial number. Source: Kafka's purgatory.
"""

from collections.abc import Callable
from typing import Any, Protocol, TypeVar

from rafka.core.machine import Timeouts
from rafka.core.shape import field, mutable
from rafka.core.types import MonoNs, Now, Ticket
from rafka.speedups import hot

RECHECK_MS = 1000
"""The interval at which a produce past its timeout is checked while it waits only for the local disk."""


class ParkedRequest(Protocol):
    """One or more unanswered requests that wait together. `park` sets the ticket that identifies them."""

    ticket: Ticket


R = TypeVar("R", bound=ParkedRequest)


@hot
@mutable
class Purgatory:
    """Every parked request of a node that has a deadline, by ticket."""

    _timeouts: Timeouts = field(factory=Timeouts)
    _parked: dict[Ticket, tuple[ParkedRequest, Callable[[Any, Now], None]]] = field(factory=dict)
    _last: int = 0
    """The ticket that was issued last. Tickets begin at 1, so 0 can mean "not parked"."""

    def __len__(self) -> int:
        return len(self._parked)

    @hot
    def park(self, request: R, on_timeout: Callable[[R, Now], None], now: Now, timeout_ms: int) -> Ticket:
        """Keep a request until `finish`, or until `tick` hands it to `on_timeout`."""
        self._last += 1
        ticket = request.ticket = Ticket(self._last)
        self._parked[ticket] = request, on_timeout
        self._timeouts.start(ticket, now.mono, timeout_ms)
        return ticket

    @hot
    def find(self, ticket: Ticket) -> ParkedRequest | None:
        """Return a request that is still parked."""
        entry = self._parked.get(ticket)
        return None if entry is None else entry[0]

    @hot
    def finish(self, ticket: Ticket) -> bool:
        """Remove a request that is answered or abandoned; False if it is no longer parked."""
        if self._parked.pop(ticket, None) is None:
            return False
        self._timeouts.finish(ticket)
        return True

    @hot
    def tick(self, now: Now) -> None:
        """Hand every request whose timeout has passed back to its owner."""
        if now.mono >= self._timeouts.earliest:
            for request, on_timeout in [
                self._parked.pop(ticket) for ticket in self._timeouts.pop_due(now.mono)
            ]:
                on_timeout(request, now)

    @hot
    def deadline(self) -> MonoNs | None:
        """Return the earliest timeout."""
        return self._timeouts.earliest if self._parked else None

    def all(self) -> list[ParkedRequest]:
        """Return everything that is parked, oldest first."""
        return [request for request, _ in self._parked.values()]
