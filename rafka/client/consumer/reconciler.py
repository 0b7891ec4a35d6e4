"""The incremental rebalance of KIP-848: revoke the surplus, commit it, release it, then take the new partitions.

The partitions that stay keep their positions and buffered records.
Each round ends with an `Assigned`, even an empty one.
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
    """Moves a consumer to its target. revoke: stops reading partitions, and returns their commit; add: starts."""

    member: HeartbeatMembership
    listener: CallbackQueue
    revoke: Callable[[list[TopicPartition], Now], Pending[None]]
    add: Callable[[Assigned], None]
    _revoking: list[TopicPartition] = field(factory=list)
    """The surplus at the start of the round. The target may change again meanwhile."""
    _commit: Pending[None] | None = None

    def reset(self) -> None:
        """Forget the round of an earlier membership."""
        self._revoking, self._commit = [], None

    def tick(self, now: Now, *, may_revoke: bool) -> None:
        """Go as far as possible. may_revoke: whether the application holds no records that it may still commit."""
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
