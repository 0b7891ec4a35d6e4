"""The parts that all state machines share: the turn, the outbox, alarms, timeouts and commit waiters.

A state machine does no I/O. It gets events, and returns effects, such as writes and responses, which a driver
carries out: the real event loop, or the simulator. In one turn the driver hands over every ready event, ticks once
and drains the effects once. The next turn begins when an event arrives or the deadline is reached. Nothing blocks.

Everything that waits records the object to call when it ends, so a machine can continue it without knowing its
kind. A script is a generator that yields disk operations (`script.py`).

    what waits          how it begins                           what is called at its end
    disk operation      `out.token(owner)`                      `owner.completed(event, now)`
    request to a peer   `out.ask(asker, ...)`                   `asker.answered(event, now)`
    alarm               `out.alarms.set(method, at)`            `method(now)`
    step of long work   `out.soon(account, method)`             `method(now)`
    script              `run(script, out, method)`              `method(result, now)`
    commit              `partition.acks.wait(offset, waiter)`   `waiter.committed(now)` or `waiter.lost(code, now)`
    parked request      `purgatory.park(request, method, ...)`  `method(request, now)`

A method is a bound method or a `bind` of one, never a closure: machines are pickled (`recording/frozen.py`).
"""

from collections import deque
from collections.abc import Callable, Hashable, Sequence
from heapq import heappop, heappush
from typing import Concatenate, Generic, NamedTuple, ParamSpec, Protocol, TypeVar, cast

from rafka.core.effects import Ask, Effect, ForeignLogin, Note, Reply
from rafka.core.errors import DISK_FULL, ErrorCode, StorageError
from rafka.core.events import DiskEvent, Event, Failed, PeerEvent
from rafka.core.expiry_clock import ExpiryClock
from rafka.core.message import Message
from rafka.core.note_limit import LimitedNote, NoteLimit
from rafka.core.scheduler import Account, Scheduler, WorkStep
from rafka.core.shape import field, mutable, value
from rafka.core.types import MonoNs, Now, Ticket, Token
from rafka.speedups import hot

NOTES_MAX = 10
"""Up to this many simultaneous events of one kind get a log line each."""

NEVER = MonoNs((1 << 62) - 1)
"""Later than every deadline."""

Address = tuple[str, int]
"""Host and port of another node."""

Alarm = Callable[[Now], None]
"""The method to call when an alarm is due. It is also the alarm's key: one method has at most one deadline."""

K = TypeVar("K", bound=Hashable)
P = ParamSpec("P")


class Machine(Protocol):
    """A pure state machine at the boundary; the driver and the simulator know nothing else."""

    def handle(self, event: Event, now: Now) -> None:
        """Take one event; any number of times a turn."""

    def tick(self, now: Now) -> None:
        """Do the work that is due; once per turn, after the events."""

    def drain(self) -> list[Effect]:
        """Return the turn's effects; once per turn, after `tick`. The caller owns the list."""

    def deadline(self) -> MonoNs | None:
        """Return the time of the next turn if no event arrives; None waits for an event."""


class Entropy(Protocol):
    """A source of randomness, passed to the constructors of the machines that need one."""

    def below(self, bound: int) -> int:
        """Draw an int in [0, bound)."""

    def bytes(self, count: int) -> bytes:
        """Draw `count` random bytes."""


class Owner(Protocol):
    """The issuer of a disk operation."""

    def completed(self, event: DiskEvent, now: Now) -> None:
        """Handle the completion for a token from `Outbox.token(self)`."""


class Asker(Protocol):
    """The sender of a request to another node."""

    def answered(self, event: PeerEvent, now: Now) -> None:
        """Handle the outcome of `Outbox.ask(self, ...)`; the event has the token that it returned."""


class CommitWaiter(Protocol):
    """Waits for appended records to be committed. Exactly one of the two methods is called, once."""

    def committed(self, now: Now, /) -> None:
        """Continue: the records are committed."""

    def lost(self, code: ErrorCode, now: Now, /) -> None:
        """Give up. After NOT_LEADER_OR_FOLLOWER or NOT_CONTROLLER the next leader may still commit the records."""


class _BoundCall(NamedTuple):
    method: Callable[..., None]
    first: object

    def __call__(self, *args: object, **kwargs: object) -> None:
        self.method(self.first, *args, **kwargs)


_new_tuple: Callable[[type, object], object] = tuple.__new__  # type: ignore[assignment]
"""Skips the interpreted constructor of a named tuple."""


