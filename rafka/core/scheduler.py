"""Divides a node's one thread among its clients and tasks.

Each turn of the event loop has one budget of work. Work is counted in estimated nanoseconds (`work_costs.py`), because
the core reads no clock, and is charged to an *account*: a connection, or a task such as compaction. Long work comes in
*steps*. A step runs at once while the budget lasts and nothing waits, so a node that keeps up queues nothing.

Otherwise the step waits in its account. The node then serves the *classes* of work in proportion to their weights, and
the accounts of a class equally. A class that has no work leaves its share to the others.

    scheduler ─┬─ quorum (16)      ─── connections of controller listeners
               ├─ replication (8)  ─── connections of other brokers, and this node's copying from its leaders
               ├─ logins (4)       ─── connections, until they have logged in
               ├─ clients (4)      ─── all other connections
               ├─ old reads (2)    ─── each connection's checks and searches on disk
               └─ background (1)   ─── compaction, retention, tiering, …
"""

from collections.abc import Callable, Iterator
from typing import Final

from rafka.core.fair_queue import FairQueue
from rafka.core.shape import field, mutable
from rafka.core.types import ConnId, Now
from rafka.core.work_costs import REQUEST_NS
from rafka.speedups import hot

TURN_BUDGET_NS = 1_400_000
UNLIMITED: Final = 1 << 62
NO_API: Final = -1
_WEIGHT_MAX: Final = 16

WorkStep = Callable[[Now], None]
"""A bounded piece of work, which charges its own cost. Like an alarm, it is a method and waits at most once."""


@hot
@mutable(repr=False)
class WorkClass:
    """A kind of work that has its own share of a busy node."""

    name: str
    weight: int
    spent_ns: int = 0
    usage: int = 0
    """The work that it has done while others waited, divided by its weight."""
    waiting: FairQueue["Account"] = field(factory=FairQueue)
    is_queued: bool = False


@hot
@mutable(repr=False)
class Account:
    """The work and the memory of one connection or task."""

    scheduler: "Scheduler"
    work_class: WorkClass
    spent_ns: int = 0
    usage: int = 0
    """The work that it has done while others waited."""
    unbilled_ns: int = 0
    """The work that its request quota has yet to charge, because the size of a request does not predict it."""
    request_bytes: int = 0
    """The memory that its requests count for, without the batches that are appended (`net/memory_pool.py`)."""
    response_bytes: int = 0
    """The memory of its responses that are being loaded, or that its client has not read."""
    old_reads: "Account | None" = None
    """A connection's second account, once it has read old records."""
    steps: dict[WorkStep, int] = field(factory=dict)
    """The steps that wait, oldest first, with the work that each is expected to do."""
    is_queued: bool = False
    _api_key: int = NO_API
    """The API of the latest request, to which all work since `_api_began_ns` is attributed."""
    _api_began_ns: int = 0
    _earlier_by_api: dict[int, int] = field(factory=dict)

    @hot
    def spend(self, work_ns: int) -> None:
        """Charge work that has been done."""
        scheduler, work_class = self.scheduler, self.work_class
        self.spent_ns += work_ns
        work_class.spent_ns += work_ns
        scheduler.turn_ns += work_ns
        if scheduler.is_crowded:
            self.usage += work_ns
            work_class.usage += work_ns * _WEIGHT_MAX // work_class.weight

    @hot
    def submit(self, step: WorkStep, now: Now) -> None:
        """Run a step now if the turn has room, and otherwise when it is this account's turn."""
        if self.scheduler.has_room:
            step(now)
        else:
            self.enqueue(step)

    def enqueue(self, step: WorkStep, expected_ns: int = REQUEST_NS) -> None:
        """Run a step when it is this account's turn."""
        self.steps[step] = expected_ns
        self.scheduler.add_waiting(self)

    @hot
    def begin_request(self, api_key: int) -> None:
        """Attribute the work from now on to an API."""
        if api_key != self._api_key:
            earlier_ns = self._earlier_by_api.get(self._api_key, 0)
            self._earlier_by_api[self._api_key] = earlier_ns + self.spent_ns - self._api_began_ns
            self._api_key = api_key
            self._api_began_ns = self.spent_ns

    def spent_by_api(self) -> dict[int, int]:
        """Return the work in nanoseconds by API key, without the work before the first request."""
        by_api = dict(self._earlier_by_api)
        by_api[self._api_key] = by_api.get(self._api_key, 0) + self.spent_ns - self._api_began_ns
        del by_api[NO_API]
        return by_api

    def take_unbilled_ns(self) -> int:
        """Return the unbilled work of both accounts of a connection, and count it as billed."""
        work_ns, self.unbilled_ns = self.unbilled_ns, 0
        return work_ns if self.old_reads is None else work_ns + self.old_reads.take_unbilled_ns()

    def hold_responses(self, change_bytes: int) -> None:
        """Count more memory in responses, or less."""
        self.response_bytes += change_bytes
        self.scheduler.response_bytes += change_bytes


