"""Proposes the records of the controller's decisions to the metadata quorum, one decision at a time."""

from typing import Protocol

from rafka.core.errors import ErrorCode
from rafka.core.machine import Decision, Outbox
from rafka.core.message import Message
from rafka.core.node.quorum.raft_manager import RaftManager
from rafka.core.note_limit import LimitedNote
from rafka.core.shape import field, mutable
from rafka.core.types import MonoNs, Now

RECORDS_AT_ONCE = 500
"""A decision with more records is encoded in a later turn than the one that made it, to keep both turns short."""


class DecisionOwner(Protocol):
    """The receiver of a proposal's outcome."""

    def committed(self, decision: Decision[Message], now: Now) -> None:
        """Handle a decision whose records are committed, and applied to the image."""

    def lost(self, decision: Decision[Message], code: ErrorCode, now: Now) -> None:
        """Handle a decision whose records did not reach the disk, or may be undone."""


@mutable(repr=False)
class ProposedDecision:
    """A decision whose records are not yet committed. The quorum calls one of the two methods."""

    owner: DecisionOwner
    decision: Decision[Message]

    def committed(self, now: Now) -> None:
        """Report the commit to the owner."""
        self.owner.committed(self.decision, now)

    def lost(self, code: ErrorCode, now: Now) -> None:
        """Report the failure to the owner."""
        self.owner.lost(self.decision, code, now)


@mutable(repr=False)
class DecisionProposer:
    """Hands a decision to the quorum, and logs its changes once it is committed."""

    out: Outbox
    quorum: RaftManager
    is_busy: bool = False
    """Whether a decision is in flight, which it is from `propose` until `finish`."""
    _deferred: ProposedDecision | None = None
    """The decision in flight, if it is large and waits for the next turn."""
    _notes: list[LimitedNote] = field(factory=list)
    """The lines to log once the decision in flight is committed."""

    def propose(self, proposal: ProposedDecision, notes: list[LimitedNote], now: Now) -> None:
        """Append a decision's records to the metadata log, in this turn or the next."""
        self.is_busy = True
        self._notes = notes
        records = proposal.decision.records
        if len(records) > RECORDS_AT_ONCE:
            self._deferred = proposal
            self.out.alarms.set(self._wait_for_next_turn, MonoNs(0))
        else:
            self.quorum.propose(records, proposal, now)

    def _wait_for_next_turn(self, _now: Now) -> None:
        """Set a second alarm, because this first one may fire in the same turn as the decision."""
        self.out.alarms.set(self.propose_deferred, MonoNs(0))

    def propose_deferred(self, now: Now) -> None:
        """Encode and append the records of a large decision, if one waits."""
        proposal = self._deferred
        if proposal is not None:
            self._deferred = None
            self.quorum.propose(proposal.decision.records, proposal, now)

    def finish(self, now: Now, *, is_committed: bool) -> None:
        """Become ready for the next decision."""
        self.is_busy = False
        if is_committed:
            for note in self._notes:
                self.out.note_limited(note, now)
        self._notes = []
