"""Removes a partition's replication throttle when its reassignment ends (KIP-73, KIP-455).

A reassignment tool lists throttled replicas in the topic's settings and removes them at the end, unless it is
killed first. A replica that later falls behind would then be throttled and might never rejoin the ISR. The
decision that completes or cancels a move therefore removes the partition from both lists; `*` names no
partition and stays. Kafka leaves this to `kafka-reassign-partitions --verify`.
"""

from rafka.core.config.resource_types import TOPIC
from rafka.core.config.setting import entries
from rafka.core.config.throttled import ALL, FOLLOWER_REPLICAS, LEADER_REPLICAS
from rafka.core.metadata.draft import Draft
from rafka.core.metadata.image import TopicImage
from rafka.core.stored.config_record import ConfigRecord


def unthrottle(draft: Draft, topic: TopicImage, index: int) -> None:
    """Remove a partition from its topic's lists of throttled leader and follower replicas."""
    for name in (FOLLOWER_REPLICAS, LEADER_REPLICAS):
        text = draft.own_setting(topic, name)
        listed = () if text in (None, ALL) else entries(text)
        remaining = [entry for entry in listed if int(entry.partition(":")[0]) != index]
        if len(remaining) < len(listed):
            draft.add(
                ConfigRecord(
                    resource_type=TOPIC,
                    resource_name=topic.name,
                    name=name,
                    value=",".join(remaining) or None,
                )
            )