def bind(method: Callable[Concatenate[K, P], None], first: K) -> Callable[P, None]:
    """Fix a method's first argument. Unlike a `partial`, the result compares by value, so it can be an alarm's key."""
    return cast("Callable[P, None]", _new_tuple(_BoundCall, (method, first)))


@hot
@mutable
class Alarms(Generic[K]):
    """A set of deadlines with one for each key, such as the end of a session or the next roll of a segment.

    Moving or clearing an alarm leaves its old entry in the heap. Such stale entries are dropped when they reach the
    top, or when they make up most of the heap.
    """

    _due: dict[K, MonoNs] = field(factory=dict)
    """The current deadline of each key. A heap entry with another time is stale."""
    _heap: list[tuple[MonoNs, int, K]] = field(factory=list)
    _count: int = 0
    """A serial number for heap entries, which keeps alarms with equal times in the order in which they were set."""
    not_before: int = 0
    """No alarm is due before this time, so a turn can skip `pop_due`."""
    _next: MonoNs | None = None
    """The last result of `next`, until the alarms change."""

    @hot
    def __contains__(self, key: K) -> bool:
        """Return whether the alarm `key` is set."""
        return key in self._due

    @hot
    def set(self, key: K, at: MonoNs) -> None:
        """Set, or move, the alarm `key`."""
        if self._due.get(key) == at:
            return
        self._next = None
        self._due[key] = at
        self.not_before = min(self.not_before, at)
        self._count += 1
        heappush(self._heap, (at, self._count, key))
        if len(self._heap) > 64 and len(self._heap) > 4 * len(self._due):
            self._compact()

    def clear(self, key: K) -> None:
        """Forget the alarm `key`, if it is set."""
        self._due.pop(key, None)
        self._next = None

    def pop_due(self, now: MonoNs, room: int = 1 << 30) -> list[K]:
        """Take out the alarms whose time has come, earliest first.

        `room` is the most alarms to take. Alarms for time 0, which means "at once", do not count towards it: they
        always come first, and would starve the others.
        """
        due: list[K] = []
        while room and self._heap and self._heap[0][0] <= now:
            due_at, _, key = heappop(self._heap)
            if self._due.get(key) == due_at:
                del self._due[key]
                self._next = None
                due.append(key)
                room -= due_at > 0
        self.not_before = self._heap[0][0] if self._heap else NEVER
        return due

    @hot
    def next(self) -> MonoNs | None:
        """Return the earliest deadline."""
        while self._next is None and self._heap:
            due_at, _, key = self._heap[0]
            if self._due.get(key) == due_at:
                self._next = due_at
            else:
                heappop(self._heap)
        return self._next

    def _compact(self) -> None:
        live = [entry for entry in self._heap if self._due.get(entry[2]) == entry[0]]
        self._heap[:] = sorted(live)


