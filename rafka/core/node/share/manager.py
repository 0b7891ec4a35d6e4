"""The share partitions that this broker leads.

A share partition is one share group's state for one partition (KIP-932), and a `SharePartitionLeader` holds it. One is
loaded for its first fetch. It is dropped when the leader epoch changes, when its coordinator fences it, or when
its group has no session here and everything is stored. Source: Kafka's `SharePartitionManager`.
"""

from collections import deque
from collections.abc import Callable, Mapping
from typing import Final

from rafka.core.errors import ErrorCode
from rafka.core.node.partitions import Partitions
from rafka.core.node.requests.leader_hints import LeaderHints
from rafka.core.node.share.context import ShareContext
from rafka.core.node.share.leader import SharePartitionLeader
from rafka.core.replication.partition import Partition
from rafka.core.scheduler import Account
from rafka.core.shape import field, mutable
from rafka.core.share.partition import ShareError
from rafka.core.share.session import ShareSession, ShareSessions
from rafka.core.types import Now, Ticket, TopicIdPartition
from rafka.core.work_costs import LARGE_STEP_NS

NOT_LEADER: Final = ShareError(ErrorCode.NOT_LEADER_OR_FOLLOWER)
LOAD_NS: Final = 75_000
"""The work of starting a load. It makes up to three requests, which this broker may serve in the same turn."""


@mutable(repr=False)
class SharePartitionManager:
    """Loads and drops the share partitions of one broker, and holds its share sessions."""

    context: ShareContext
    partitions: Partitions
    hints: LeaderHints
    wake: Callable[[Mapping[Ticket, None]], None]
    """Makes waiting requests try again. A ticket is a request's number in the node's purgatory."""
    _by_partition: dict[Partition, dict[str, SharePartitionLeader]] = field(factory=dict)
    _by_group: dict[str, dict[SharePartitionLeader, None]] = field(factory=dict)
    _unstarted: deque[SharePartitionLeader] = field(factory=deque)
    """The share partitions whose load has not started yet."""

    @property
    def sessions(self) -> ShareSessions:
        """The share sessions."""
        return self.context.sessions

    def leaders(self) -> list[SharePartitionLeader]:
        """Return all share partitions."""
        return [leader for leaders in self._by_group.values() for leader in leaders]

    def find(self, group_id: str, key: TopicIdPartition) -> SharePartitionLeader | ShareError | None:
        """Return a share partition; None if this broker leads the partition but has not loaded it."""
        partition = self._partition(key)
        if partition is None:
            return ShareError(self.hints.refusal(*key))
        if partition.following is not None or partition.log.config.is_restoring:
            return NOT_LEADER
        leader = self._by_partition.get(partition, {}).get(group_id)
        if leader is not None and not leader.is_current:
            self._drop(leader, NOT_LEADER)
            return None
        return leader

    def load(self, group_id: str, key: TopicIdPartition) -> SharePartitionLeader | ShareError:
        """Return a share partition, and queue its load if necessary."""
        if (existing := self.find(group_id, key)) is not None:
            return existing
        partition = self._partition(key)
        assert partition is not None
        leader = SharePartitionLeader(self.context, group_id, partition, self._changed)
        self._by_partition.setdefault(partition, {})[group_id] = leader
        self._by_group.setdefault(group_id, {})[leader] = None
        self._unstarted.append(leader)
        self.context.out.soon(self._account, self._start_loads)
        return leader

    def end_session(self, session: ShareSession, now: Now) -> None:
        """Close a session, and release its member's records."""
        self.sessions.close(session)
        for leader in list(self._by_group.get(session.group_id, ())):
            leader.release_member(session.member_id, now)

    def moved(self, partition: Partition) -> None:
        """React to new records, a new leader or the removal of a partition."""
        for leader in list(self._by_partition.get(partition, {}).values()):
            self._changed(leader)

    def close(self) -> None:
        """Drop all share partitions."""
        for leader in self.leaders():
            self._drop(leader, NOT_LEADER)

    @property
    def _account(self) -> Account:
        """The scheduler's queue for starting loads, which gets the same share of the thread as one client."""
        scheduler = self.context.out.scheduler
        return scheduler.task("loading share partitions", scheduler.clients)

    def _start_loads(self, now: Now) -> None:
        for _ in range(min(LARGE_STEP_NS // LOAD_NS, len(self._unstarted))):
            self._unstarted.popleft().advance(now)  # a dropped one does nothing
            self._account.spend(LOAD_NS)
        if self._unstarted:
            self.context.out.soon(self._account, self._start_loads)

    def _partition(self, key: TopicIdPartition) -> Partition | None:
        return (self.partitions.by_id(key[0]) or {}).get(key[1])

    def _changed(self, leader: SharePartitionLeader) -> None:
        group_id, topic_id, index = leader.key
        if leader.persister.error is not None:
            self._drop(leader, leader.persister.error)
        elif self._partition((topic_id, index)) is not leader.partition:
            self._drop(leader, ShareError(self.hints.refusal(topic_id, index)))
        elif not leader.is_current or (not self.sessions.has_group(group_id) and leader.is_settled):
            self._drop(leader, NOT_LEADER)
        else:
            self.wake(leader.waiters)

    def _drop(self, leader: SharePartitionLeader, error: ShareError) -> None:
        group_id, partition = leader.key.group_id, leader.partition
        if leader not in self._by_group.get(group_id, ()):
            return  # by an earlier alarm of this turn
        leader.close(error)
        self.wake(leader.waiters)
        del self._by_group[group_id][leader], self._by_partition[partition][group_id]
        if not self._by_group[group_id]:
            del self._by_group[group_id]
        if not self._by_partition[partition]:
            del self._by_partition[partition]
