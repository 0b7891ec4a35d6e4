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
    """Return each member's sorted partitions. `topics` has the partitions to assign, by topic name."""
    subscribers = grouped((name, member) for member, names in subscriptions.items() for name in names)
    pools = grouped((tuple(members), name) for name, members in subscribers.items() if topics.get(name))
    holders = grouped((partition, member) for member, assigned in previous.items() for partition in assigned)
    assignment: dict[str, list[TopicIdPartition]] = {member: [] for member in subscriptions}
    for members, names in pools.items():
        partitions = [partition for name in names for partition in topics[name]]
        if len(members) > len(partitions):
            pairs = _distribute(members, partitions, previous)
        else:
            pairs = [(member, partition) for partition, member in _distribute(partitions, members, holders)]
        for member, partition in pairs:
            assignment[member].append(partition)
    return {member: sorted(assigned) for member, assigned in assignment.items()}


def _distribute(many: Sequence[A], few: Sequence[B], previous: Mapping[A, Sequence[B]]) -> list[tuple[A, B]]:
    """Pair each of `many` with one of `few`, evenly, and keep previous pairs where that allows."""
    kept: dict[B, list[A]] = {target: [] for target in few}
    free: list[A] = []
    for element in many:
        before = [kept[target] for target in previous.get(element, ()) if target in kept]
        # Keep the element with the emptiest of its previous targets. Without one, it is free to go anywhere.
        min(before, key=len, default=free).append(element)
    quota, remainder = divmod(len(many), len(few))
    fullest_first = sorted(kept.values(), key=len, reverse=True)
    sizes = [quota + 1 if rank < remainder else quota for rank in range(len(fullest_first))]
    for bucket, size in zip(fullest_first, sizes, strict=True):
        while len(bucket) > size:
            free.append(bucket.pop())
    for bucket, size in zip(fullest_first, sizes, strict=True):
        while len(bucket) < size:
            bucket.append(free.pop())
    return [(element, target) for target, bucket in kept.items() for element in bucket]
