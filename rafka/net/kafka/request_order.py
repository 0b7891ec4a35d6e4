"""The order in which the requests of one connection start.

Kafka processes one request per connection at a time, so a read pipelined behind a write sees that write. Here
requests start on arrival, so that appends share a sync and a long poll blocks nothing. A request that must see the
result of an unanswered one is held until that is answered. This adds no latency, since responses leave in order
anyway. `core/api_rules.py` classifies the APIs.

    behind a Produce        another Produce starts at once (a log keeps their order); all others are held
    behind another write    every request is held
    behind a read           every request starts; the same behind JoinGroup and SyncGroup, which wait for other members

Source: the Kafka protocol guide, "Network".
"""

from collections import deque
from collections.abc import Sequence

from rafka.core.api_rules import EXCLUSIVE, keys_with
from rafka.core.plain_produce import PRODUCE
from rafka.net.session import ClientRequest
from rafka.speedups import hot

WRITES = keys_with(EXCLUSIVE)


@hot
class RequestOrder:
    """The gate that decides when each request of one connection may start."""

    __slots__ = ("held", "produces", "writes")

    def __init__(self) -> None:
        self.produces = 0
        """The number of Produce requests in progress."""
        self.writes = 0
        """The number of other writes in progress."""
        self.held: deque[ClientRequest] = deque()
        """The requests that wait for those, oldest first."""

    @hot
    def admits(self, request: ClientRequest) -> bool:
        """Return whether a new request may start now; if not, hold it."""
        if request.api_key == PRODUCE and not self.writes and not self.held:
            self.produces += 1
            return True  # the usual case for a producer
        if not self.held and self._starts(request.api_key):
            return True
        self.held.append(request)
        return False

    @hot
    def answered(self, api_key: int) -> Sequence[ClientRequest]:
        """Record a response, and return the held requests that may start now."""
        if api_key == PRODUCE:
            self.produces -= 1
        elif api_key in WRITES:
            self.writes -= 1
        return self.released() if self.held else ()

    def released(self) -> list[ClientRequest]:
        """Remove and return the held requests that may start now."""
        released: list[ClientRequest] = []
        while self.held and self._starts(self.held[0].api_key):
            released.append(self.held.popleft())
        return released

    @hot
    def _starts(self, api_key: int) -> bool:
        """Return whether a request of this API may start now, and count it as in progress if so."""
        if self.writes:
            return False
        if api_key == PRODUCE:
            self.produces += 1
            return True
        if self.produces:
            return False
        if api_key in WRITES:
            self.writes += 1
        return True
