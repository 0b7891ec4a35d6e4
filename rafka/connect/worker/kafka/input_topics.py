"""The identity of the topics that a task reads.

A topic can be deleted and created again under the same name. The old offsets would skip records of the new topic, so
the worker raises RetriableError when it sees another topic id. The task then starts again with new clients.
"""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress

from rafka.client.blocking import Admin
from rafka.client.errors import NotThere
from rafka.client.network.network_client import NetworkClient
from rafka.client.network.topology import Topology
from rafka.client.offsets import LATEST, TopicPartition
from rafka.client.positions import (
    Identity,
    Resumption,
    StoredPosition,
    TopicAncestry,
    look_up_histories,
    look_up_resumptions,
)
from rafka.client.script import Steps
from rafka.connect.errors import RetriableError


class InputTopics:
    """The topics that a task reads, with the ids that they had when it joined its group."""

    def __init__(self, admin: Admin, histories: Mapping[str, TopicAncestry]) -> None:
        self.admin = admin
        self.histories = histories
        """For each topic, its id, the ids of the topics that it was restored or mirrored from, and its failover."""

    def resumptions(
        self, positions: Mapping[TopicPartition, StoredPosition], stored_id: Callable[[bytes], Identity]
    ) -> dict[TopicPartition, Resumption]:
        """Return for each stored position whether it is still in the log, and where reading resumes.

        `stored_id` turns a topic id into the form in which the positions store it. Raises RetriableError if a topic
        was recreated.
        """

        def look_up(cluster: NetworkClient) -> Steps[dict[TopicPartition, Resumption]]:
            current = yield from look_up_histories(cluster.topology, self.histories)
            for topic, joined in self.histories.items():
                if topic not in current or current[topic].topic_id != joined.topic_id:
                    return {}
            return (yield from look_up_resumptions(cluster.topology, current, positions, stored_id))

        resumptions = self.admin.perform(look_up, "checking the stored positions") if positions else {}
        if len(resumptions) < len(positions):
            raise RetriableError("a topic that the pipeline reads was made anew")
        return resumptions

    def check_id(self, topic: str) -> None:
        """Ask the cluster for a topic's id, and raise RetriableError if the topic was deleted or recreated."""
        with suppress(NotThere):
            if self.admin.describe_topic(topic).topic_id == self.histories[topic].topic_id:
                return
        raise RetriableError(f"the topic {topic} was made anew")

    def check_cached_ids(self, topology: Topology) -> None:
        """Raise RetriableError if a consumer's metadata shows that it has gone over to a recreated topic."""
        for topic, joined in self.histories.items():
            current_id = topology.topic_id(topic)
            is_known = any(current_id)
            if is_known and current_id != joined.topic_id:
                raise RetriableError(f"the topic {topic} was made anew")

    def high_watermarks(self, partitions: Sequence[TopicPartition]) -> dict[TopicPartition, int]:
        """Return the partitions' ends. Last stable offsets would lag until a transaction's markers are written."""
        listed = self.admin.list_offsets(dict.fromkeys(partitions, LATEST)) if partitions else {}
        return {partition: entry.offset for partition, entry in listed.items()}
