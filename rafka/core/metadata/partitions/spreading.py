"""Gives a broker that has returned its share of the diskless partitions.

Such a partition has one replica, which moves away when its broker stops, so it has no preferred replica to go back
to. Instead, partitions move to the returned brokers until each topic is spread evenly, and then all topics together.
That happens once for each return, so that later reassignments stay as they were made.

A new controller does not know which brokers have been away, and counts all as returned.
"""

from collections import Counter

from rafka.core.metadata.draft import Draft
from rafka.core.metadata.image import NO_LEADER, TopicImage
from rafka.core.metadata.partitions.diskless import candidates_for
from rafka.core.metadata.partitions.elections import AT_ONCE
from rafka.core.metadata.partitions.reassignments import move
from rafka.core.shape import field, mutable


@mutable
class DisklessSpreading:
    """The active controller's periodic moves of diskless partitions."""

    _settled: dict[int, int] = field(factory=dict)
    """The epochs of the brokers that have got their share, by node id."""

    def forget_fenced(self, draft: Draft) -> None:
        """Note the brokers that a draft fences. They may return without a new epoch."""
        self._settled = {
            node_id: epoch for node_id, epoch in self._settled.items() if draft.is_active(node_id)
        }

    def step(self, draft: Draft) -> bool:
        """Add the next moves to the draft. Return whether more may be needed."""
        image = draft.image
        epochs = {node_id: broker.epoch for node_id, broker in image.brokers.items() if broker.is_active}
        returned = {node_id for node_id, epoch in epochs.items() if self._settled.get(node_id) != epoch}
        topics = [image.topics[name] for name in sorted(image.topic_configs)] if returned else []
        topics = list(filter(draft.is_diskless, topics))
        led_in_all = Counter(partition.leader for topic in topics for partition in topic.partitions)
        for evens_all in (False, True):
            records_before = len(draft.records)
            for topic in topics:
                _spread(draft, topic, returned, led_in_all, evens_all=evens_all)
            # The next step sees these moves in the image.
            if len(draft.records) > records_before or len(draft.records) >= AT_ONCE:
                return True
        self._settled = epochs
        return False


def _spread(
    draft: Draft, topic: TopicImage, returned: set[int], led_in_all: Counter[int], *, evens_all: bool
) -> None:
    """Move a topic's partitions to the returned brokers, wherever that spreads the topic more evenly.

    With `evens_all`, also make the moves that leave the topic as even as it is, and spread all partitions better.
    """
    if len(draft.records) >= AT_ONCE:
        return
    candidates = candidates_for(draft, topic, draft.directory_for_new)
    takers = [
        node_id for node_id in candidates if node_id in returned and not draft.image.is_cordoned(node_id)
    ]
    led = Counter(partition.leader for partition in topic.partitions)
    for partition in topic.partitions:
        if not takers or len(draft.records) >= AT_ONCE:
            return
        giver = partition.leader
        taker = min(takers, key=lambda node_id: (led[node_id], led_in_all[node_id]))
        excess = led[giver] - led[taker]
        is_more_even = excess > 1 or (evens_all and excess == 1 and led_in_all[giver] - led_in_all[taker] > 1)
        is_outside_leader_rack = draft.in_leader_rack(topic, (giver, taker)) == (taker,)
        if giver != NO_LEADER and (is_more_even or is_outside_leader_rack):
            move(draft, topic, draft.partition(topic, partition.index), (taker,))
            for counts in (led, led_in_all):
                counts[giver] -= 1
                counts[taker] += 1
