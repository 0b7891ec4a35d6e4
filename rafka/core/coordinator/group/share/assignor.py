"""The assignor `simple`: every partition gets a member, and every member a partition, evenly and with few moves.

Topics with the same subscribers are assigned together. Their partitions are shared only if the subscribers outnumber
them. Source: KIP-932; Kafka's `SimpleAssignor`, which may also give a member several shared partitions.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import TypeVar

from rafka.core.grouping import grouped
from rafka.core.types import TopicIdPartition

A = TypeVar("A")
B = TypeVar("B")


def assign_shares(
    subscriptions: Mapping[str, Iterable[str]],
    topics: Mapping[str, Sequence[TopicIdPartition]],
    previous: Mapping[str, Sequence[TopicIdPartition]],
) -> dict[str, list[TopicIdPartition]]:
    """Return each member's sorted partitions. topics: the partitions to assign, by topic name."""
    subscribers = grouped((name, member) for member, names in subscriptions.items() for name in names)
    pools = grouped((tuple(members), name) for name, members in subscribers.items() if topics.get(name))
    holders = grouped((one, member) for member, own in previous.items() for one in own)
    assignment: dict[str, list[TopicIdPartition]] = {member: [] for member in subscriptions}
    for members, names in pools.items():
        partitions = [one for name in names for one in topics[name]]
        if len(members) > len(partitions):
            pairs = _distribute(members, partitions, previous)
        else:
            pairs = [(member, one) for one, member in _distribute(partitions, members, holders)]
        for member, one in pairs:
            assignment[member].append(one)
    return {member: sorted(own) for member, own in assignment.items()}


def _distribute(many: Sequence[A], few: Sequence[B], previous: Mapping[A, Sequence[B]]) -> list[tuple[A, B]]:
    """Pair each of `many` with one of `few`, evenly, and keep previous pairs where that allows."""
    kept: dict[B, list[A]] = {target: [] for target in few}
    free: list[A] = []
    for one in many:
        before = [kept[target] for target in previous.get(one, ()) if target in kept]
        min(before, key=len, default=free).append(one)
    quota, larger = divmod(len(many), len(few))
    fullest_first = sorted(kept.values(), key=len, reverse=True)
    for rank, own in enumerate(fullest_first):
        while len(own) > quota + (rank < larger):
            free.append(own.pop())
    for rank, own in enumerate(fullest_first):
        while len(own) < quota + (rank < larger):
            own.append(free.pop())
    return [(one, target) for target, own in kept.items() for one in own]
