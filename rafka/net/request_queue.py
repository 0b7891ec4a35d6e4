"""Starts a connection's requests as its share of the node's time allows (`core/scheduler.py`)."""

from collections import deque
from typing import Final

from rafka.core.machine import Machine
from rafka.core.plain_produce import PRODUCE
from rafka.core.scheduler import Account
from rafka.core.shape import field, mutable
from rafka.core.types import Now
from rafka.core.work_costs import DATA_REQUEST_NS, REQUEST_NS
from rafka.net.session import ClientRequest
from rafka.speedups import hot

STEP_NS: Final = 600_000
"""After this much work, a connection gives way to the others that wait."""
_FETCH: Final = 1


@hot
@mutable(repr=False)
class RequestQueue:
    """The requests of one connection that are decoded, and wait for the scheduler."""

    node: Machine
    account: Account
    may_delay: bool
    """See `Session.may_delay_requests`."""
    is_waiting: bool = False
    """Whether the connection has a step at the scheduler. It is not read meanwhile."""
    _requests: deque[ClientRequest] = field(factory=deque)
    _count: int = 0
    """The length of `_requests`, which compiled code reads without a call."""
    _unpaid_ns: int = 0
    """The work that the session has done and not been charged for, because the turn had no room."""

    @hot
    def add(self, request: ClientRequest, now: Now) -> None:
        """Start a request if the turn has room, and otherwise keep it."""
        if not self.may_delay or (not self._count and self.account.scheduler.has_room):
            self._start(request, now)
        else:
            self._requests.append(request)
            self._count += 1

    @hot
    def charge_session(self, work_ns: int) -> None:
        """Charge work that cannot wait, such as decoding. On a busy node, the connection waits afterwards instead."""
        if self.account.scheduler.has_room:
            self.account.spend(work_ns)
        else:
            self._unpaid_ns += work_ns

    @property
    @hot
    def needs_step(self) -> bool:
        """Whether `serve` has work to do."""
        return self._count > 0 or self._unpaid_ns > 0

    @property
    def expected_ns(self) -> int:
        """The least work that `serve` has to do."""
        return self._unpaid_ns + min(self._count * DATA_REQUEST_NS, STEP_NS)

    @hot
    def serve(self, now: Now) -> None:
        """Take one step: pay for the session's work, and start some requests."""
        account = self.account
        account.spend(self._unpaid_ns)
        self._unpaid_ns = 0
        until_ns = account.spent_ns + STEP_NS
        while self._count and account.spent_ns < until_ns:
            self._count -= 1
            self._start(self._requests.popleft(), now)

    @hot
    def _start(self, request: ClientRequest, now: Now) -> None:
        api_key: int = request.api_key
        self.account.begin_request(api_key)
        self.account.spend(DATA_REQUEST_NS if api_key in (PRODUCE, _FETCH) else REQUEST_NS)
        self.node.handle(request, now)
