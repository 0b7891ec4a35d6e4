"""The preferred read replica of a consumer: one in its rack that has the requested offset (KIP-392).

The leader names the replica instead of returning records. The consumer returns to the leader after a while, or at once
on an error. Only ISR members qualify, or a lagging replica would stay preferred for ever. Among several, the highest
end offset wins, then the latest caught-up time.

A follower serves records below the high watermark that it knows. So with a selector the leader answers a follower's
fetch as soon as the high watermark rises, even without new records. Source: Kafka's
`ReplicaManager.findPreferredReadReplica`, `RackAwareReplicaSelector`; KAFKA-9731, KAFKA-14372.
"""

from rafka.core.metadata.image import Image
from rafka.core.replication.leader import RemoteReplica
from rafka.core.replication.partition import NO_NODE, Partition


class RackAwareSelector:
    """Selects by the brokers' racks in the committed metadata."""

    def __init__(self, image: Image) -> None:
        self._image = image

    def replica(self, partition: Partition, rack: str, offset: int) -> int:
        """Return the broker that a consumer in `rack` should read from; -1 for this one, the leader."""
        leading = partition.leading
        if leading is None or not rack or self._is_in(rack, self._image.node_id):
            return NO_NODE
        candidates = [
            replica
            for replica in leading.copies.values()
            if replica.node_id in leading.isr.members
            and replica.log_start_offset <= offset <= replica.end_offset
            and self._is_in(rack, replica.node_id)
        ]
        return max(candidates, key=_rank).node_id if candidates else NO_NODE

    def _is_in(self, rack: str, node_id: int) -> bool:
        broker = self._image.brokers.get(node_id)
        return broker is not None and not broker.fenced and broker.rack == rack


def _rank(replica: RemoteReplica) -> tuple[int, int, int]:
    return replica.end_offset, replica.caught_up_ns, replica.node_id
