"""Queues the Produce requests that take more than one turn of the event loop.

A connection's validation pauses after LARGE_STEP_NS. A request that needs more continues in later turns, and so
does one that must wait until `wake` is called, because schema ids are being read or disk space is being freed. The
connection's further Produce requests queue behind it, which keeps their order. Other connections are served meanwhile.

A request has one *part* for each partition. One with many parts is served in *portions*, one for each turn. A portion
has `room` for a certain weight: a part weighs 1, or HEAVY if its log has no files yet. Its `steps` are the unfinished
validation of its last part. A response promises nothing across partitions, so a portion may meet another leader or
other settings than the one before.

Memory is bounded: only ACTIVE_MAX requests hold decompressed data, and the server stops reading from a connection
with many unanswered requests. The queue of a closed connection is dropped, unless its client expected no answer.
"""

from collections import deque
from collections.abc import Iterator
from itertools import islice

from rafka.core.machine import Alarm, Alarms
from rafka.core.node.broker_client import LOCAL_CONN
from rafka.core.node.datapath.delayed_produce import DelayedProduce, PartitionAppend, Portion
from rafka.core.node.datapath.validator import HEAVY, Validator
from rafka.core.node.free_space import WAIT_NS, space_for
from rafka.core.record.batch import CODEC_MASK
from rafka.core.record.stream import WAIT
from rafka.core.scheduler import Account, Scheduler
from rafka.core.shape import field, mutable
from rafka.core.time_units import MS
from rafka.core.types import ConnId, MonoNs, Now
from rafka.core.work_costs import APPENDED_BATCH_NS, APPENDED_BYTES_A_NS, LARGE_STEP_NS
from rafka.speedups import hot

PORTION_WEIGHT = 300
"""A turn has time to append to this many existing logs, and to complete the writes of as many."""
ACTIVE_MAX = 4
CLOSED_MAX = 64
CLOSED_BYTES_MAX = 128 << 20
"""The queues of closed connections are kept up to this number and total size."""


@mutable
class _Queue:
    """The Produce requests of one connection that wait for validation."""

    requests: deque[DelayedProduce]
    portion: Portion | None = None
    """The parts of the first request whose validation has begun."""
    is_closed: bool = False


