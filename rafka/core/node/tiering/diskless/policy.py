"""The policy of a diskless partition, whose records are committed in the object store."""

from rafka.core.errors import ErrorCode
from rafka.core.log.log import Log
from rafka.core.node.context import PolicyContext
from rafka.core.replication.leader import StoreCommits
from rafka.core.replication.policy import PartitionPolicy
from rafka.core.types import Now


class DisklessPolicy(PartitionPolicy):
    """The rules of a partition that has no followers, and whose local log is only a cache.

    `DisklessService` sets the partition's `stored` once it has rebuilt the log, and clears it when the log can no
    longer be trusted.
    """

    __slots__ = ("_context",)

    commits_by_replication = False
    needs_takeover = True

    def __init__(self, context: PolicyContext) -> None:
        self._context = context

    def append_refusal(self, stored: StoreCommits | None, now: Now, /) -> ErrorCode | None:
        """Refuse appends until the log is rebuilt, and while the object store commits nothing."""
        if stored is None:
            return ErrorCode.NOT_LEADER_OR_FOLLOWER
        return ErrorCode.NOT_ENOUGH_REPLICAS if stored.is_stalled(now) else None

    def may_lead(self, stored: StoreCommits | None, leader_epoch: int, /) -> bool:
        """Return whether the log was rebuilt in this leader epoch."""
        return stored is not None and stored.leader_epoch == leader_epoch

    def takeover_changed(self, log: Log, now: Now, /) -> None:
        """Let the replica manager begin or end the leadership."""
        partition = self._context.partitions.of_log(log)
        if partition is not None:
            self._context.assign_role(partition, now)
