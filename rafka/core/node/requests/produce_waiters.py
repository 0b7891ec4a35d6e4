"""Keeps the produces of the fast path until their batches are committed, and then acknowledges them.

Waiting is organised by the turn of the event loop, and not by request and partition:

    Arrivals   the produces of one turn that have the same timeout; they share one timer
    Cohort     their batches for one partition that go to the disk in one write; one entry in that partition's queue

A produce counts its batches that are not committed yet, and is answered when none is left.
"""

from collections.abc import Callable

from rafka.core.api.produce_response import ProduceResponse, TopicProduceResponse
from rafka.core.errors import ErrorCode
from rafka.core.history.store import AppendStart, HistoryStore
from rafka.core.log.state import PendingWrite
from rafka.core.machine import Outbox
from rafka.core.node.partitions import CheckedBatch
from rafka.core.node.purgatory import RECHECK_MS, Purgatory
from rafka.core.plain_produce import Acknowledge, PlainProduce
from rafka.core.replication.partition import Partition
from rafka.core.shape import field, mutable
from rafka.core.types import Now, Ticket
from rafka.speedups import hot

Failures = dict[Partition, ErrorCode]
"""The errors of a produce."""


class DecodedProduce(PlainProduce):
    """A decoded request, or a part of one, that the fast path has appended. Its head names no topic.

    Its session has no template for it, so it is answered with a full response, and not with `Acknowledge`.
    """

    __slots__ = ("response", "topics")

    response: ProduceResponse
    """The response, which the parts of a divided request share."""
    topics: list[tuple[TopicProduceResponse, int]]
    """Each topic's entry in the response, which is filled at the end, and the topic's number of `results`."""


@hot
class Arrivals:
    """The plain produces that have arrived in one turn with the same timeout."""

    __slots__ = ("cohorts", "failures", "owner", "produces", "ticket", "unanswered")

    @hot
    def __init__(self, owner: "ProduceWaiters") -> None:
        self.owner = owner
        self.produces: list[PlainProduce] = []
        self.cohorts: list[Cohort] = []
        self.unanswered = 0
        self.failures: dict[PlainProduce, Failures] = {}
        """The unanswered produces that need a full response, with their errors so far."""
        self.ticket = Ticket(0)


@hot
class Cohort:
    """Consecutive batches of plain produces, which wait for their commit as one."""

    __slots__ = ("arrivals", "end_offset", "is_done", "members", "partition", "write")

    @hot
    def __init__(
        self, arrivals: Arrivals, partition: Partition, first: PlainProduce, write: PendingWrite
    ) -> None:
        self.arrivals = arrivals
        self.partition = partition
        self.members = [first]
        self.write: PendingWrite | None = write
        """The write that has the batches; None in a snapshot of an earlier release."""
        self.end_offset = write.end_offset
        self.is_done = False

    @hot
    def committed(self, _now: Now, /) -> None:
        """See `CommitWaiter`."""
        self.is_done = True
        complete: list[PlainProduce] = []
        for produce in self.members:
            produce.missing -= 1  # it is negative after a timeout
            if not produce.missing:
                complete.append(produce)
        if complete:
            self.arrivals.owner.answer(self.arrivals, complete)

    def lost(self, code: ErrorCode, now: Now, /) -> None:
        """See `CommitWaiter`."""
        for produce in self.members:
            if produce.missing > 0:
                self.arrivals.failures.setdefault(produce, {})[self.partition] = code
        self.committed(now)


