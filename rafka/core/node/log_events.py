"""Notifies the parts of a node that a log has "moved": that it has written, synced, truncated or failed.

The log adds itself to `Outbox.moved`, and the node then calls `LogEvents.moved` from its `tick`.
"""

from typing import TYPE_CHECKING

from rafka.core.log.log import Log
from rafka.core.node.datapath.fetch import FetchHandler
from rafka.core.node.datapath.produce import ProduceHandler
from rafka.core.node.hooks import Hooks
from rafka.core.node.partitions import Partitions
from rafka.core.node.quorum.raft_manager import RaftManager
from rafka.core.node.replicas.manager import ReplicaManager
from rafka.core.node.replicas.reopener import LogReopener
from rafka.core.node.requests.partition_queries import PartitionQueries
from rafka.core.node.restart.end_recorder import EndRecorder
from rafka.core.types import Now
from rafka.speedups import hot

if TYPE_CHECKING:
    from rafka.core.node.cluster.membership import ClusterMembership


@hot
class LogEvents:
    """Passes the progress of logs to the parts of a node that wait for it.

    A node of a cluster has a `member`, and a single node a `reopener`.
    """

    def __init__(  # noqa: PLR0913, PLR0917 – one for each part that waits
        self,
        partitions: Partitions,
        quorum: RaftManager,
        replicas: ReplicaManager,
        produces: ProduceHandler,
        fetches: FetchHandler,
        queries: PartitionQueries,
        hooks: Hooks,
        ends: EndRecorder,
        member: "ClusterMembership | None",
    ) -> None:
        self._partitions = partitions
        self._quorum = quorum
        self._replicas = replicas
        self._produces = produces
        self._fetches = fetches
        self._queries = queries
        self._hooks = hooks
        self._ends = ends
        self._member = member
        self.reopener: LogReopener | None = None

    @hot
    def moved(self, log: Log, now: Now) -> None:
        """Raise the partition's high watermark, complete the appends below it, and wake the fetches that wait."""
        if self._ends.awaits_move:
            self._ends.schedule(now)
        partitions = self._partitions
        partition = partitions.of_log(log)
        if partition is None:
            if log is self._quorum.partition.log:
                self._quorum.log_moved(now)
            return
        released = partition.advance()
        if partition.following is None:
            partitions.history.advanced(log, partition.leader_epoch, partition.high_watermark, now)
        for waiter in released:
            try:
                waiter.committed(now)
            except Exception as error:
                # An exception of an optional service only pauses that service.
                if not log.out.contains(error):
                    raise
        # Produces that wait for proof that this broker still leads the partition.
        if len(partition.doubts):
            self._produces.leadership_proven(partition, now)
        if log.failed is not None:
            code = log.failed
            for waiter in partition.give_up():
                waiter.lost(code, now)
            if self.reopener is not None:
                self.reopener.failed(partition, now)
        if self._member is not None and (log.failed is not None or log.is_damaged):
            self._member.offline_replicas.failed(partition, now)
        if partition.role is not None:
            self._replicas.moved(partition, now)
        # DeleteRecords requests that wait for the log start offset to move.
        if partition.purges:
            self._queries.moved(partition)
        # Parked fetches of consumers, and of followers.
        if partition.readers:
            self._fetches.moved(partition)
        if self._hooks.on_log_moved:
            for hook in self._hooks.on_log_moved:
                hook(partition)
