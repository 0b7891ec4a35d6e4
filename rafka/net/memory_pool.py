"""Bounds the memory that the requests of all connections hold: Kafka's `queued.max.request.bytes`.

As in Kafka, a request takes memory from one pool and returns it with the response. Unlike in Kafka, it is charged as
its bytes arrive (`frame.py`), not when its size is announced:

- A request costs its size until it is answered. A connection's first `FREE_BYTES` are free, so a client with a few
  small requests, such as a follower or a voter, never waits.
- Once three quarters of the pool are used, a connection that holds more than the average is not read from.
- While the pool is exhausted, neither is a connection that holds anything, or whose request needs more memory. Other
  nodes have a reserve, because producers' requests cannot be answered without them.
- The request that exhausts the pool may continue, which prevents a deadlock. Once it is answered, another may. Memory
  stays below `bytes_max` plus one request, plus each connection's first receive, which precedes the check.
- The waiting request with the fewest missing bytes goes first, because it returns its memory soonest.
- A client that sends nothing for `STALLED_MS` while others wait is disconnected (`server.py`), so unfinished requests
  cannot block the pool.
"""

from collections import deque

from rafka.core.shape import field, mutable
from rafka.core.types import ConnId
from rafka.speedups import hot

FREE_BYTES = 64 << 10
REQUEST_OVERHEAD_BYTES = 1 << 10
"""The memory of the objects that stand for one request."""
NODE_RESERVE_BYTES = 16 << 20
STALLED_MS = 10_000
"""A client that sends `frame.FILL_BYTES_MAX` within this time is slow, but not stalled."""


@hot
@mutable
class MemoryPool:
    """The account of the memory that one server's requests hold."""

    bytes_max: int
    """The limit; 0 or less means unlimited."""
    held: int = 0
    """The bytes in use."""
    waiting: dict[ConnId, int] = field(factory=dict)
    """The connections that are paused for lack of memory, each with the missing bytes of its request."""
    under_way: dict[ConnId, int] = field(factory=dict)
    """The cost of each connection's incomplete request."""
    whole: dict[ConnId, deque[tuple[int, int]]] = field(factory=dict)
    """The sequence number and cost of each connection's complete but unanswered requests."""
    _ahead: ConnId | None = None
    """The one connection that may exceed the limit, so that some request can always complete."""
    _ahead_until: int | None = None
    """The request whose response ends that permission; None while it is incomplete."""

    def took(self, conn: ConnId, size: int) -> None:
        """Set the cost of a connection's incomplete request."""
        self.held += size - self.under_way.get(conn, 0)
        self.under_way[conn] = size
        if 0 < self.bytes_max <= self.held and self._ahead is None:
            self._ahead, self._ahead_until = conn, None

    def admits(self, conn: ConnId, missing: int, *, is_node: bool = False) -> bool:
        """Return whether a connection may take more memory for a request that still lacks `missing` bytes.

        If it may not, the connection is added to `waiting`.
        """
        limit = self.bytes_max + (NODE_RESERVE_BYTES if is_node else 0)
        if self.bytes_max <= 0 or self.held < limit or self._is_ahead(conn):
            return True
        self.waiting[conn] = missing
        return False

    def next(self) -> ConnId | None:
        """Remove and return a waiting connection that may continue, if there is one."""
        if not self.waiting or (self.held >= self.bytes_max and self._ahead is not None):
            return None
        conn = min(self.waiting, key=self.waiting.__getitem__)
        del self.waiting[conn]
        return conn

    def ended(self, conn: ConnId, request: int) -> None:
        """Mark a connection's request, with this sequence number, as complete."""
        size = self.under_way.pop(conn, 0)
        if size:
            self.whole.setdefault(conn, deque()).append((request, size))
        if self._is_ahead(conn):
            self._ahead_until = request
        self.waiting.pop(conn, None)

    def received(self, conn: ConnId, last: int, size: int) -> None:
        """Charge complete requests, the newest of which has the sequence number `last`."""
        self.held += size
        self.whole.setdefault(conn, deque()).append((last, size))

    def held_by(self, conn: ConnId) -> int:
        """Return the cost of a connection's requests."""
        return self.under_way.get(conn, 0) + sum([size for _, size in self.whole.get(conn, ())])

    def must_pause(self, conn: ConnId) -> bool:
        """Return whether a connection is not to be read from until some of its requests are answered."""
        if self.bytes_max <= 0 or 4 * self.held < 3 * self.bytes_max or conn not in self.whole:
            return False
        return self.held >= self.bytes_max or self.held_by(conn) * len(self.whole) > self.held

    def answered(self, conn: ConnId, last: int) -> None:
        """Release the memory of a connection's requests up to and including `last`."""
        requests = self.whole[conn]
        while requests and requests[0][0] <= last:
            self.held -= requests.popleft()[1]
        if not requests:
            del self.whole[conn]
        if self._ahead == conn and self._ahead_until is not None and self._ahead_until <= last:
            self._ahead = None

    def left(self, conn: ConnId) -> None:
        """Release all memory of a closed connection."""
        self.held -= self.under_way.pop(conn, 0)
        self.held -= sum(size for _, size in self.whole.pop(conn, ()))
        self.waiting.pop(conn, None)
        if self._ahead == conn:
            self._ahead = None

    def check(self) -> None:
        """Assert the invariants that hold between turns."""
        complete_bytes = sum(size for requests in self.whole.values() for _, size in requests)
        assert self.held == sum(self.under_way.values()) + complete_bytes
        assert not self.waiting or (self.held >= self.bytes_max > 0 and self._ahead is not None)
        assert self._ahead not in self.waiting or self._ahead_until is not None

    def _is_ahead(self, conn: ConnId) -> bool:
        return self._ahead == conn and self._ahead_until is None
