"""The assignors `uniform` and `range`, which compute a group's target assignment (KIP-848).

`uniform` aims first at balance, second at a replica in the member's rack, and third at keeping partitions with
their previous owners. Topics that have the same subscribers form a *pool*. The assignor first decides each member's
*quota*, the number of partitions that it gets from a pool, and then picks the partitions.
"""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from heapq import heapify, heappop, heapreplace
from typing import Final

from rafka.core.shape import value
from rafka.core.types import TopicIdPartition, Uuid

PartitionRacks = Mapping[Uuid, Sequence[Sequence[str]]]
"""For each subscribed topic, the racks of each of its partitions."""
TargetAssignment = dict[str, list[TopicIdPartition]]
"""The partitions of each member, by member id."""


@value
class MemberSubscription:
    """A member as an assignor sees it."""

    topic_ids: tuple[Uuid, ...]
    previous: Sequence[TopicIdPartition] = ()
    """The member's previous target assignment."""
    instance_id: str | None = None
    rack: str | None = None


def assign_range(members: Mapping[str, MemberSubscription], topics: PartitionRacks) -> TargetAssignment:
    """Give each subscriber a range of each topic, so that topics of equal size are co-partitioned."""
    target: TargetAssignment = {member_id: [] for member_id in members}
    for subscribers, topic_ids in _pools(members):
        # Static members come first, ordered by instance id, so that a restart does not change their ranges.
        subscribers.sort(
            key=lambda subscriber: (
                members[subscriber].instance_id is None,
                members[subscriber].instance_id or subscriber,
            )
        )
        for topic_id in topic_ids:
            count = len(topics[topic_id])
            share, extra = divmod(count, len(subscribers))
            for position, member_id in enumerate(subscribers[:count]):
                start = position * share + min(position, extra)
                size = share + 1 if position < extra else share
                target[member_id] += [(topic_id, index) for index in range(start, start + size)]
    return target


def assign_uniform(members: Mapping[str, MemberSubscription], topics: PartitionRacks) -> TargetAssignment:
    """Spread partitions until none can move to a subscriber that has at least two fewer than its owner."""
    previous = {
        partition: member_id for member_id, member in members.items() for partition in member.previous
    }
    pools = []
    loads: Counter[str] = Counter()
    for subscribers, topic_ids in _pools(members):
        partitions = [(topic_id, index) for topic_id in topic_ids for index in range(len(topics[topic_id]))]
        partitions.sort(key=lambda partition: partition[1])  # so that a member's share mixes the topics
        owned = Counter(map(previous.get, partitions))
        quotas = {member_id: owned[member_id] for member_id in subscribers}
        loads.update(quotas)
        pools.append((partitions, quotas))
    # Each member starts with the number of partitions that it has now. `loads` is its total over all pools. The
    # partitions without an owner are added first, and then the loads are evened out.
    for partitions, quotas in pools:
        _fill(quotas, loads, len(partitions) - sum(quotas.values()))
    while sum(_level(quotas, loads) for _, quotas in pools):
        pass  # every move lowers the sum of the squared loads, so this ends
    target: TargetAssignment = {member_id: [] for member_id in members}
    for partitions, quotas in pools:
        for partition, member_id in _pick(partitions, quotas, previous, members, topics).items():
            target[member_id].append(partition)
    return target


ASSIGNORS: Final[
    dict[str, Callable[[Mapping[str, MemberSubscription], PartitionRacks], TargetAssignment]]
] = {
    "uniform": assign_uniform,
    "range": assign_range,
}


