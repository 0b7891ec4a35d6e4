"""Tracks whether the engine must go back to its last commit, and what the failures since that commit have shown.

The recovery from every failure is the same: the engine closes the active tasks, gets a new producer epoch, which
aborts the open transaction, and opens the tasks again.
"""

from collections.abc import Callable
from typing import Final

from rafka.client.errors import ClientError
from rafka.core.types import Now
from rafka.streams.guard import RefusedRow
from rafka.streams.runtime.engine.transactions import (
    RecordRefused,
    is_recoverable,
)

REFUSAL_MS: Final = 60_000
"""How long the engine remembers that the broker refused a record.

Not for ever: the topic's limits may be raised, and a timestamp that was too far in the future becomes valid.
"""
RECURRING_FAILURES: Final = 3
"""After this many recoveries without a commit, an instance no longer reports itself as running."""
REFUSALS_MAX: Final = 25
"""The application stops if the broker refuses more records than this without a commit in between."""


class RecoveryState:
    """The pending recovery of an engine, and its record of earlier ones. `wake` asks the engine for another turn."""

    def __init__(self, note: Callable[[str], None], wake: Callable[[], None]) -> None:
        self.is_needed = True
        """Whether the next turn must begin a recovery. A new engine gets its first producer epoch in this way."""
        self.total = 0
        """The number of failures that the engine has recovered from."""
        self.failures_since_commit = 0
        self._note = note
        self._wake = wake
        self._pending_reason = ""
        self._last_reason = ""
        self._refused: list[RefusedRow] = []

    @property
    def recurring_failure(self) -> str:
        """Why the engine keeps going back to its last commit, or empty if it does not."""
        return self._last_reason if self.failures_since_commit >= RECURRING_FAILURES else ""

    def request(self, reason: str) -> None:
        """Ask for a recovery at once. Without a reason, it is neither logged nor counted as a failure."""
        self.request_after_work(reason)
        self._wake()

    def request_after_work(self, reason: str) -> None:
        """Ask for a recovery without waking the engine, which can do nothing while a user's function blocks it."""
        self.is_needed = True
        self._pending_reason = reason

    def request_for(self, error: ClientError, now: Now) -> bool:
        """Ask for a recovery if it can overcome the error of a transaction, and return whether it can."""
        if isinstance(error, RecordRefused) and self.failures_since_commit < REFUSALS_MAX:
            self._refused.append(RefusedRow(error.topic, error.row, error.flaw, str(error), now.wall))
        elif not is_recoverable(error):
            return False
        self.request(str(error))
        return True

    def begin(self) -> str:
        """Record that the requested recovery begins, and return its reason."""
        self.is_needed = False
        reason = self._pending_reason
        if reason:
            self._note(f"going back to the last commit: {reason}")
            self._last_reason = reason
            self.total += 1
            self.failures_since_commit += 1
        return reason

    def record_commit(self) -> None:
        self.failures_since_commit = 0

    def refused_rows(self, now: Now) -> list[RefusedRow]:
        """Return the records that the broker has recently refused. Tasks fail the inputs that produce such records."""
        # A refusal expires only after a commit has succeeded, because the recovery from it may still be going on.
        if not self.failures_since_commit:
            self._refused = [refusal for refusal in self._refused if now.wall < refusal.wall_ms + REFUSAL_MS]
        return list(self._refused)
