"""Restores the replication factor by reassigning the replicas of a dead broker.

A broker counts as dead once it is unregistered or has been fenced for `broker.replacement.delay.ms`. The
active controller periodically reassigns its replicas, as AlterPartitionReassignments would. The target is an
active, uncordoned broker, preferably in a rack that the partition does not use, and then the one with the
fewest replicas. The new replica takes the old one's position in the replica list. A running move to a dead
broker is redirected.

A broker copies at most `INCOMING` new replicas at a time, unthrottled, because redundancy is already reduced.
A leaderless partition has no source and waits, as does one that would be left in fewer racks than
min.insync.racks. Nothing moves while half of the brokers with replicas are
fenced, however briefly: that indicates a wider failure, and the rest could not hold all data. The brokers of
a rack are not replaced while all of them (at least two) are fenced: racks usually return, and partitions
would be left with two replicas in another rack. Unregistering those brokers overrides this rule.

Internal topics that some broker does not replicate are skipped, since their moves might never complete.

A broker that returns keeps the replicas that have not moved and deletes the rest. Kafka has no such feature;
compare Cruise Control's self-healing and Redpanda's continuous balancing.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator
from typing import Final

from rafka.core.metadata.draft import Draft
from rafka.core.metadata.image import NO_LEADER, BrokerImage, TopicImage
from rafka.core.metadata.partition_image import PartitionImage
from rafka.core.metadata.partitions.reassignments import move
from rafka.core.metadata.topics.auto_creation import all_brokers_can_host

INCOMING: Final = 5
"""How many new replicas a broker copies at a time."""
MOVES_AT_ONCE: Final = 250
"""The most moves that one check starts. Choosing a target looks at every broker."""


def heal(draft: Draft, away: Collection[int]) -> bool:
    """Move replicas off dead brokers. Return whether more moves may remain.

    `away` has the brokers that are still registered, but have been fenced for too long.
    """
    brokers, replica_counts = draft.image.brokers, draft.image.replica_counts()
    if not any(node_id in away or node_id not in brokers for node_id in replica_counts):
        return False
    targets = _ReplacementTargets(draft, replica_counts)
    if targets.is_wide_outage():
        return False
    offline_racks = _offline_racks(brokers.values())
    away = [node_id for node_id in away if brokers[node_id].rack not in offline_racks]
    dead = [node_id for node_id in sorted(replica_counts) if node_id in away or node_id not in brokers]
    has_more = False
    for topic, partition in _partitions_on(draft, dead):
        remaining_replicas = [
            node_id for node_id in partition.replicas if node_id not in partition.removing_replicas
        ]
        dead_replicas = [
            node_id for node_id in remaining_replicas if node_id in away or node_id not in brokers
        ]
        if (
            not dead_replicas
            or partition.leader == NO_LEADER
            or not all_brokers_can_host(topic.name, draft.image)
        ):
            continue
        if len(draft.records) >= MOVES_AT_ONCE or targets.are_all_busy():
            return True
        target = targets.instead(remaining_replicas, dead_replicas)
        has_more = has_more or target is None
        if (
            target is not None
            and target != tuple(remaining_replicas)
            and draft.spans_racks(topic, target, len(target))
        ):
            move(draft, topic, partition, target)
    return has_more


def _partitions_on(draft: Draft, node_ids: list[int]) -> Iterator[tuple[TopicImage, PartitionImage]]:
    """Yield the partitions of each of these brokers, as they are once those of the previous broker have changed."""
    for node_id in node_ids:
        yield from draft.partitions_on(node_id)


def _offline_racks(brokers: Iterable[BrokerImage]) -> set[str]:
    """Return the racks with several brokers that are all fenced."""
    racks: dict[str, list[bool]] = {}
    for broker in brokers:
        racks.setdefault(broker.rack or "", []).append(broker.fenced)
    return {rack for rack, fenced in racks.items() if rack and len(fenced) > 1 and all(fenced)}


class _ReplacementTargets:
    """The brokers that can take replicas, with their counts of held and incoming replicas."""

    def __init__(self, draft: Draft, replica_counts: Counter[int]) -> None:
        image = draft.image
        self._racks = {broker.node_id: broker.rack for broker in image.brokers.values()}
        self._able = [
            broker.node_id
            for broker in image.brokers.values()
            if broker.is_active and not image.is_cordoned(broker.node_id)
        ]
        self._brokers = image.brokers.values()
        self._held = replica_counts.copy()
        self._incoming: Counter[int] = Counter()
        for topic, partition in draft.partitions():
            if partition.adding_replicas and all_brokers_can_host(topic.name, image):
                self._incoming.update(partition.adding_replicas)

    def is_wide_outage(self) -> bool:
        """Whether fenced brokers with replicas are at least as many as unfenced brokers."""
        fenced = sum(broker.fenced and self._held[broker.node_id] > 0 for broker in self._brokers)
        return fenced >= sum(not broker.fenced for broker in self._brokers)

    def are_all_busy(self) -> bool:
        """Whether there are candidates, and all are at their INCOMING limit."""
        return bool(self._able) and all(self._incoming[node_id] >= INCOMING for node_id in self._able)

    def instead(self, replicas: list[int], gone: list[int]) -> tuple[int, ...] | None:
        """Return `replicas` with the dead brokers in `gone` replaced, as far as candidates exist.

        Returns None if candidates exist but all are at their INCOMING limit.
        """
        target = list(replicas)
        for node_id in gone:
            others = [candidate for candidate in self._able if candidate not in target]
            free = [candidate for candidate in others if self._incoming[candidate] < INCOMING]
            if others and not free:
                return None
            if not free:
                break
            chosen = self._best(free, [candidate for candidate in target if candidate not in gone])
            target[target.index(node_id)] = chosen
            self._held[chosen] += 1
            self._incoming[chosen] += 1
        return tuple(target)

    def _best(self, free: list[int], others: list[int]) -> int:
        """Choose the broker in `free` for a new replica: one in an unused rack, then the one with the fewest
        replicas.

        `others` has the partition's remaining replicas.
        """
        racks = [self._racks.get(candidate) for candidate in others]
        return min(
            free, key=lambda candidate: (self._racks[candidate] in racks, self._held[candidate], candidate)
        )