@hot
@mutable(repr=False)
class ProduceWaiters:
    """The plain produces of one node that are appended and not answered."""

    out: Outbox
    purgatory: Purgatory
    history: HistoryStore
    reply_in_full: Callable[[PlainProduce, Failures], None]
    """Answers a produce that has errors or was decoded in full."""
    _arrivals: dict[int, Arrivals] = field(factory=dict)
    """Those of this turn, by their timeout in milliseconds."""
    _cohorts: dict[Partition, Cohort] = field(factory=dict)
    """The cohorts that may still grow in this turn."""

    @hot
    def wait(self, produce: PlainProduce, batches: list[CheckedBatch], now: Now) -> None:
        """Make a produce wait for its batches, each of which has just become the last one in its log."""
        arrivals = self._admit(produce, now)
        head, results = produce.head, produce.results
        starts: list[AppendStart] = []
        for position, (partition, _, _) in enumerate(batches):
            log = partition.log
            write = log.queue[-1]
            base_offset = results[position][1]
            queue = partition.lines[head.acks]
            cohort = self._cohorts.get(partition)
            if (
                cohort is not None
                and cohort.write is write
                and cohort.arrivals is arrivals
                and cohort.end_offset == base_offset
                and queue.extend(write.end_offset, cohort)
            ):
                previous = cohort.members[-1]
                cohort.members.append(produce)
                cohort.end_offset = write.end_offset
                if previous.conn == produce.conn and previous.head is head:
                    continue  # the history has one entry for a client's consecutive batches
            else:
                cohort = self._cohorts[partition] = Cohort(arrivals, partition, produce, write)
                arrivals.cohorts.append(cohort)
                queue.wait(write.end_offset, cohort)
            starts.append((log, partition.leader_epoch, base_offset))
        if starts:
            self.history.appended_to(starts, produce.conn, head.client_id, head.acks, now)

    @hot
    def _admit(self, produce: PlainProduce, now: Now) -> Arrivals:
        """Start the timeout of a produce."""
        timeout_ms = produce.head.timeout_ms
        arrivals = self._arrivals.get(timeout_ms)
        if arrivals is None or not arrivals.unanswered:
            arrivals = self._arrivals[timeout_ms] = Arrivals(self)
            self.purgatory.park(arrivals, self._timed_out, now, max(timeout_ms, 0))
        arrivals.produces.append(produce)
        arrivals.unanswered += 1
        produce.missing = len(produce.results)
        if isinstance(produce, DecodedProduce):
            arrivals.failures[produce] = {}
        return arrivals

    def share(self, produce: PlainProduce, partition: Partition, offset: int, now: Now) -> None:
        """Make a produce wait whose records, from `offset` on, are in the batch that another has just appended."""
        cohort, head = self._cohorts[partition], produce.head
        cohort.members.append(produce)
        cohort.arrivals.produces.append(produce)
        cohort.arrivals.unanswered += 1
        produce.missing = 1
        self.history.appended(
            partition.log, partition.leader_epoch, offset, produce.conn, head.client_id, head.acks, now
        )

    @hot
    def end_turn(self) -> None:
        """Close the groups of this turn, since later batches go into other writes."""
        if self._arrivals:
            self._arrivals.clear()
            self._cohorts.clear()

    @hot
    def answer(self, arrivals: Arrivals, produces: list[PlainProduce]) -> None:
        """Answer produces that wait for nothing more."""
        if arrivals.failures:
            for produce in produces:
                if produce in arrivals.failures:
                    self.reply_in_full(produce, arrivals.failures.pop(produce))
                else:
                    self.out.effects.append(Acknowledge([produce]))
        else:
            self.out.effects.append(Acknowledge(produces))
        arrivals.unanswered -= len(produces)
        if not arrivals.unanswered:
            self.purgatory.finish(arrivals.ticket)
            arrivals.cohorts.clear()  # the cycle between them would leave every batch to the garbage collector

    def _timed_out(self, arrivals: Arrivals, now: Now) -> None:
        """Answer the produces whose timeout has passed, except those that wait for the local disk alone."""
        awaited: dict[PlainProduce, list[Partition]] = {
            produce: [] for produce in arrivals.produces if produce.missing > 0
        }
        for cohort in arrivals.cohorts:
            for produce in () if cohort.is_done else cohort.members:
                if produce.missing > 0:
                    awaited[produce].append(cohort.partition)
        for produce, partitions in awaited.items():
            if not any(partition.awaits_only_disk(produce.head.acks) for partition in partitions):
                failures = arrivals.failures.setdefault(produce, {})
                for partition in partitions:
                    failures[partition] = partition.late_refusal
                produce.missing = 0
                self.answer(arrivals, [produce])
        if arrivals.unanswered:
            self.purgatory.park(arrivals, self._timed_out, now, RECHECK_MS)
