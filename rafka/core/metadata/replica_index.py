"""The index in which a controller finds the partitions of one broker, without scanning all partitions."""

from array import array
from collections import Counter
from collections.abc import Iterable

from rafka.core.shape import field, mutable
from rafka.core.types import TopicIdPartition, Uuid


@mutable(repr=False)
class _Changes:
    """The partitions that were added to one broker or removed from it, in order.

    Two parallel sequences take 12 bytes for each change. A set of keys would take ten times as much.
    """

    topic_ids: list[Uuid] = field(factory=list)
    indexes: "array[int]" = field(factory=lambda: array("i"))
    """The partition index of an addition. A removal has its complement, which is negative."""
    removals: int = 0

    def remaining(self) -> list[TopicIdPartition]:
        """Return the partitions that the changes leave."""
        changes = zip(self.topic_ids, self.indexes, strict=True)
        if not self.removals:
            return list(changes)
        keys: dict[TopicIdPartition, None] = {}
        for topic_id, index in changes:
            if index >= 0:
                keys[topic_id, index] = None
            else:
                del keys[topic_id, ~index]
        return list(keys)


@mutable(repr=False)
class ReplicaIndex:
    """The partitions of which each broker has a replica, whether or not the broker is registered."""

    _by_broker: dict[int, _Changes] = field(factory=dict)

    def add(self, topic_id: Uuid, index: int, node_ids: Iterable[int]) -> None:
        """Record new replicas of a partition."""
        for node_id in node_ids:
            changes = self._by_broker.get(node_id)
            if changes is None:
                changes = self._by_broker[node_id] = _Changes()
            changes.topic_ids.append(topic_id)
            changes.indexes.append(index)

    def remove(self, topic_id: Uuid, index: int, node_ids: Iterable[int]) -> None:
        """Record that replicas of a partition are gone. Each must have been added."""
        for node_id in node_ids:
            changes = self._by_broker[node_id]
            changes.topic_ids.append(topic_id)
            changes.indexes.append(~index)
            changes.removals += 1
            if 4 * changes.removals >= len(changes.indexes):  # half of the entries cancel each other
                del self._by_broker[node_id]
                for kept_topic_id, kept_index in changes.remaining():
                    self.add(kept_topic_id, kept_index, (node_id,))

    def partitions_of(self, node_id: int) -> list[TopicIdPartition]:
        """Return a broker's partitions, in the order in which it got them."""
        changes = self._by_broker.get(node_id)
        return [] if changes is None else changes.remaining()

    def counts(self) -> Counter[int]:
        """Return the number of replicas on each broker that has any."""
        return Counter(
            {
                node_id: len(changes.indexes) - 2 * changes.removals
                for node_id, changes in self._by_broker.items()
            }
        )
