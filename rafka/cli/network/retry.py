"""The retries of commands, and the timeouts that --retry-for limits.

A new topic takes a moment to appear. A failed leader is replaced at once if its process has ended, and after the
session timeout if it is only silent. Until then requests get no response, or a transient error.
"""

import sys
import time
from collections.abc import Callable, Container
from typing import TypeVar

from rafka.cli.network.errors import TRANSIENT, Unavailable
from rafka.cli.terminal.progress import CLEAR_LINE
from rafka.client.errors import meaning
from rafka.core.backoff import Backoff

T = TypeVar("T")

OUTAGE_S = 120.0
"""The time to retry during an outage: Kafka's default `delivery.timeout.ms`. --retry-for sets it."""
ANSWER_S = 30.0
"""The timeout that requests give the broker."""
ANSWER_MIN_S = 2.0
"""The shortest timeout, even with --retry-for 0."""
START_S = 10.0
"""The time to wait for a new topic or leader."""
CREATION_S = 5.0
"""The time to wait for an automatically created topic."""
BACKOFF_S = Backoff(0.1, 1.0)
"""The first and the longest backoff: Kafka's `retry.backoff.ms` and `retry.backoff.max.ms`."""
NOTICE_AFTER_S = 1.0


class RetryTimer:
    """Exponential backoff up to a time limit. A long wait prints its reason once on stderr."""

    def __init__(self, limit_s: float, began_s: float | None = None) -> None:
        self._began_s = time.monotonic() if began_s is None else began_s
        self._limit_s = limit_s
        self._pause_s = BACKOFF_S.first
        self._is_announced = False

    def wait(self, why: str) -> bool:
        """Sleep before a retry and return True, or return False at once if the limit is reached. `why` is the last
        error.
        """
        if not self.allows_retry(why):
            return False
        left_s = self._began_s + self._limit_s - time.monotonic()
        time.sleep(min(self._pause_s, max(left_s, 0)))
        self._pause_s = BACKOFF_S.after(self._pause_s)
        return True

    def allows_retry(self, why: str) -> bool:
        """Like `wait`, for a caller that does the waiting itself."""
        waited_s = time.monotonic() - self._began_s
        if waited_s >= self._limit_s:
            return False
        if waited_s >= NOTICE_AFTER_S and not self._is_announced:
            self._is_announced = True
            clear = CLEAR_LINE if sys.stderr.isatty() else ""
            sys.stderr.write(f"{clear}asking again for up to {self._limit_s:.0f} s: {why}\n")
            sys.stderr.flush()
        return True


def at_most(seconds: float) -> float:
    """Return a timeout, shortened by --retry-for."""
    return min(seconds, max(OUTAGE_S, ANSWER_MIN_S))


def answer_ms() -> int:
    """Return the value for the `timeout_ms` field of a request."""
    return int(at_most(ANSWER_S) * 1000)


def until_ready(
    ask: Callable[[], T],
    code_of: Callable[[T], int],
    transient: Container[int] = TRANSIENT,
    limit_s: float = START_S,
) -> T:
    """Repeat a request while its error code is transient, up to a time limit; return the last response."""
    timer = RetryTimer(at_most(limit_s))
    while True:
        answer = ask()
        code = code_of(answer)
        if code not in transient or not timer.wait(meaning(code)):
            return answer


def persist(ask: Callable[[], T], renew: Callable[[], object], limit_s: float | None = None) -> T:
    """Repeat `ask` while it raises Unavailable, for up to `limit_s`, or OUTAGE_S if that is None.

    `renew` is called before each retry to find the responsible broker, and may raise Unavailable too.
    """
    timer = RetryTimer(OUTAGE_S if limit_s is None else limit_s)
    is_first = True
    while True:
        try:
            if not is_first:
                renew()
            return ask()
        except Unavailable as error:
            if not timer.wait(str(error)):
                raise
        is_first = False
