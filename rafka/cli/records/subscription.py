"""The topics and partitions that `consume` reads: names, patterns and partition numbers."""

from collections.abc import Sequence

from rafka.cli.network.missing_topics import no_such_topic
from rafka.cli.network.offsets import PartitionKey
from rafka.cli.network.pool import ConnectionPool
from rafka.cli.topic.patterns import TopicPatterns
from rafka.core.errors import RafkaError


class Subscription(TopicPatterns):
    """The partitions to read. `partitions` are the ranges of numbers to read in each topic; empty means all."""

    def __init__(
        self, topics: Sequence[str], partitions: Sequence[range] = (), *, is_regex: bool = False
    ) -> None:
        """Raise a usage error for an invalid pattern."""
        super().__init__(topics, is_regex=is_regex)
        self._partitions = partitions

    def connect(self, bootstrap: str) -> ConnectionPool:
        """Return the cluster with the metadata that this subscription needs. Raises RafkaError."""
        return ConnectionPool(bootstrap, None if self.patterns else self.names)

    def check(self, cluster: ConnectionPool) -> None:
        """Raise RafkaError for a pattern that matches nothing, or a partition that no topic has."""
        topics = self.topics(cluster)
        self.check_matches(topics)
        count, widest = max((len(cluster.topics[name].leaders), name) for name in topics)
        for numbers in self._partitions:
            if numbers.stop > count:
                raise RafkaError(f"{widest} has no partition {numbers[-1]}: it has {count}")

    def topics(self, cluster: ConnectionPool) -> list[str]:
        """Return the topics; patterns leave out internal ones. Raises RafkaError if a named topic is missing."""
        for name in self.names:
            if name not in cluster.topics:
                raise no_such_topic(name, cluster.topics)
        return self.choose(
            topic.name for topic in cluster.described.topics if topic.name and not topic.is_internal
        )

    def places(self, cluster: ConnectionPool) -> list[PartitionKey]:
        """Return the partitions. Raises like `topics`."""
        return [
            (name, partition)
            for name in self.topics(cluster)
            for partition in sorted(cluster.topics[name].leaders)
            if not self._partitions or any(partition in numbers for numbers in self._partitions)
        ]
