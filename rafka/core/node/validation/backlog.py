"""Queues the Produce requests whose validation takes more than one turn of the event loop.

A validation is a generator that yields the estimated CPU time of each step, or WAIT if it cannot go on until `wake`
is called, for example because schema ids are being read. Each connection may spend TURN_NS per turn on validation.
A request that needs more continues in later turns, and the connection's further Produce requests queue behind it,
which keeps their order. Other connections are served meanwhile. A request for many partitions is queued in parts
(`division.py`), one for each turn. The fast path cannot stop halfway, so a request that begins there within its
connection's share may take up to TURN_NS more.

Whatever reaches the front of a queue is first offered to the fast path. Otherwise a client that always has several
requests in flight would stay on the slower general path after a single wide or costly request.

Memory is bounded: only ACTIVE_MAX requests hold decompressed data, and the server stops reading from a connection
with many unanswered requests. The queue of a closed connection is dropped, unless its client expected no answer.
"""

from collections import deque
from collections.abc import Callable, Iterator
from itertools import islice

from rafka.core.api.produce_request import ProduceRequest
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.machine import Alarm, Alarms
from rafka.core.node.validation.division import PART_PARTITIONS, DividedProduces, partition_count
from rafka.core.node.validation.validator import Validated, Validator
from rafka.core.record.stream import TURN_NS, WAIT, CpuSteps
from rafka.core.record.validate import BatchRejection
from rafka.core.shape import field, mutable
from rafka.core.types import ConnId, MonoNs, Now

ACTIVE_MAX = 4
CLOSED_MAX = 64
CLOSED_BYTES_MAX = 128 << 20
"""The queues of closed connections are kept up to this number and total size."""

FastPath = Callable[[Requested, Now], bool]
"""Appends a request without `Validator.validate`, or returns False."""


@mutable
class _Queue:
    """The Produce requests of one connection that wait for validation."""

    requests: deque[Requested]
    steps: CpuSteps[None] | None
    """The validation of the first request, once it has started."""
    results: list[Validated]
    """The results of that validation so far."""
    is_closed: bool = False

    def bodies(self) -> Iterator[ProduceRequest]:
        return (request.body for request in self.requests if isinstance(request.body, ProduceRequest))


