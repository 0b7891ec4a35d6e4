"""Simulates calls of async functions in tests.

The function really runs, at once. A seed decides when its outcome arrives, and whether it is replaced by a failure.
"""

from collections.abc import Callable
from heapq import heappop, heappush
from itertools import count
from random import Random
from typing import Final

from rafka.streams.calls.host import FunctionHost
from rafka.streams.calls.queue import CallOutcome, CallQueue, PendingCall

DELAYS_MS: Final = (5, 50, 500)
"""Each attempt draws one of these upper bounds, and then a delay below it."""
LOST: Final = 0.15
"""The share of first attempts that fail, if the step would try them again."""


def rehearse(host: FunctionHost, call: PendingCall, draw: Callable[[], float]) -> tuple[int, CallOutcome]:
    """Make an attempt, and return its delay in milliseconds and its outcome. `draw` returns random numbers in [0,
    1).
    """
    rule = call.rule
    delay_ms = 1 + int(draw() * min(DELAYS_MS[int(draw() * len(DELAYS_MS))], rule.timeout_ms))
    if draw() < LOST and rule.retries and not call.failures:
        error = (
            ConnectionError("a simulated failure") if draw() < 0.5 else TimeoutError("a simulated timeout")
        )
        if isinstance(error, rule.retry_on):
            if isinstance(error, TimeoutError):
                host.perform(call)  # the service has acted, and its answer is lost
            return delay_ms, CallOutcome(error=error)
    return delay_ms, host.perform(call)


class CallRehearsal:
    """Runs the async calls of a TestDriver. Without a seed, neither the calls nor the pauses before retries take
    time.
    """

    def __init__(self, host: FunctionHost, seed: int | None) -> None:
        self.queue = CallQueue()
        self._host = host
        self._draw = None if seed is None else Random(seed).random  # noqa: S311 – for a test
        self._now_ms = 0
        self._under_way: list[tuple[int, int, PendingCall, CallOutcome]] = []
        self._serials = count()

    def step(self, until_ms: int) -> bool:
        """Start the calls that may start, and advance to the next event up to `until_ms`. Return whether there was
        one.
        """
        for call in self.queue.start(self._now_ms):
            delay_ms, outcome = (
                rehearse(self._host, call, self._draw) if self._draw else (0, self._host.perform(call))
            )
            heappush(self._under_way, (self._now_ms + delay_ms, next(self._serials), call, outcome))
        event_times = [
            due
            for due in (self.queue.due_ms, *(attempt[0] for attempt in self._under_way[:1]))
            if due is not None
        ]
        if not event_times or (self._draw and min(event_times) > until_ms):
            self._now_ms = max(self._now_ms, until_ms)
            return False
        self._now_ms = min(event_times)
        if self._under_way and self._under_way[0][0] == self._now_ms:
            self.queue.end(*heappop(self._under_way)[2:], self._now_ms)
        return True
