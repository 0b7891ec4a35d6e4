"""Schedules an instance's calls of async functions: limits their concurrency, retries them, and orders their
results.

The queue reads no clock and calls no function. Its owner makes the attempts that `start` returns, and reports each
outcome to `end`.

Calls that must stay in order form a "line". With the order "key", a line is the calls of one key, and they run one
at a time. With the order "partition", a line is all calls of a step in one task; they run concurrently, and only
their results are kept in order.
"""

from collections import defaultdict, deque
from collections.abc import Awaitable, Callable, Iterable
from heapq import heapify, heappop, heappush
from itertools import count
from typing import Any, Final, Literal, NamedTuple

import attrs

from rafka.core.backoff import Backoff

CallOrder = Literal["key", "partition"]
BACKOFF_MAX_MS: Final = 30_000


@attrs.frozen(eq=False)
class CallRule:
    """The async function of a step, and the settings with which it is called."""

    function: Callable[[Any], Awaitable[Any]]
    parallel: int
    """The most calls at a time, over all tasks of an instance."""
    order: CallOrder
    timeout_ms: int
    retries: int
    retry_on: type[Exception] | tuple[type[Exception], ...]
    backoff_ms: int


class CallOutcome(NamedTuple):
    """What an attempt has returned or raised."""

    result: Any = None
    error: Exception | None = None


@attrs.define(eq=False)
class PendingCall:
    """The call of an async function for one record."""

    step: str
    number: int
    """The record's sequence number within its step and task."""
    rule: CallRule
    key: bytes | None
    """The record's packed key, or None if it has no key."""
    argument: Callable[[], Any] | None
    """Returns a new copy of the record's value. None for a tombstone, for which the function is not called."""
    inbox: "deque[PendingCall]"
    """The task's inbox. The call is added to it once it has an outcome and is the first of its line."""
    failures: int = 0
    outcome: CallOutcome | None = None

    @property
    def line(self) -> tuple[int, str, bytes | int | None]:
        """Identifies the calls with which this one must stay in order."""
        if self.rule.order == "partition":
            return id(self.inbox), self.step, None
        return id(self.inbox), self.step, self.number if self.key is None else self.key


@attrs.define
class CallCounts:
    """The counts of one step: its attempts by outcome, and the calls that hold one of its slots now."""

    succeeded: int = 0
    retried: int = 0
    failed: int = 0
    running: int = 0


class CallQueue:
    """The unfinished calls of all tasks of an instance.

    Each step has `parallel` slots. A call that waits for a retry keeps its slot, so that a service in trouble gets
    fewer calls and not more.
    """

    def __init__(self) -> None:
        self.counts: dict[str, CallCounts] = defaultdict(CallCounts)
        self._lines: dict[object, deque[PendingCall]] = {}
        self._waiting: dict[str, deque[PendingCall]] = defaultdict(deque)
        """For each step, the calls that can start as soon as a slot is free."""
        self._running: dict[PendingCall, None] = {}
        """The calls that hold a slot, as an ordered set."""
        self._resting: list[tuple[int, int, PendingCall]] = []
        """A heap of the calls that wait for a retry: the time of the retry, a tie-breaker, and the call."""
        self._serials = count()

    @property
    def due_ms(self) -> int | None:
        """When the next call is to be tried again."""
        return self._resting[0][0] if self._resting else None

    def add(self, calls: Iterable[PendingCall]) -> None:
        """Take the new calls of a task, in their order."""
        for call in calls:
            line = self._lines.setdefault(call.line, deque())
            line.append(call)
            if call.argument is None:
                call.outcome = CallOutcome()
                if len(line) == 1:
                    self._pass_on(call)
            elif len(line) == 1 or call.rule.order == "partition":
                self._waiting[call.step].append(call)

    def start(self, now_ms: int) -> list[PendingCall]:
        """Return the calls to attempt now: the retries that are due, and new calls for the free slots."""
        starting = []
        while self._resting and self._resting[0][0] <= now_ms:
            starting.append(heappop(self._resting)[2])
        for step, waiting in self._waiting.items():
            counts = self.counts[step]
            while waiting and counts.running < waiting[0].rule.parallel:
                counts.running += 1
                self._running[waiting[0]] = None
                starting.append(waiting.popleft())
        return starting

    def end(self, call: PendingCall, outcome: CallOutcome, now_ms: int) -> None:
        """Take the outcome of an attempt. That of a dropped call is ignored."""
        if call not in self._running:
            return
        rule, counts = call.rule, self.counts[call.step]
        if isinstance(outcome.error, rule.retry_on) and call.failures < rule.retries:
            pause_ms = Backoff(rule.backoff_ms, max(rule.backoff_ms, BACKOFF_MAX_MS)).pause(call.failures)
            heappush(self._resting, (now_ms + pause_ms, next(self._serials), call))
            call.failures += 1
            counts.retried += 1
            return
        del self._running[call]
        counts.running -= 1
        if outcome.error is None:
            counts.succeeded += 1
        else:
            counts.failed += 1
        call.outcome = outcome
        self._pass_on(call)

    def _pass_on(self, call: PendingCall) -> None:
        """Move the ended calls at the head of this call's line to the task's inbox, and let the key's next call
        start.
        """
        line = self._lines[call.line]
        while line and line[0].outcome is not None:
            call.inbox.append(line.popleft())
        if not line:
            del self._lines[call.line]
        elif call.rule.order == "key":
            self._waiting[call.step].append(line[0])

    def drop(self, inbox: deque[PendingCall]) -> list[PendingCall]:
        """Forget the calls of a task that is closed, and return those whose attempts are to be cancelled."""
        dropped = [call for call in self._running if call.inbox is inbox]
        for call in dropped:
            del self._running[call]
            self.counts[call.step].running -= 1
        self._lines = {name: line for name, line in self._lines.items() if line[0].inbox is not inbox}
        for step, waiting in self._waiting.items():
            self._waiting[step] = deque(call for call in waiting if call.inbox is not inbox)
        self._resting = [retry for retry in self._resting if retry[2].inbox is not inbox]
        heapify(self._resting)
        return dropped
