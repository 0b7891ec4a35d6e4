"""The consumer's side of the incremental rebalance of KIP-848.

The coordinator sends a target assignment. The partitions that the consumer holds but that are not in the target are
its surplus. In one round the consumer revokes the surplus, commits its offsets, releases it to the coordinator, and
then takes the new partitions. The partitions that stay keep their positions and buffered records. Each round ends
with an `Assigned` notice, even an empty one.
"""

from collections.abc import Callable

from rafka.client.consumer.callbacks import Assigned, CallbackQueue, Revoked
from rafka.client.group.heartbeats import HeartbeatMembership
from rafka.client.offsets import TopicPartition
from rafka.client.outputs import Pending
from rafka.core.shape import field, mutable
from rafka.core.types import Now


@mutable
class AssignmentReconciler:
    """Moves a consumer from its current assignment to the target assignment."""

    member: HeartbeatMembership
    listener: CallbackQueue
    revoke: Callable[[list[TopicPartition], Now], Pending[None]]
    """Makes the consumer stop reading partitions, and returns the pending commit of their offsets."""
    add: Callable[[Assigned], None]
    """Makes the consumer start reading partitions."""
    _revoking: list[TopicPartition] = field(factory=list)
    """The surplus at the start of the round. The target may change again meanwhile."""
    _commit: Pending[None] | None = None

    def reset(self) -> None:
        """Forget the round of an earlier membership."""
        self._revoking, self._commit = [], None

    def tick(self, now: Now, *, may_revoke: bool) -> None:
        """Continue the round as far as possible.

        `may_revoke` says that the application holds no records that it may still commit.
        """
        member = self.member
        if member.is_reconciled or self.listener.is_busy:
            return
        while self._revoking or member.surplus():
            if not self._release(now, may_revoke=may_revoke):
                return
        if (added := member.acquire()) or member.is_reconciled:
            self.add(Assigned(added, member.generation))

    def _release(self, now: Now, *, may_revoke: bool) -> bool:
        """Continue a revocation; return whether it is complete."""
        if self._commit is None:
            if may_revoke and not self._revoking:
                self._revoking = sorted(self.member.surplus())
                self.listener.announce(Revoked(self._revoking))
            if not may_revoke or self.listener.is_busy:
                return False
            self._commit = self.revoke(self._revoking, now)
        if not self._commit.is_done:  # if it fails, the next owner reads some records again
            return False
        self.member.release(self._revoking)
        self.member.tick(now)
        self.reset()
        return True