@hot
@mutable
class Outbox:
    """Collects a node's effects and alarms, and remembers who waits for the result of each operation.

    All parts of one node share one outbox.
    """

    effects: list[Effect] = field(factory=list)
    alarms: Alarms[Alarm] = field(factory=Alarms)
    owners: dict[Token, Owner] = field(factory=dict)
    """Who waits for each disk operation. A *token* is the number that links an effect to the event that answers it."""
    askers: dict[Token, Asker] = field(factory=dict)
    moved: list[object] = field(factory=list)
    """The logs that changed and the scripts that finished; the node empties the list in `tick`."""
    last_token: int = 0
    cuts: int = 0
    """Counts the times that any log's start has risen or its end has fallen.

    `moved` does not report all of these, so a fetch session compares this number to notice them.
    """
    last_temporary: int = 0
    """The highest number that a closed log has used to name a temporary file.

    New logs use higher numbers, because writes of the closed log may still be on their way to the disk.
    """
    contain: Callable[[Exception], bool] | None = None
    """The supervisor's method that `contains` calls. Without it every exception is fatal."""
    note_limit: NoteLimit = field(factory=NoteLimit)
    expiry_clock: ExpiryClock = field(factory=ExpiryClock)
    """The time by which all parts of the node decide what is old enough to delete."""
    scheduler: Scheduler = field(factory=Scheduler)
    waiting_scripts: dict[WorkStep, Callable[[], bool]] = field(factory=dict)
    """The scripts that wait for other scripts: the method that continues each, and its condition (`script.py`)."""

    def soon(self, account: Account, step: WorkStep) -> None:
        """Submit a step to the scheduler when the alarms next fire, so that other work comes in between.

        The *account* is the queue of the connection or task to which the work is charged (`scheduler.py`).
        """
        self.alarms.set(bind(account.submit, step), MonoNs(0))

    def cancel(self, account: Account, step: WorkStep) -> None:
        """Undo `soon`."""
        self.alarms.clear(bind(account.submit, step))
        account.steps.pop(step, None)

    @hot
    def token(self, owner: Owner) -> Token:
        """Return a new token whose completion goes to `owner`."""
        self.last_token += 1
        token = Token(self.last_token)
        self.owners[token] = owner
        return token

    @hot
    def route(self, event: DiskEvent, now: Now) -> bool:
        """Hand a completion to its owner; False if it has none (a failure of an unanswered operation)."""
        owner = self.owners.pop(event.token, None)
        if owner is None:
            return False
        try:
            owner.completed(event, now)
        except Exception as error:
            if not self.contains(error):
                raise
        return True

    @hot
    def ask(
        self,
        asker: Asker,
        to: Address,
        lane: str,
        request: Message,
        timeout_ms: int,
        listener: str = "",
        login: ForeignLogin | None = None,
    ) -> Token:
        """Ask another node; `asker` gets the answer, or learns that there is none. See `effects.Ask`."""
        self.last_token += 1
        token = Token(self.last_token)
        self.askers[token] = asker
        self.effects.append(Ask(to[0], to[1], lane, request, token, timeout_ms, listener, login))
        return token

    @hot
    def answer(self, event: PeerEvent, now: Now) -> None:
        """Hand a peer's response to the sender of the request."""
        asker = self.askers.pop(event.token)
        try:
            asker.answered(event, now)
        except Exception as error:
            if not self.contains(error):
                raise

    def contains(self, error: Exception) -> bool:
        """Try to contain an exception by pausing the optional service that raised it. Return whether that
        succeeded.

        If not, the caller must raise the exception again. Any code that hands an event to an owner of unknown kind
        calls this (`node/supervisor.py`).
        """
        contain = self.contain
        return contain is not None and contain(error)

    def note(self, level: str, name: str, **fields: object) -> None:
        """Put a log line into the outbox."""
        self.effects.append(Note(level, name, fields))

    def note_each(self, level: str, name: str, things: Sequence[dict[str, object]]) -> None:
        """Log one line per item; above NOTES_MAX, only the first item and the number of others."""
        if len(things) > NOTES_MAX:
            self.note(level, name, **things[0], others=len(things) - 1)
            return
        for fields in things:
            self.note(level, name, **fields)

    def note_limited(self, note: LimitedNote, now: Now) -> None:
        """Log a line that clients can cause at any rate, unless there have been too many like it."""
        limit = self.note_limit
        if now.mono >= limit.period_end:
            self.report_suppressed(now)
        if (admitted := limit.admit(note)) is not None:
            self.effects.append(admitted)
        else:
            self.alarms.set(self.report_suppressed, limit.period_end)

    def note_failure(self, level: str, name: str, cause: object, /, **fields: object) -> None:
        """Log a failed operation. If `cause` is a full disk, which fails every retry, do so only once in a period."""
        if isinstance(cause, StorageError | Failed) and cause.errno in DISK_FULL:
            self._note_once(Note(level, name, fields), content=())
        else:
            self.note(level, name, **fields)

    def note_distinct(self, level: str, name: str, /, **fields: object) -> None:
        """Log a problem that clients can run into at any rate, but the same line only once in a period."""
        self._note_once(Note(level, name, fields), content=tuple(fields.values()))

    def _note_once(self, note: Note, content: Hashable) -> None:
        """Log a line unless this period has had one of its kind with this content."""
        limit = self.note_limit
        if limit.admit_distinct(note.name, content):
            self.effects.append(note)
        self.alarms.set(self.report_suppressed, limit.period_end)

    def report_suppressed(self, now: Now) -> None:
        """Log how many lines `note_limited` has suppressed, and begin a new period."""
        self.alarms.clear(self.report_suppressed)
        self.effects += self.note_limit.begin_period(now.mono)

    @hot
    def drain(self) -> list[Effect]:
        """Remove and return all effects."""
        effects = self.effects
        self.effects = []
        return effects


