"""Lets a consumer follow topics: read all their partitions, including those added later, without joining a group."""

from collections.abc import Container, Iterable

from rafka.client.errors import BrokerError
from rafka.client.network.network_client import NetworkClient
from rafka.client.network.offset_lookup import await_metadata
from rafka.client.offsets import TopicPartition
from rafka.client.script import Steps
from rafka.core.errors import ErrorCode


class FollowedTopics:
    """The topics that a consumer follows. Detects their new partitions in the cached metadata."""

    def __init__(self, cluster: NetworkClient) -> None:
        self.names: list[str] = []
        """The topic names. Empty until `start` has finished, and after a manual assignment."""
        self._cluster = cluster
        self._version = -1
        """The version of the cached metadata that `added` last examined."""

    def start(self, topics: Iterable[str], *, may_be_missing: bool) -> Steps[None]:
        """Wait for the topics' metadata. Raises BrokerError.

        `may_be_missing` is the user's option `wait_for_topics`: with it, a topic that does not exist yet is no
        error.
        """
        names = list(dict.fromkeys(topics))
        for name in names:
            try:
                yield from await_metadata(self._cluster, [name])
            except BrokerError as error:
                if error.code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
                    raise
                if not may_be_missing:
                    error.add_note("With wait_for_topics=True the consumer waits until the topic exists.")
                    raise
        self._cluster.track(names)
        self.names, self._version = names, -1

    def added(self, assigned: Container[TopicPartition]) -> list[TopicPartition]:
        """Return the partitions that are not assigned yet, or nothing if the metadata has not changed."""
        topology = self._cluster.topology
        if not self.names or topology.version == self._version:
            return []
        self._version = topology.version
        counts = topology.counts(self.names)
        partitions = (TopicPartition(name, index) for name, count in counts.items() for index in range(count))
        return [partition for partition in partitions if partition not in assigned]
