"""Which replicas a partition's records depend on, from what disks hold and leaders have done.

A *holder* has been in sync, and no running leader has since counted, or asked to count, enough replicas without it. So
nothing can have been committed without it, whatever the controller has decided meanwhile. docs/guarantees.md states
each loss and each outage that is permitted here.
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
    return [one for one in replicas if one.node_id in state.replicas and one.member_in > one.spared_in]


def can_lead(
    replicas: Collection[TrackedReplica], state: PartitionView, core: frozenset[int], *, is_durable: bool
) -> bool:
    """Return whether the disks of a core provably have the best that is left of a partition."""
    own = [one for one in replicas if one.node_id in state.replicas]
    if core.issuperset(state.replicas) and not any(one.is_corrupt for one in own):
        return not all(one.has_new_disk for one in own)
    sound = (one for one in holders(own, state) if not (one.is_doubtful or one.has_failed or one.is_corrupt))
    return is_durable and any(one.node_id in core for one in sound)
