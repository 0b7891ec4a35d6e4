"""A progress line on stderr, shown only on a terminal and only for long work."""

import sys
import time
from types import TracebackType
from typing import Self

FIRST_AFTER_S = 0.5
EVERY_S = 0.2
CLEAR_LINE = "\r\x1b[K"


class RateEstimate:
    """Estimates the remaining time of some work from its rate so far.

    `done` is the amount that was finished before the start. `expected_s` is the estimate to use until there is
    progress.
    """

    def __init__(self, done: int, total: int, expected_s: float | None) -> None:
        self._began_s = time.monotonic()
        self._before = done
        self._total = total
        self._expected_s = expected_s

    def left_s(self, done: int) -> float | None:
        """Return the remaining time at the current rate."""
        if done <= self._before:
            return self._expected_s
        return (time.monotonic() - self._began_s) * (self._total - done) / (done - self._before)


class ProgressLine:
    """A progress line that counts records within a `with` statement, and is cleared at the end.

    `verb` names the action, such as "sent". Pass `wanted=False` if other output is using the terminal.
    """

    def __init__(self, verb: str, *, wanted: bool = True) -> None:
        self._verb = verb
        self._next_s = time.monotonic() + FIRST_AFTER_S if wanted and sys.stderr.isatty() else float("inf")
        self._is_shown = False
        self.records = 0

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._is_shown:
            self._write(CLEAR_LINE)

    def advance(self, records: int, fraction: float | None = None) -> None:
        """Count records that are done. `fraction` is the completed part of all the work, from 0 to 1, if it is
        known.
        """
        self.records += records
        part = "" if fraction is None else f", {fraction:.0%}"
        self.tell(f"{self.records:,} records{part}")

    def tell(self, what: str) -> None:
        """Show the progress, unless the line was redrawn recently."""
        now = time.monotonic()
        if now < self._next_s:
            return
        self._next_s = now + EVERY_S
        self._is_shown = True
        self._write(f"{CLEAR_LINE}{self._verb} {what}")

    def _write(self, text: str) -> None:
        sys.stderr.write(text)
        sys.stderr.flush()
