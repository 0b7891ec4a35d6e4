"""Replication throttle settings: the throttled replicas and their rate (KIP-73).

A topic lists replicas as partition:broker, or "*" for all: sources in leader.replication.throttled.replicas
and destinations in follower.replication.throttled.replicas. The rate is a broker setting shared by all
topics; without a rate the lists have no effect.

Source: `ThrottledReplicaListValidator`, `TopicConfigHandler.parseThrottledPartitions` and `QuotaConfig` of Kafka.
"""

from typing import Final

from rafka.core.config.setting import INT64_MAX, entries
from rafka.core.shape import value

LEADER_RATE: Final = "leader.replication.throttled.rate"
FOLLOWER_RATE: Final = "follower.replication.throttled.rate"
LEADER_REPLICAS: Final = "leader.replication.throttled.replicas"
FOLLOWER_REPLICAS: Final = "follower.replication.throttled.replicas"
UNLIMITED: Final = INT64_MAX
ALL: Final = "*"
DIGITS_MAX: Final = 10
"""The longest partition index or broker id."""


@value
class Quota:
    """A topic's replication throttle on one broker."""

    rate: int
    """In bytes per second."""
    replicas: frozenset[tuple[int, int]] | None
    """The partition and the broker of each throttled replica; None if all are throttled."""

    def covers(self, partition: int, broker: int) -> bool:
        """Whether a broker's replica of a partition is throttled."""
        return self.replicas is None or (partition, broker) in self.replicas


def quota_of(replicas: str, rate: str) -> Quota | None:
    """Return the quota for the two settings; None if unthrottled.

    The values must be canonical, that is, already validated and in the form in which the metadata stores them.
    """
    if not replicas or int(rate) == UNLIMITED:
        return None
    pairs = (entry.partition(":") for entry in entries(replicas))
    return Quota(
        int(rate),
        None
        if replicas == ALL
        else frozenset((int(partition), int(broker)) for partition, _, broker in pairs),
    )


def wrong_with_replicas(text: str) -> str | None:
    """Return the error in a canonical list of replicas, or None."""
    if text == ALL or all(_is_replica(entry) for entry in entries(text)):
        return None
    return (
        "must be the literal '*' or a list of replicas in the following format: "
        "[partitionId]:[brokerId],[partitionId]:[brokerId],..."
    )


def _is_replica(entry: str) -> bool:
    partition, _, broker = entry.partition(":")
    numbers = (partition, broker)
    return all(number.isascii() and number.isdecimal() and len(number) <= DIGITS_MAX for number in numbers)