@mutable
class Backlog:
    """The scheduler of all validations. Its owner calls `resume` from `on_due`, and clears `spent` after each turn."""

    validator: Validator
    alarms: Alarms[Alarm]
    on_due: Alarm
    queues: dict[ConnId, _Queue] = field(factory=dict)
    """The first ACTIVE_MAX queues that are not waiting are worked on."""
    waiting: dict[ConnId, None] = field(factory=dict)
    """The queues whose validation has yielded WAIT. They hold no decompressed data."""
    spent: dict[ConnId, int] = field(factory=dict)
    """The estimated CPU time in ns that each connection has used in this turn."""
    divided: DividedProduces = field(factory=DividedProduces)

    def submit(self, event: Requested, now: Now) -> list[Validated] | None:
        """Validate a request. None: `resume` returns the result in a later turn."""
        assert isinstance(event.body, ProduceRequest)
        # A request with acks=0 is never retried, and would be lost if its connection closed while more than CLOSED_MAX
        # queues exist. So in that case it is not divided.
        if partition_count(event) > PART_PARTITIONS and (event.body.acks or len(self.queues) < CLOSED_MAX):
            queue = self.queues.setdefault(event.conn, _Queue(deque(), None, []))
            queue.requests += self.divided.divide(event)
            self._schedule()
            return None
        if event.conn in self.queues:
            self.queues[event.conn].requests.append(event)
            return None
        if event.body.acks and self.spent.get(event.conn, 0) > TURN_NS:
            # Its validation does not begin, so that the fast path can take the request in the next turn. A request
            # with acks=0 is not postponed without need, because a queue may be dropped with its connection.
            self.queues[event.conn] = _Queue(deque([event]), None, [])
            self._schedule()
            return None
        results: list[Validated] = []
        steps = self.validator.validate(event, now, results)
        if self._advance(event.conn, steps):
            return results
        is_active = event.conn in self.waiting or self._runnable() < ACTIVE_MAX
        # If too many validations are active, this one is dropped with its memory, and starts again in its turn.
        self.queues[event.conn] = _Queue(deque([event]), steps if is_active else None, results)
        self._schedule()
        return None

    def resume(self, try_fast_path: FastPath, now: Now) -> Iterator[tuple[Requested, list[Validated]]]:
        """Do one turn's work, and yield the requests whose validation is complete."""
        front = islice(self.queues.items(), ACTIVE_MAX + len(self.waiting))
        for conn, queue in [entry for entry in front if entry[0] not in self.waiting][:ACTIVE_MAX]:
            yield from self._serve(conn, queue, try_fast_path, now)
            if not queue.requests:
                del self.queues[conn]
                if queue.is_closed:
                    self.validator.sampler.forget(conn)
        self._schedule()

    def _serve(
        self, conn: ConnId, queue: _Queue, try_fast_path: FastPath, now: Now
    ) -> Iterator[tuple[Requested, list[Validated]]]:
        """Do one turn's work for one connection."""
        while queue.requests and self.spent.get(conn, 0) <= TURN_NS:
            request = queue.requests[0]
            if queue.steps is None and try_fast_path(request, now):
                queue.requests.popleft()
            else:
                if queue.steps is None:
                    queue.results = []
                    queue.steps = self.validator.validate(request, now, queue.results)
                if not self._advance(conn, queue.steps):
                    return
                queue.steps = None
                yield queue.requests.popleft(), queue.results
            if self._runnable() > ACTIVE_MAX:
                self.queues[conn] = self.queues.pop(conn)  # a waiting connection takes its place
                return
            # A full part of a divided request is enough work for this turn.
            if partition_count(request) == PART_PARTITIONS:
                return

    def wake(self) -> None:
        """Continue the waiting validations, after those in progress."""
        for conn in self.waiting:
            self.queues[conn] = self.queues.pop(conn)
        self.waiting.clear()
        self._schedule()

    def disconnected(self, conn: ConnId) -> None:
        """Forget a closed connection. Its acks=0 requests are still appended: the client will not retry them."""
        self.divided.disconnected(conn)
        queue = self.queues.get(conn)
        if queue is not None and self._may_keep(queue):
            queue.is_closed = True
        else:
            self.queues.pop(conn, None)
            self.waiting.pop(conn, None)
            self.validator.sampler.forget(conn)

    def _may_keep(self, queue: _Queue) -> bool:
        """Return whether the queue of a closed connection is to be kept: it has acks=0 requests, and there is room."""
        kept = [queue, *(other for other in self.queues.values() if other.is_closed)]
        topics = (topic for kept_queue in kept for body in kept_queue.bodies() for topic in body.topic_data)
        size_bytes = sum(len(data.records or b"") for topic in topics for data in topic.partition_data)
        has_room = len(kept) <= CLOSED_MAX and size_bytes <= CLOSED_BYTES_MAX
        return has_room and any(body.acks == 0 for body in queue.bodies())

    def clear(self) -> list[tuple[Requested, list[Validated]]]:
        """Drop all requests for a shutdown. Return the parts of divided ones, with a refusal for each batch."""
        parts = [
            request
            for queue in self.queues.values()
            for request in queue.requests
            if self.divided.has(request)
        ]
        self.queues.clear()
        self.waiting.clear()
        refusal: Validated = None, None, BatchRejection(ErrorCode.NOT_LEADER_OR_FOLLOWER, "")
        return [(part, [refusal] * PART_PARTITIONS) for part in parts]

    def _runnable(self) -> int:
        return len(self.queues) - len(self.waiting)

    def _schedule(self) -> None:
        self.validator.sampler.is_suspended = self._runnable() >= ACTIVE_MAX
        if self._runnable():
            self.alarms.set(self.on_due, MonoNs(0))

    def _advance(self, conn: ConnId, steps: CpuSteps[None]) -> bool:
        """Run steps until the connection has used its share of the turn; return whether they have ended."""
        for cost in steps:
            if cost == WAIT:
                self.waiting[conn] = None
                return False
            spent = self.spent[conn] = self.spent.get(conn, 0) + cost
            if spent > TURN_NS:
                return False
        return True