@hot
class Scheduler:
    """The accounts of one node, and the order in which their waiting steps run."""

    def __init__(self, budget_ns: int = UNLIMITED) -> None:
        self.budget_ns = budget_ns
        self.turn_ns = 0
        """The work of this turn so far."""
        self.script_ns = 0
        """The work of the running script's step. A script adds to this, and need not know its account."""
        self.is_crowded = False
        """Whether steps wait, or are being taken from the queues."""
        self.crowded_turns = 0
        """The number of turns that have left steps waiting."""
        self._has_skipped_turn = False
        self.response_bytes = 0
        """The memory in the responses of all accounts."""
        self.response_bytes_max = UNLIMITED
        self.batch_bytes = 0
        """The memory in batches that the node holds, and that no connection is charged for (`net/memory_pool.py`).

        Each queue in which a batch can wait adds what it takes and subtracts what it drops: the writes of a log, the
        journal, the repeats that are to be compared, and the produces of closed connections. The write-behind buffers
        and the bundle of diskless partitions have fixed budgets of their own, and take nothing beyond those.
        """
        self.released_bytes: dict[ConnId, int] = {}
        """By connection, the request bytes that this turn has appended or refused. The server empties it."""
        self.reports_releases = False
        """Whether the server needs `released_bytes`. A node with few and small requests is spared that work."""

        self.quorum = WorkClass("quorum", _WEIGHT_MAX)
        self.replication = WorkClass("replication", 8)
        self.logins = WorkClass("logins", 4)
        self.clients = WorkClass("clients", 4)
        self.old_reads = WorkClass("old reads", 2)
        self.background = WorkClass("background", 1)
        self.connections: dict[ConnId, Account] = {}
        self.tasks: dict[str, Account] = {}
        self._waiting: FairQueue[WorkClass] = FairQueue()

    @property
    def classes(self) -> list[WorkClass]:
        """All classes of work, by falling weight."""
        return [self.quorum, self.replication, self.logins, self.clients, self.old_reads, self.background]

    # ---- accounts ----------------------------------------------------------------------------------

    def task(self, name: str, work_class: WorkClass | None = None) -> Account:
        """Return the account of a task. A new one is background work, unless a class is given."""
        if name not in self.tasks:
            self.tasks[name] = Account(self, work_class or self.background)
        return self.tasks[name]

    @hot
    def account_of(self, conn: ConnId) -> Account:
        """Return a connection's account. All requests without an open connection share one."""
        account = self.connections.get(conn)
        return self.task("internal requests", self.clients) if account is None else account

    def old_reads_of(self, conn: ConnId) -> Account:
        """Return the account for a connection's checks and searches on disk."""
        account = self.account_of(conn)
        if self.is_of_cluster(account):
            return account
        if account.old_reads is None:
            account.old_reads = Account(self, self.old_reads)
        return account.old_reads

    def is_of_cluster(self, account: Account) -> bool:
        """Return whether an account works for the quorum or for replication, on which all clients depend."""
        return account.work_class in (self.quorum, self.replication)

    # ---- a turn ------------------------------------------------------------------------------------

    @property
    @hot
    def has_room(self) -> bool:
        """Whether work may be done without waiting."""
        return not self.is_crowded and self.turn_ns < self.budget_ns

    @property
    @hot
    def has_response_memory(self) -> bool:
        """Whether the responses of all accounts are within their budget."""
        return self.response_bytes < self.response_bytes_max

    def add_waiting(self, account: Account) -> None:
        """Queue an account that has steps, unless it is queued or running."""
        self.is_crowded = True
        if not account.is_queued:
            account.is_queued = True
            account.work_class.waiting.push(account, next(iter(account.steps.values())))
            self._add_class(account.work_class)

    def _add_class(self, work_class: WorkClass) -> None:
        if not work_class.is_queued:
            work_class.is_queued = True
            self._waiting.push(work_class)

    def due_steps(self, *, has_results: bool = False) -> Iterator[WorkStep]:
        """Yield this turn's waiting steps. The caller runs each before it takes the next.

        A turn's responses and writes leave only at its end. So a turn that already has such results takes no steps,
        unless the last one took none. Steps get at least half a budget, or work that cannot wait could starve them.
        """
        self._has_skipped_turn = has_results and not self._has_skipped_turn
        if self._has_skipped_turn:
            self.crowded_turns += 1
            return
        limit_ns = max(self.budget_ns, self.turn_ns + (self.budget_ns + 1) // 2)
        while self._waiting and self.turn_ns < limit_ns:
            work_class = self._waiting.pop()
            account = work_class.waiting.pop()
            if account.steps:  # they may have been cancelled
                step = next(iter(account.steps))
                del account.steps[step]
                account_ns, class_ns = account.spent_ns, work_class.spent_ns
                yield step
                if account.work_class is not work_class:
                    elsewhere_ns = (account.spent_ns - account_ns) - (work_class.spent_ns - class_ns)
                    _move_usage(max(elsewhere_ns, 0), account.work_class, work_class)
            # Both return to their queues only now, with the usage that the step has added.
            account.is_queued = work_class.is_queued = False
            if account.steps:
                self.add_waiting(account)
            if work_class.waiting:
                self._add_class(work_class)
        self.is_crowded = bool(self._waiting)
        self.crowded_turns += self.is_crowded


def _move_usage(work_ns: int, charged: WorkClass, served: WorkClass) -> None:
    """Count a step against the class whose turn it has taken, although its account has meanwhile joined another.

    A connection's first request makes it a client. If the clients paid for that step, many new connections in a row
    would get all turns as logins, while the established clients wait.
    """
    charged.usage -= work_ns * _WEIGHT_MAX // charged.weight
    served.usage += work_ns * _WEIGHT_MAX // served.weight
