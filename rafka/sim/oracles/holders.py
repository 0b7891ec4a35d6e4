"""Decides which replicas a partition's records depend on, from what disks hold and leaders have done.

A holder is a replica that has been in the ISR, and that no leader has spared since. A leader spares a replica when
it has, or proposes, an ISR without that replica that is large enough to commit. So nothing can have been committed
without a holder, whatever the controller has decided meanwhile.

The core is the set of nodes that are healthy and connected once the faults end (`liveness.py`).
docs/reference/guarantees.md states each loss and each outage that is permitted here.
"""

from collections.abc import Collection, Iterable

from rafka.sim.oracles.views import PartitionView, ReplicaView, TrackedReplica


def spare(replicas: Iterable[TrackedReplica], leading: ReplicaView, state: PartitionView) -> None:
    """Record the replicas without which a leader is able to commit, or is about to be."""
    counted = leading.proposed_isr or leading.isr
    if state.is_enough(counted):
        for replica in replicas:
            if replica.node_id not in counted:
                replica.spared_in = max(replica.spared_in, leading.partition_epoch)


def holders(replicas: Iterable[TrackedReplica], state: PartitionView) -> list[TrackedReplica]:
    """Return the holders, whether or not they still have their disks."""
    return [
        replica
        for replica in replicas
        if replica.node_id in state.replicas and replica.member_in > replica.spared_in
    ]


def can_lead(
    replicas: Collection[TrackedReplica], state: PartitionView, core: frozenset[int], *, is_durable: bool
) -> bool:
    """Return whether the disks of a core provably have the best remaining copy of a partition.

    If the core has all replicas and none is corrupt, one disk that was not replaced is enough. Otherwise the core
    needs a holder that no fault has touched, and acknowledged records must be synced (`is_durable`).
    """
    assigned = [replica for replica in replicas if replica.node_id in state.replicas]
    if core.issuperset(state.replicas) and not any(replica.is_corrupt for replica in assigned):
        return not all(replica.has_new_disk for replica in assigned)
    sound_holders = (
        replica
        for replica in holders(assigned, state)
        if not (replica.is_doubtful or replica.has_failed or replica.is_corrupt)
    )
    return is_durable and any(holder.node_id in core for holder in sound_holders)