@hot
@mutable
class Timeouts:
    """The deadlines of many requests, each identified by a number, its *ticket*.

    There is one FIFO queue for each distinct timeout. Requests with the same timeout expire in the order of their
    arrival, so no sorting is needed.
    """

    _queues: dict[int, deque[tuple[MonoNs, Ticket]]] = field(factory=dict)
    _live: dict[Ticket, int] = field(factory=dict)
    """The timeout in milliseconds of each ticket that has neither finished nor expired."""
    earliest: MonoNs = NEVER
    """The first deadline of all queues. It is kept, so that waiting requests cost a turn nothing."""

    @hot
    def start(self, ticket: Ticket, now: MonoNs, timeout_ms: int) -> None:
        """Start the timeout of a ticket."""
        queue = self._queues.get(timeout_ms)
        if queue is None:
            queue = self._queues[timeout_ms] = deque()
        due_at = MonoNs(now + timeout_ms * 1_000_000)
        queue.append((due_at, ticket))
        self.earliest = min(self.earliest, due_at)
        self._live[ticket] = timeout_ms

    @hot
    def finish(self, ticket: Ticket) -> None:
        """Forget `ticket`; its entry leaves the queue when it reaches the front."""
        timeout_ms = self._live.pop(ticket, None)
        if timeout_ms is not None and self._queues[timeout_ms][0][1] == ticket:
            self._prune(timeout_ms)

    def pop_due(self, now: MonoNs) -> list[Ticket]:
        """Take out every ticket whose time has come."""
        due: list[Ticket] = []
        if now < self.earliest:
            return due
        for timeout_ms in list(self._queues):
            queue = self._queues[timeout_ms]
            while queue and (queue[0][0] <= now or queue[0][1] not in self._live):
                ticket = queue.popleft()[1]
                if self._live.pop(ticket, None) is not None:
                    due.append(ticket)
            if not queue:
                del self._queues[timeout_ms]
        self._find_earliest()
        return due

    @hot
    def next(self) -> MonoNs | None:
        """Return the earliest deadline."""
        return self.earliest if self._queues else None

    @hot
    def _find_earliest(self) -> None:
        self.earliest = NEVER
        for queue in self._queues.values():
            self.earliest = min(self.earliest, queue[0][0])

    @hot
    def _prune(self, timeout_ms: int) -> None:
        """Drop the first entry of a queue, which has finished, and the finished ones behind it."""
        queue = self._queues[timeout_ms]
        was_earliest = queue.popleft()[0] == self.earliest
        while queue and queue[0][1] not in self._live:
            queue.popleft()
        if not queue:
            del self._queues[timeout_ms]
        if was_earliest and not (queue and queue[0][0] == self.earliest):
            self._find_earliest()


W = TypeVar("W")


@hot
@mutable
class OffsetWaiters(Generic[W]):
    """Waiters for offsets of one log. A FIFO is enough, because offsets are assigned in order."""

    _queue: list[tuple[int, W]] = field(factory=list)
    """Not a deque, which takes 760 bytes when empty: every partition has several queues."""

    @hot
    def __len__(self) -> int:
        return len(self._queue)

    @hot
    def wait(self, reached: int, waiter: W) -> None:
        """Add a waiter. `reached` is the end offset of its records."""
        assert not self._queue or self._queue[-1][0] <= reached
        self._queue.append((reached, waiter))

    def wait_with_the_last(self, reached: int, waiter: W) -> None:
        """Add a waiter without records of its own: it waits as long as the last one, and at least for `reached`.

        The last waiter's records may already have been rolled back; both learn that at the end of the turn.
        """
        queue = self._queue
        queue.append((max(reached, queue[-1][0]) if queue else reached, waiter))

    @hot
    def reach(self, offset: int) -> list[W]:
        """Release every waiter for `offset` or less."""
        released: list[W] = []
        for reached, waiter in self._queue:
            if reached > offset:
                break
            released.append(waiter)
        if len(released) == len(self._queue):
            self._queue.clear()
        else:
            del self._queue[: len(released)]
        return released

    def abandon(self, above: int = -1) -> list[W]:
        """Release the waiters for offsets greater than `above`, which will not be reached."""
        released: list[W] = []
        queue = self._queue
        while queue and queue[-1][0] > above:
            released.append(queue.pop()[1])
        released.reverse()
        return released


R = TypeVar("R")


@value
class Decision(Generic[R]):
    """The result of a request or a timer in the controller, or in a coordinator's partition."""

    records: list[R]
    """The records that are appended as one atomic batch, and then applied in order."""
    replies: list[Reply]
    """The replies. They are held until the records are committed or, without records, until the state that they
    report is.
    """
