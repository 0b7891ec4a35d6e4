"""Adapts the ledger, which checks what simulated clients send and read (`ledger.py`), to a cluster.

In a cluster, the replication oracle decides whether a partition may have lost records, and checks durability. A
holder is a replica without which nothing can have been committed (`holders.py`).

A `key` is "<topic>-<index>". `allows` counts the use of an allowance, a named reason to skip a check, and returns
the condition `when`.
"""

from collections.abc import Collection

from rafka.sim.oracles.allowances import (
    COMPACTED_AFTER_LOSS,
    CORRUPT_BATCH,
    LOST_OFFSETS_PARTITION,
    UNREADABLE_PARTITION,
)
from rafka.sim.oracles.holders import holders
from rafka.sim.oracles.ledger import Ledger, without_indexes
from rafka.sim.oracles.replication import ReplicationOracle
from rafka.sim.oracles.views import PartitionView
from rafka.sim.world.host import Host


class ClusterLedger(Ledger):
    """The ledger of a cluster. It checks acknowledgements against the disks of all nodes."""

    replication: ReplicationOracle
    hosts: list[Host]
    compacted: Collection[str] = ()
    """The partitions of the compacted topic, which the replication oracle does not watch."""
    has_lost_files = False
    """Whether a disk was replaced or put back, or the power has failed with flush=os."""

    def may_lose(self, key: str) -> bool:
        """Return whether a partition is allowed to have lost records."""
        if key in self.compacted:
            return self.allows(COMPACTED_AFTER_LOSS, when=self.has_lost_files or self.has_damage)
        allowance = self.replication.partition(key).allowance
        return allowance is not None and self.allows(allowance)

    def may_lose_commits(self, group: str) -> bool:
        """Return whether a group's partition of the offsets topic has lost records, or has no sound holder."""
        key = self.offsets_key(group)
        partition = self.replication.partition(key)
        # The oracle learns of corruption only when a replica changes or stops, but a coordinator reads it at once.
        corrupt = self.corrupt_nodes(key)
        is_corrupt = bool(corrupt) and all(holder.node_id in corrupt for holder in partition.holders())
        return self.allows(LOST_OFFSETS_PARTITION, when=partition.is_excused or is_corrupt)

    def durable_end(self, book: object, wanted: int) -> int:
        """Skip the check: the replication oracle checks durability."""
        del book
        return wanted

    @property
    def has_damage(self) -> bool:
        """Whether a fault has corrupted a file other than an index on any host."""
        return any(without_indexes(host.damaged) for host in self.hosts)

    def may_be_corrupt(self, key: str) -> bool:
        """Return whether a replica of a partition is corrupt. A client that retries gets the data from another."""
        return self.allows(CORRUPT_BATCH, when=bool(self.corrupt_nodes(key)))

    def corrupt_nodes(self, key: str) -> set[int]:
        """Return the nodes on which a fault has corrupted a file of a partition."""
        return {host.number for host in self.hosts if has_damaged(host, key)}

    def has_corrupt_leader(self, state: PartitionView) -> bool:
        """Return whether the only replica in sync has a corrupt file, so that no other may be able to catch up."""
        return state.isr == (state.leader,) and state.leader in self.corrupt_nodes(state.key)

    def may_be_unreadable(self, key: str) -> bool:
        """Return whether only corrupt replicas are sure to have every committed record."""
        return self.allows(UNREADABLE_PARTITION, when=self._has_only_corrupt_copies(key))

    def _has_only_corrupt_copies(self, key: str) -> bool:
        """Return whether a partition depends on corrupt replicas alone.

        Without a leader, that is so if a holder is corrupt and no intact holder has all acknowledged records. With
        a leader, it is so if the leader is the only replica in sync and its log is corrupt.
        """
        partition = self.replication.partition(key)
        state = partition.state
        if state is not None and state.leader < 0:
            end, corrupt = self.book(key).acked_end, self.corrupt_nodes(key)
            partition_holders = holders(partition.replicas.values(), state)
            complete = {
                holder.node_id
                for holder in partition_holders
                if holder.end >= end and not holder.has_new_disk
            }
            return complete <= corrupt and any(holder.node_id in corrupt for holder in partition_holders)
        if state is None or not self.has_corrupt_leader(state):
            return False
        view = partition.replica(state.leader).view
        return view is not None and not view.is_intact

    def acknowledged(self, key: str, values: list[str], base_offset: int, producer: str) -> None:
        """Check an acknowledgement."""
        if self.may_lose(key):
            self.count("acknowledged, and may be lost", len(values))
            return
        super().acknowledged(key, values, base_offset, producer)
        self.replication.acknowledged(key, base_offset + len(values))

    def read(self, key: str, asked: int, records: list[tuple[int, str]], log_start: int) -> None:
        """Check records that a consumer has read."""
        super().read(key, asked, records, log_start)
        for offset, value in records:
            self.replication.consumed(key, offset, value)


def has_damaged(host: Host, key: str) -> bool:
    """Return whether a fault has corrupted a file of a host's replica, other than an index."""
    return any(file.startswith(f"{key}/") for file in without_indexes(host.damaged))
