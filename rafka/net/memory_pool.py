"""Bounds the memory that the requests of all connections hold: Kafka's `queued.max.request.bytes`.

Bytes count for as long as something holds them, whether or not their request is answered:

    a connection    holds a request from its first byte (`frame.py`) to its response. It holds the batches of a produce
                    only until they are appended, so waiting for other replicas costs next to nothing.
    the node        holds appended batches until the disk has them, also after acks=0, a timeout or a closed connection
                    (`Scheduler.batch_bytes`).

A connection's first `FREE_BYTES` are free, so a client with a few small requests, such as a follower or a voter, never
waits. Once three quarters of the pool are used, memory is *scarce*, and these rules apply:

- A connection that holds more than the average is not read from.
- If the node holds more than a sixteenth of the pool, the disk is *behind*. A connection is then not read from after
  its next produce.
- While the pool is exhausted, neither is a connection that holds anything, or whose request needs more memory. Other
  nodes have a reserve, because producers' requests cannot be answered without them.
- One request at a time may exceed the limit, so that incomplete requests cannot wait for each other for ever. None
  needs to while the disk is behind. Memory stays below `bytes_max` plus that sixteenth and one request, plus each
  connection's last receive, which precedes the check.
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
class RequestCharges:
    """The memory of one connection's complete but unanswered requests.

    Their bytes form a stream, whose end is `received_bytes`. Appends and responses both release it from the front.
    """

    groups: deque[tuple[int, int, int]] = field(factory=deque)
    """For the requests of each receive: the last one's sequence number, their overhead, and their end in the stream."""
    overhead_bytes: int = 0
    received_bytes: int = 0
    released_bytes: int = 0

    @property
    @hot
    def held_bytes(self) -> int:
        """The memory that is still charged."""
        return self.overhead_bytes + self.received_bytes - self.released_bytes


