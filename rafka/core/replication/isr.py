"""The in-sync replicas (ISR) of one partition at its leader: the committed set and the proposed change.

Only the controller changes the ISR (AlterPartition, KIP-497). Between request and response either set may be in
force, so the leader waits for their union (`maximal`): an added replica counts at once, and a removed replica counts
until the change is committed. At most one change is pending.

    committed --propose--> pending --new set in the response or in the metadata log--> committed
                              |----definitely rejected (INELIGIBLE_REPLICA, OPERATION_NOT_ATTEMPTED)--> committed
                              |----any other result: possibly applied; retried, or settled by the metadata log

A response applies only to its own proposal, and is ignored if its partition epoch is stale. A proposal names the
broker epoch of each replica (KIP-903), so the controller rejects a broker that has restarted since its last fetch and
may have lost records that it acknowledged.

The controller also shrinks the ISR by itself, and cannot know whether the remaining members still run. The leader
confirms such an ISR by a proposal before it commits anything. Until then the replicas that left may still be elected.
Sources: KIP-497, KIP-903; Kafka's `PartitionState`, `Partition.handleAlterPartitionError`.
"""

from rafka.core.errors import ErrorCode
from rafka.core.shape import mutable, value
from rafka.speedups import hot

RECOVERED, RECOVERING = 0, 1
"""Leader recovery states (KIP-704): whether the leader may have been out of sync when it was elected."""

_REFUSED = (ErrorCode.OPERATION_NOT_ATTEMPTED, ErrorCode.INELIGIBLE_REPLICA)
_OUTDATED = (
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    ErrorCode.UNKNOWN_TOPIC_ID,
    ErrorCode.FENCED_LEADER_EPOCH,
    ErrorCode.INVALID_UPDATE_VERSION,
    ErrorCode.INVALID_REQUEST,
    ErrorCode.NEW_LEADER_ELECTED,
)
"""The leader's state is stale. The metadata log will settle the proposal, so it is not retried."""


@value
class IsrProposal:
    """An ISR change that a leader requests."""

    isr: tuple[tuple[int, int], ...]
    """The node id and the broker epoch (-1: unknown) of each member."""
    leader_epoch: int
    partition_epoch: int
    """The epoch of the ISR that the proposal replaces."""
    confirms: bool = False
    """Whether the proposed ISR met the minimum size and racks when it was proposed, so that its commit confirms it.

    A smaller ISR must be confirmed anew if the minimum is lowered.
    """

    @property
    def members(self) -> tuple[int, ...]:
        """The node ids."""
        return tuple(node for node, _ in self.isr)


@hot
@mutable
class Isr:
    """The committed ISR of one partition, and the change that is pending."""

    members: tuple[int, ...]
    partition_epoch: int
    recovery: int = RECOVERED
    pending: IsrProposal | None = None
    unsent: bool = False
    """Whether the pending change has to be sent, or sent again."""
    is_confirmed: bool = True

    @property
    @hot
    def maximal(self) -> tuple[int, ...]:
        """The union of the committed and the proposed ISR."""
        if self.pending is None:
            return self.members
        return tuple(dict.fromkeys((*self.members, *self.pending.members)))

    def propose(self, isr: tuple[tuple[int, int], ...], leader_epoch: int, *, confirms: bool = False) -> None:
        """Propose another ISR. No change may be pending."""
        assert self.pending is None, "one change at a time"
        self.pending = IsrProposal(isr, leader_epoch, self.partition_epoch, confirms)
        self.unsent = True

    def learned(self, members: tuple[int, ...], partition_epoch: int, recovery: int = RECOVERED) -> bool:
        """Apply the ISR from the metadata log. Return False, and change nothing, unless it is newer."""
        if partition_epoch <= self.partition_epoch:
            return False
        self.members, self.partition_epoch, self.recovery = members, partition_epoch, recovery
        self.pending, self.unsent = None, False
        return True

    def answered(self, proposal: IsrProposal, members: tuple[int, ...], partition_epoch: int) -> bool:
        """Apply the controller's response. Return False if the proposal is no longer pending or the epoch is stale."""
        if self.pending is not proposal or partition_epoch < self.partition_epoch:
            return False
        self.members, self.partition_epoch, self.recovery = members, partition_epoch, RECOVERED
        self.pending, self.unsent, self.is_confirmed = None, False, proposal.confirms
        return True

    def refused(self, proposal: IsrProposal, code: ErrorCode) -> None:
        """Handle an error response to a proposal."""
        if self.pending is not proposal:
            return
        if code in _REFUSED:
            self.pending, self.unsent = None, False
        elif code not in _OUTDATED:
            self.unsent = True

    def unanswered(self, proposal: IsrProposal) -> None:
        """Mark a proposal without a response to be sent again unchanged: it may have been applied."""
        if self.pending is proposal:
            self.unsent = True

    def check(self) -> None:
        """Assert the invariants."""
        assert self.members, "the ISR is not empty"
        assert len(dict.fromkeys(self.members)) == len(self.members)
        assert set(self.members) <= set(self.maximal)
        if self.pending is None:
            assert not self.unsent
        else:
            assert self.pending.partition_epoch == self.partition_epoch, "the proposal replaces this ISR"
            assert self.pending.isr, "the proposed ISR is not empty"
