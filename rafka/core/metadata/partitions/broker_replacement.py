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
from collections.abc import Collection, Iterable
from typing import Final

from rafka.core.metadata.draft import Draft
from rafka.core.metadata.image import NO_LEADER, BrokerImage
from rafka.core.metadata.partitions.reassignments import move
from rafka.core.metadata.topics.auto_creation import all_brokers_can_host

INCOMING: Final = 5
"""How many new replicas a broker copies at a time."""


def heal(draft: Draft, away: Collection[int]) -> bool:
    """Move replicas off dead brokers. Return whether more moves may remain.

    away: the brokers that are registered, and have been fenced for too long.
    """
    brokers = draft.image.brokers
    places = _ReplacementTargets(draft)
    if places.is_wide_outage():
        return False
    dark = _offline_racks(brokers.values())
    away = [one for one in away if brokers[one].rack not in dark]
    is_more = False
    for topic, partition in draft.partitions():
        lasting = [one for one in partition.replicas if one not in partition.removing_replicas]
        gone = [one for one in lasting if one in away or one not in brokers]
        if not gone or partition.leader == NO_LEADER or not all_brokers_can_host(topic.name, draft.image):
            continue
        target = places.instead(lasting, gone)
        is_more = is_more or target is None
        if target is not None and target != tuple(lasting) and draft.spans_racks(topic, target, len(target)):
            move(draft, topic, partition, target)
    return is_more


def _offline_racks(brokers: Iterable[BrokerImage]) -> set[str]:
    """Return the racks with several brokers that are all fenced."""
    racks: dict[str, list[bool]] = {}
    for one in brokers:
        racks.setdefault(one.rack or "", []).append(one.fenced)
    return {rack for rack, fenced in racks.items() if rack and len(fenced) > 1 and all(fenced)}


class _ReplacementTargets:
    """The brokers that can take replicas, with their counts of held and incoming replicas."""

    def __init__(self, draft: Draft) -> None:
        image = draft.image
        self._racks = {one.node_id: one.rack for one in image.brokers.values()}
        self._able = [
            one.node_id
            for one in image.brokers.values()
            if one.is_active and not image.is_cordoned(one.node_id)
        ]
        self._brokers = image.brokers.values()
        self._held: Counter[int] = Counter()
        self._incoming: Counter[int] = Counter()
        for topic, partition in draft.partitions():
            self._held.update(partition.replicas)
            if partition.adding_replicas and all_brokers_can_host(topic.name, image):
                self._incoming.update(partition.adding_replicas)

    def is_wide_outage(self) -> bool:
        """Whether fenced brokers with replicas are at least as many as unfenced brokers."""
        fenced = sum(one.fenced and self._held[one.node_id] > 0 for one in self._brokers)
        return fenced >= sum(not one.fenced for one in self._brokers)

    def instead(self, replicas: list[int], gone: list[int]) -> tuple[int, ...] | None:
        """Return `replicas` with the dead brokers replaced, as far as candidates exist.

        None: candidates exist, but all are at their INCOMING limit.
        """
        target = list(replicas)
        for node_id in gone:
            others = [one for one in self._able if one not in target]
            free = [one for one in others if self._incoming[one] < INCOMING]
            if others and not free:
                return None
            if not free:
                break
            chosen = self._best(free, [one for one in target if one not in gone])
            target[target.index(node_id)] = chosen
            self._held[chosen] += 1
            self._incoming[chosen] += 1
        return tuple(target)

    def _best(self, free: list[int], others: list[int]) -> int:
        """Choose the broker for a new replica. others: the partition's remaining replicas."""
        racks = [self._racks.get(one) for one in others]
        return min(free, key=lambda one: (self._racks[one] in racks, self._held[one], one))
