"""The DeleteRecords requests that wait until a tiered partition's list of extents is trimmed."""

from collections.abc import Callable

from rafka.core.errors import ErrorCode
from rafka.core.shape import field, mutable
from rafka.core.time_units import MS
from rafka.core.types import Now

OnTrimmed = Callable[[ErrorCode | None, Now], None]
"""Takes the error of a request, or None once the list begins at the requested offset."""


@mutable(repr=False)
class PendingTrims:
    """The waiting requests of one partition."""

    _waiting: list[tuple[int, int, OnTrimmed]] = field(factory=list)
    """The offset, deadline and callback of each request."""

    def add(self, offset: int, timeout_ms: int, on_done: OnTrimmed, now: Now) -> None:
        """Let a request wait for its timeout, but for at least a second."""
        deadline_ns = now.mono + max(timeout_ms, 1_000) * MS
        self._waiting.append((offset, deadline_ns, on_done))

    def wanted_start(self, start_offset: int) -> int:
        """Return the start offset that satisfies all requests, given the present one."""
        return max([start_offset, *(offset for offset, _, _ in self._waiting)])

    def deadlines(self) -> list[int]:
        """Return the monotonic times at which the requests time out."""
        return [deadline_ns for _, deadline_ns, _ in self._waiting]

    def complete(self, start_offset: int, now: Now) -> None:
        """Answer the requests that the list's start offset satisfies, and those that have timed out."""
        answers: list[tuple[OnTrimmed, ErrorCode | None]] = []
        still_waiting = []
        for offset, deadline_ns, on_done in self._waiting:
            if offset <= start_offset:
                answers.append((on_done, None))
            elif deadline_ns <= now.mono:
                answers.append((on_done, ErrorCode.REQUEST_TIMED_OUT))
            else:
                still_waiting.append((offset, deadline_ns, on_done))
        self._waiting = still_waiting
        for on_done, error in answers:
            on_done(error, now)

    def fail_all(self, error: ErrorCode, now: Now) -> None:
        """Answer every request with an error."""
        waiting = self._waiting
        self._waiting = []
        for _, _, on_done in waiting:
            on_done(error, now)