@hot
@mutable
class MemoryPool:
    """The account of the memory that one server's requests hold."""

    bytes_max: int
    """The limit; 0 or less means unlimited."""
    held: int = 0
    """The bytes in use, by the connections and the node together."""
    node_bytes: int = 0
    """The node's part of them."""
    waiting: dict[ConnId, int] = field(factory=dict)
    """The connections that are paused for lack of memory, each with the missing bytes of its request."""
    under_way: dict[ConnId, int] = field(factory=dict)
    """The cost of each connection's incomplete request."""
    whole: dict[ConnId, RequestCharges] = field(factory=dict)
    """The cost of each connection's complete but unanswered requests."""
    _ahead: ConnId | None = None
    """The one connection that may exceed the limit, so that some request can always complete."""
    _ahead_until: int | None = None
    """Where that request begins in the connection's stream; None while it is incomplete.

    The permission ends when the stream is released beyond that point.
    """

    # ---- incomplete requests -------------------------------------------------------------------------

    def took(self, conn: ConnId, size: int) -> None:
        """Set the cost of a connection's incomplete request."""
        self.held += size - self.under_way.get(conn, 0)
        self.under_way[conn] = size
        if 0 < self.bytes_max <= self.held and self._may_exceed():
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
        if not self.waiting or (self.held >= self.bytes_max and not self._may_exceed()):
            return None
        conn = min(self.waiting, key=self.waiting.__getitem__)
        del self.waiting[conn]
        return conn

    def ended(self, conn: ConnId, request: int) -> None:
        """Mark a connection's request, with this sequence number, as complete."""
        size = self.under_way.pop(conn, 0)
        if size:
            self.held -= size
            self.received(conn, request, 0, size)
            if self._is_ahead(conn):
                self._ahead_until = self.whole[conn].received_bytes - size
        self.waiting.pop(conn, None)

    def _may_exceed(self) -> bool:
        return self._ahead is None and not self.is_disk_behind

    def _is_ahead(self, conn: ConnId) -> bool:
        return self._ahead == conn and self._ahead_until is None

    # ---- complete requests ---------------------------------------------------------------------------

    @hot
    def received(self, conn: ConnId, last: int, count: int, size: int) -> None:
        """Charge `count` requests of `size` bytes together, the newest of which has the sequence number `last`."""
        charges = self.whole.get(conn)
        if charges is None:
            charges = self.whole[conn] = RequestCharges()
        overhead_bytes = count * REQUEST_OVERHEAD_BYTES
        self.held += overhead_bytes + size
        charges.overhead_bytes += overhead_bytes
        charges.received_bytes += size
        charges.groups.append((last, overhead_bytes, charges.received_bytes))

    @hot
    def appended(self, conn: ConnId, size: int) -> None:
        """Release bytes of a connection's requests, because their batches are appended or refused."""
        charges = self.whole[conn]
        self._release(conn, charges, min(charges.released_bytes + size, charges.received_bytes))

    @hot
    def answered(self, conn: ConnId, last: int) -> None:
        """Release all that is left of a connection's requests up to and including `last`."""
        charges = self.whole[conn]
        groups = charges.groups
        while groups and groups[0][0] <= last:
            _, overhead_bytes, end = groups.popleft()
            self.held -= overhead_bytes
            charges.overhead_bytes -= overhead_bytes
            self._release(conn, charges, max(charges.released_bytes, end))
        if not groups:
            del self.whole[conn]

    @hot
    def _release(self, conn: ConnId, charges: RequestCharges, end: int) -> None:
        self.held -= end - charges.released_bytes
        charges.released_bytes = end
        if self._ahead == conn and self._ahead_until is not None and self._ahead_until < end:
            self._ahead = None

    def left(self, conn: ConnId) -> None:
        """Release all memory of a closed connection. What the node keeps of its requests is in `node_bytes`."""
        self.held -= self.held_by(conn)
        self.under_way.pop(conn, None)
        self.whole.pop(conn, None)
        self.waiting.pop(conn, None)
        if self._ahead == conn:
            self._ahead = None

    @hot
    def node_holds(self, size: int) -> None:
        """Set the memory that the node holds."""
        self.held += size - self.node_bytes
        self.node_bytes = size

    # ---- who must wait -------------------------------------------------------------------------------

    @property
    @hot
    def is_scarce(self) -> bool:
        """Whether three quarters of the pool are used."""
        return self.bytes_max > 0 and self.held >= self.bytes_max - (self.bytes_max >> 2)

    @property
    @hot
    def is_disk_behind(self) -> bool:
        """Whether producers must wait until the node has got rid of some batches."""
        return self.is_scarce and 16 * self.node_bytes > self.bytes_max

    @hot
    def held_by(self, conn: ConnId) -> int:
        """Return the cost of a connection's requests."""
        charges = self.whole.get(conn)
        return self.under_way.get(conn, 0) + (0 if charges is None else charges.held_bytes)

    @hot
    def must_pause(self, conn: ConnId) -> bool:
        """Return whether a connection is not to be read from until some of its requests are appended or answered.

        In the middle of a large request only `admits` decides, because completing it may be what frees its memory.
        """
        if not self.is_scarce or conn not in self.whole or conn in self.under_way:
            return False
        return self.held >= self.bytes_max or self.held_by(conn) * len(self.whole) > self.held

    def largest_holder(self) -> ConnId | None:
        """Return the connection that holds the most, or None if the node holds more."""
        conn = max(self.under_way | self.whole, key=self.held_by, default=None)
        return conn if conn is not None and self.held_by(conn) > self.node_bytes else None

    def check(self) -> None:
        """Assert the invariants that hold between turns."""
        assert self.held == self.node_bytes + sum(map(self.held_by, self.under_way | self.whole))
        assert not self.waiting or (self.held >= self.bytes_max > 0 and not self._may_exceed())
        assert self._ahead not in self.waiting or self._ahead_until is not None
        assert self._ahead is None or self._ahead in self.under_way or self._ahead in self.whole