def _pools(members: Mapping[str, MemberSubscription]) -> list[tuple[list[str], list[Uuid]]]:
    """Return each distinct list of subscribers with its topics, the shortest list first."""
    # Members with the same subscription are numbered together, so that a pool's key stays short in a large group.
    members_by_subscription: dict[tuple[Uuid, ...], list[str]] = {}
    for member_id in sorted(members):
        members_by_subscription.setdefault(members[member_id].topic_ids, []).append(member_id)
    subscription_numbers_by_topic: dict[Uuid, list[int]] = {}
    for number, topic_ids in enumerate(members_by_subscription):
        for topic_id in topic_ids:
            subscription_numbers_by_topic.setdefault(topic_id, []).append(number)
    topics_by_subscription_numbers: dict[tuple[int, ...], list[Uuid]] = {}
    for topic_id, numbers in subscription_numbers_by_topic.items():
        topics_by_subscription_numbers.setdefault(tuple(numbers), []).append(topic_id)
    members_by_number = list(members_by_subscription.values())
    pools = [
        ([member_id for number in numbers for member_id in members_by_number[number]], topics)
        for numbers, topics in topics_by_subscription_numbers.items()
    ]
    return sorted(pools, key=lambda pool: len(pool[0]))


def _fill(quotas: dict[str, int], loads: Counter[str], count: int) -> None:
    """Add `count` partitions to a pool's quotas, each for the member with the fewest."""
    lightest = [(loads[member_id], member_id) for member_id in quotas]
    heapify(lightest)
    for _ in range(count):
        member_id = lightest[0][1]
        quotas[member_id] += 1
        loads[member_id] += 1
        heapreplace(lightest, (loads[member_id], member_id))


def _level(quotas: dict[str, int], loads: Counter[str]) -> int:
    """Move quota from the heaviest members of a pool to the lightest. Return how much was moved."""
    lightest = sorted((loads[member_id], member_id) for member_id in quotas)
    heaviest = sorted((-loads[member_id], member_id) for member_id, quota in quotas.items() if quota)
    moved = 0
    while heaviest and loads[giver := heaviest[0][1]] > loads[taker := lightest[0][1]] + 1:
        for counts in (quotas, loads):
            counts[giver] -= 1
            counts[taker] += 1
        moved += 1
        heapreplace(lightest, (loads[taker], taker))
        if quotas[giver]:
            heapreplace(heaviest, (-loads[giver], giver))
        else:
            heappop(heaviest)
    return moved


def _pick(
    partitions: Sequence[TopicIdPartition],
    room: dict[str, int],
    previous: Mapping[TopicIdPartition, str],
    members: Mapping[str, MemberSubscription],
    topics: PartitionRacks,
) -> dict[TopicIdPartition, str]:
    """Choose the owner of each partition of a pool, using up the members' quotas in `room`."""
    everyone = list(reversed(room))
    by_rack: dict[str | None, list[str]] = {}
    for member_id in everyone:
        by_rack.setdefault(members[member_id].rack, []).append(member_id)

    def with_room(candidates: list[str]) -> str | None:
        while candidates and not room[candidates[-1]]:
            candidates.pop()
        return candidates[-1] if candidates else None

    def same(partition: TopicIdPartition) -> str | None:
        owner = previous.get(partition)
        return owner if owner is not None and room.get(owner) else None

    def same_and_near(partition: TopicIdPartition) -> str | None:
        owner = same(partition)
        if owner is None or members[owner].rack is None:
            return owner
        return owner if members[owner].rack in topics[partition[0]][partition[1]] else None

    def near(partition: TopicIdPartition) -> str | None:
        racks = topics[partition[0]][partition[1]]
        return next(filter(None, (with_room(by_rack.get(rack, [])) for rack in racks)), None)

    def any_member(_partition: TopicIdPartition) -> str | None:
        return with_room(everyone)

    owners: dict[TopicIdPartition, str] = {}
    # Four passes, from the best choice to the worst. "Same" is the previous owner, and "near" is a member in a rack
    # that has a replica of the partition.
    for choose in (same_and_near, near, same, any_member):
        for partition in partitions:
            if partition not in owners and (owner := choose(partition)) is not None:
                owners[partition] = owner
                room[owner] -= 1
    return owners
