"""Chooses the broker of a diskless partition. Its one replica is a cache, so any broker can take its place at once."""

from collections.abc import Mapping
from zlib import crc32

from rafka.core.metadata.draft import Draft
from rafka.core.metadata.image import NO_LEADER, PartitionImage, TopicImage
from rafka.core.metadata.nodes.directories import LOST
from rafka.core.types import Uuid


def placed(
    draft: Draft, topic: TopicImage, partition: PartitionImage, wanted: int, directories: Mapping[int, Uuid]
) -> tuple[int, Uuid]:
    """Return the leader and its directory; NO_LEADER if no broker is fit.

    wanted: it leads if it can. directories: new assignments by node id.
    """

    def directory_of(node_id: int) -> Uuid:
        if node_id in directories:
            return directories[node_id]
        own = partition.directory_of(node_id) if node_id in partition.replicas else None
        is_replaced = own is None or (own != LOST and not draft.may_lead_from(node_id, own))
        return draft.directory_for_new(node_id) if own is None or is_replaced else own

    if draft.may_lead_from(wanted, directory_of(wanted)):
        return wanted, directory_of(wanted)
    able = tuple(one for one in sorted(draft.image.brokers) if draft.may_lead_from(one, directory_of(one)))
    able = tuple(one for one in able if not draft.image.is_cordoned(one)) or able
    able = draft.in_leader_rack(topic, able) or able
    if not able:
        return NO_LEADER, directory_of(wanted)
    chosen = able[crc32(topic.topic_id + partition.index.to_bytes(4)) % len(able)]
    return chosen, directory_of(chosen)
