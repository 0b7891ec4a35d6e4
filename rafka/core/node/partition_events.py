"""Tells the requests and coordinators that wait on a partition when its leader changes, or when it is deleted."""

from rafka.core.errors import ErrorCode
from rafka.core.node.coordinators.table import Coordinators
from rafka.core.node.datapath.fetch import FetchHandler
from rafka.core.node.hooks import Hooks
from rafka.core.node.replicas.manager import LeadershipChange
from rafka.core.node.requests.partition_queries import PartitionQueries
from rafka.core.replication.partition import Partition
from rafka.core.types import Now


class PartitionEvents:
    """Passes changes of leadership, and deletions, to the parts of a node that keep state for partitions it leads."""

    def __init__(
        self, fetches: FetchHandler, queries: PartitionQueries, coordinators: Coordinators, hooks: Hooks
    ) -> None:
        self._fetches = fetches
        self._queries = queries
        self._coordinators = coordinators
        self._hooks = hooks

    def leadership_changed(self, changes: list[LeadershipChange], now: Now) -> None:
        """Report the partitions that this broker has begun or ceased to lead."""
        for change in changes:
            if change.is_leader:
                change.partition.leader_since_ms = now.wall
            for waiter in change.waiters:
                waiter.lost(ErrorCode.NOT_LEADER_OR_FOLLOWER, now)
            self._fetches.leadership_changed(change.partition, now)
            self._queries.moved(change.partition)
            for hook in self._hooks.on_leadership:
                hook(change.partition)
            self._coordinators.leadership_changed(change.partition, now, is_leader=change.is_leader)

    def deleted(self, partition: Partition, now: Now) -> None:
        """Fail the requests that wait on a partition of a deleted topic."""
        for waiter in partition.abandon():
            waiter.lost(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, now)
        self._fetches.wake(partition)
        self._queries.moved(partition, is_gone=True)
        for hook in self._hooks.on_leadership:
            hook(partition)
