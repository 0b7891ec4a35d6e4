"""Tracks the metadata records that a single node appends at its start, ahead of any request's records."""

from enum import Enum, auto

from rafka.core.errors import ErrorCode
from rafka.core.machine import Decision
from rafka.core.message import Message
from rafka.core.shape import mutable


class BootStage(Enum):
    """How far the start-up records have come."""

    IDLE = auto()
    """There are no records, or their outcome is known."""
    WAITING = auto()
    """The records cannot be proposed until the node has elected itself."""
    PROPOSED = auto()
    """The quorum has the records, and has not committed them yet."""


@mutable(repr=False)
class BootRecords:
    """The start-up records of a node, and their outcome."""

    stage: BootStage = BootStage.IDLE
    error: ErrorCode | None = None
    """The error with which the last records failed, if they did."""
    _decision: Decision[Message] | None = None

    def begin(self, records: list[Message]) -> None:
        """Keep the records until they can be proposed."""
        self.error = None
        self._decision = Decision(records, [])
        self.stage = BootStage.WAITING if records else BootStage.IDLE

    def take(self) -> Decision[Message]:
        """Return the waiting records, which the caller proposes."""
        assert self._decision is not None
        self.stage = BootStage.PROPOSED
        return self._decision

    def finish(self, decision: Decision[Message], error: ErrorCode | None) -> None:
        """Record the outcome of a decision, if that decision holds the start-up records."""
        if decision is self._decision:
            self._decision = None
            self.stage = BootStage.IDLE
            self.error = error
