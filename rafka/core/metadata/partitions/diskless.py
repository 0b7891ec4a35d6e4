"""Chooses the broker of a diskless partition.

The records of such a partition are in the object store. Its single replica is only a cache, so any broker can take
over at once.
"""

from collections.abc import Callable, Mapping
from zlib import crc32

from rafka.core.metadata.draft import Draft
from rafka.core.metadata.image import NO_LEADER, TopicImage
from rafka.core.metadata.nodes.directories import LOST
from rafka.core.metadata.partition_image import PartitionImage
from rafka.core.types import ReplicaIds, Uuid


def placed(
    draft: Draft, topic: TopicImage, partition: PartitionImage, wanted: int, directories: Mapping[int, Uuid]
) -> tuple[int, Uuid]:
    """Return the leader and its directory. The leader is NO_LEADER if no broker can lead.

    The broker `wanted` leads if it can. `directories` has new directory assignments by node id.
    """

    def directory_of(node_id: int) -> Uuid:
        # A broker keeps its assigned directory while it can lead from it. A replica whose directory is LOST stays
        # marked so. Otherwise the broker gets the directory of a new replica.
        if node_id in directories:
            return directories[node_id]
        assigned = partition.directory_of(node_id) if node_id in partition.replicas else None
        is_replaced = assigned is None or (assigned != LOST and not draft.may_lead_from(node_id, assigned))
        return draft.directory_for_new(node_id) if assigned is None or is_replaced else assigned

    if draft.may_lead_from(wanted, directory_of(wanted)):
        return wanted, directory_of(wanted)
    candidates = candidates_for(draft, topic, directory_of)
    if not candidates:
        return NO_LEADER, directory_of(wanted)
    # A hash spreads the partitions over the candidates.
    chosen = candidates[crc32(topic.topic_id + partition.index.to_bytes(4)) % len(candidates)]
    return chosen, directory_of(chosen)


def candidates_for(draft: Draft, topic: TopicImage, directory_of: Callable[[int], Uuid]) -> ReplicaIds:
    """Return the brokers that can lead. Prefer those that are not cordoned, and then preferred.leader.rack."""
    able = tuple(
        broker_id
        for broker_id in sorted(draft.image.brokers)
        if draft.may_lead_from(broker_id, directory_of(broker_id))
    )
    candidates = tuple(broker_id for broker_id in able if not draft.image.is_cordoned(broker_id)) or able
    return draft.in_leader_rack(topic, candidates) or candidates