@hot
@mutable
class Backlog:
    """The validations in progress.

    From `on_due`, its owner has the scheduler call `resume` for each `active` connection. It clears `spent` after each
    turn.
    """

    validator: Validator
    alarms: Alarms[Alarm]
    on_due: Alarm
    scheduler: Scheduler
    queues: dict[ConnId, _Queue] = field(factory=dict)
    """The first ACTIVE_MAX queues that are not waiting are worked on."""
    waiting: dict[ConnId, None] = field(factory=dict)
    """The queues whose validation has yielded WAIT, or that wait for disk space. They hold no decompressed data."""
    spent: dict[ConnId, int] = field(factory=dict)
    """The estimated CPU time in ns that each connection has used in this turn."""

    @hot
    def submit(self, produce: DelayedProduce, now: Now) -> Portion | None:
        """Validate a request, and return what can be appended now. `resume` returns the rest in later turns."""
        conn = produce.conn
        # A request with acks=0 is never retried, and is lost if its connection closes while more than CLOSED_MAX queues
        # exist. So it is not postponed without need, and in that case it is not divided either.
        is_answered = produce.head.acks != 0
        if conn in self.queues or (is_answered and self.spent.get(conn, 0) > LARGE_STEP_NS):
            self._enqueue(produce, None)
            return None
        may_divide = is_answered or len(self.queues) < CLOSED_MAX
        portion = Portion(produce, PORTION_WEIGHT if may_divide else HEAVY * len(produce.parts))
        if not self._advance(portion, now):
            self._enqueue(produce, portion)
            return None
        if produce.served < len(produce.parts):
            self._enqueue(produce, None)
        return portion

    def validate_at_once(self, produce: DelayedProduce, now: Now) -> bool:
        """Try to validate a request for one partition without queueing it, and return whether that was possible."""
        is_validated = self._advance(Portion(produce, PORTION_WEIGHT), now)
        self.waiting.pop(produce.conn, None)
        return is_validated

    def _enqueue(self, produce: DelayedProduce, portion: Portion | None) -> None:
        if produce.conn in self.queues:
            self.queues[produce.conn].requests.append(produce)
            return
        # If too many validations are active, this one is dropped with its memory, and starts again in its turn.
        is_active = produce.conn in self.waiting or self._runnable() < ACTIVE_MAX
        self.queues[produce.conn] = _Queue(deque([produce]), portion if is_active else None)
        if portion is not None and not is_active:
            portion.steps = None
            for part in portion.parts:
                part.batch = part.rejection = None
        self._schedule()

    def active(self) -> list[ConnId]:
        """Return the connections whose requests are worked on."""
        front = islice(self.queues, ACTIVE_MAX + len(self.waiting))
        return [conn for conn in front if conn not in self.waiting][:ACTIVE_MAX]

    def resume(self, conn: ConnId, now: Now) -> Iterator[Portion]:
        """Take one step for a connection, if it is still active. Yield the portions whose validation is complete."""
        if conn in self.active():
            queue = self.queues[conn]
            yield from self._serve(conn, queue, now)
            if not queue.requests:
                del self.queues[conn]
                if queue.is_closed:
                    self.validator.sampler.forget(conn)
        self._schedule()

    def _serve(self, conn: ConnId, queue: _Queue, now: Now) -> Iterator[Portion]:
        """Do one turn's work for one connection."""
        weight = 0
        while queue.requests and self.spent.get(conn, 0) <= LARGE_STEP_NS and weight < PORTION_WEIGHT:
            produce = queue.requests[0]
            portion = queue.portion = queue.portion or Portion(produce, PORTION_WEIGHT)
            if not self._advance(portion, now):
                return
            queue.portion = None
            weight += PORTION_WEIGHT - portion.room
            if produce.served == len(produce.parts):
                queue.requests.popleft()
            yield portion
            if self._runnable() > ACTIVE_MAX:
                self.queues[conn] = self.queues.pop(conn)  # a waiting connection takes its place
                return

    @hot
    def _advance(self, portion: Portion, now: Now) -> bool:
        """Validate until the connection has used its share of the turn; return whether the portion is complete."""
        produce = portion.produce
        position = produce.served + len(portion.parts)
        spent_ns = self.spent.get(produce.conn, 0)
        account = self.scheduler.account_of(produce.conn)
        while portion.steps is not None or (portion.room > 0 and position < len(produce.parts)):
            if portion.steps is None:
                part = produce.parts[position]
                cost_ns = self.validator.begin(portion, part, now)
                position += 1
                size_bytes = 0 if part.header is None else part.header.size_bytes
                _charge(account, part, cost_ns + APPENDED_BATCH_NS + size_bytes // APPENDED_BYTES_A_NS)
                if part.header is not None and part.header.attributes & CODEC_MASK:
                    account.unbilled_ns += cost_ns
            else:
                cost_ns = _next_step(portion)
                _charge(account, portion.parts[-1], max(cost_ns, 0))
                account.unbilled_ns += max(cost_ns, 0)
            if cost_ns == WAIT:
                self.waiting[produce.conn] = None
                self.spent[produce.conn] = spent_ns
                return False
            spent_ns += cost_ns
            if cost_ns and spent_ns > LARGE_STEP_NS:
                self.spent[produce.conn] = spent_ns
                return False
        if self.validator.partitions.space.expects_room and self._awaits_room(portion):
            self.waiting[produce.conn] = None
            self.spent[produce.conn] = spent_ns
            return False
        produce.served = position
        # The request's next portion needs a turn of its own.
        self.spent[produce.conn] = spent_ns if position == len(produce.parts) else LARGE_STEP_NS + 1
        return True

    def _awaits_room(self, portion: Portion) -> bool:
        """Return whether a validated portion waits for the disk space that is being freed, instead of being refused."""
        produce = portion.produce
        # The broker's own writers share one connection, on which a waiting write would hold up all others.
        if produce.conn == LOCAL_CONN or produce.head.timeout_ms * MS <= WAIT_NS or portion.grown_bytes:
            return False
        space_bytes = sum(
            space_for(part.partition.log, len(part.batch[0]))
            for part in portion.parts
            if part.partition is not None and part.batch is not None and part.rejection is None
        )
        return space_bytes > 0 and self.validator.partitions.space.must_wait(space_bytes)

    def wake(self) -> None:
        """Continue the waiting validations, after those in progress."""
        for conn in self.waiting:
            self.queues[conn] = self.queues.pop(conn)
        self.waiting.clear()
        self._schedule()

    def disconnected(self, conn: ConnId) -> None:
        """Forget a closed connection. Its acks=0 requests are still appended: the client will not retry them."""
        queue = self.queues.get(conn)
        if queue is not None and self._may_keep(queue):
            queue.is_closed = True
            return
        self.queues.pop(conn, None)
        self.waiting.pop(conn, None)
        self.validator.sampler.forget(conn)
        if queue is not None:  # without their cycles, the requests free their memory at once
            for produce in queue.requests:
                produce.parts.clear()
            if queue.portion is not None:
                queue.portion.steps = None

    def _may_keep(self, queue: _Queue) -> bool:
        """Return whether the queue of a closed connection is to be kept: it has acks=0 requests, and there is room."""
        kept = [queue, *(other for other in self.queues.values() if other.is_closed)]
        produces = (produce for kept_queue in kept for produce in kept_queue.requests)
        size_bytes = sum(len(part.records or b"") for produce in produces for part in produce.parts)
        has_room = len(kept) <= CLOSED_MAX and size_bytes <= CLOSED_BYTES_MAX
        return has_room and any(produce.head.acks == 0 for produce in queue.requests)

    def parts_of(self, conn: ConnId) -> list[PartitionAppend]:
        """Return the parts of a connection's requests that have not left the backlog."""
        queue = self.queues.get(conn)
        produces = () if queue is None else queue.requests
        return [part for produce in produces for part in produce.parts[produce.served :]]

    def clear(self) -> list[DelayedProduce]:
        """Remove and return all requests, for a shutdown."""
        produces = [produce for queue in self.queues.values() for produce in queue.requests]
        self.queues.clear()
        self.waiting.clear()
        return produces

    def _runnable(self) -> int:
        return len(self.queues) - len(self.waiting)

    def _schedule(self) -> None:
        # The sampler's spot checks of records are optional, so they stop while the backlog is full.
        self.validator.sampler.is_suspended = self._runnable() >= ACTIVE_MAX
        if self._runnable():
            self.alarms.set(self.on_due, MonoNs(0))


@hot
def _charge(account: Account, part: PartitionAppend, work_ns: int) -> None:
    account.spend(work_ns)
    if part.partition is not None:
        part.partition.log.traffic.work_ns += work_ns


def _next_step(portion: Portion) -> int:
    """Continue the validation of the last part, and return the cost of that step, or WAIT."""
    assert portion.steps is not None
    cost_ns = next(portion.steps, None)
    if cost_ns is None:
        portion.steps = None
    return cost_ns or 0
