"""Builds a share group's requests about a set of partitions, and collects the results.

Each partition's entry goes to its share coordinator, or to its leader for ListOffsets. `operation.py` sends the
requests and retries them.
"""

from collections.abc import Mapping
from typing import Any, Final

from rafka.core.api.find_coordinator_request import FindCoordinatorRequest
from rafka.core.api.find_coordinator_response import FindCoordinatorResponse
from rafka.core.api.list_offsets_request import ListOffsetsRequest, ListOffsetsTopic
from rafka.core.api.list_offsets_response import ListOffsetsResponse
from rafka.core.coordinator.group.partitioner import partition_for
from rafka.core.coordinator.share.messages import (
    RETRIABLE_STATE_ERRORS,
    StateApi,
    coordinator_key,
    state_entries,
)
from rafka.core.errors import ErrorCode, code_of
from rafka.core.grouping import grouped
from rafka.core.message import Message
from rafka.core.metadata.image import Image
from rafka.core.metadata.topics.names import SHARE_GROUP_STATE
from rafka.core.shape import field, mutable
from rafka.core.share.state import SharePartitionKey
from rafka.core.types import TopicIdPartition

_SHARE_KEY_TYPE: Final = 2
"""FindCoordinator's key type for a share coordinator."""


@mutable(repr=False)
class PartitionCalls:
    """The requests of one API about a set of partitions, and the results received so far."""

    image: Image
    group_id: str
    api: StateApi | None
    """The API of the share coordinator to call, or None for ListOffsets."""
    entries: Mapping[TopicIdPartition, Any]
    """Each partition's entry in a request."""
    results: dict[TopicIdPartition, Any] = field(factory=dict)
    """Each partition's entry in a response, once it is final."""

    def missing(self) -> list[TopicIdPartition]:
        """Return the partitions that exist and have no result yet."""
        return [key for key in self.entries if key not in self.results and partition_exists(self.image, key)]

    def code(self, key: TopicIdPartition) -> ErrorCode:
        """Return the outcome for a partition."""
        if key in self.results:
            return code_of(self.results[key].error_code)
        if not partition_exists(self.image, key):
            return ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        return ErrorCode.LEADER_NOT_AVAILABLE if self.api is None else ErrorCode.COORDINATOR_NOT_AVAILABLE

    def requests(self) -> list[tuple[int, Message]]:
        """Return the node ids and requests of the next attempt, which covers the partitions without a result.

        While __share_group_state does not exist, that is one FindCoordinator to this broker, which creates the
        topic.
        """
        if self.api is None:
            topics = self.image.topics_by_id
            by_leader = grouped((topics[key[0]].partitions[key[1]].leader, key) for key in self.missing())
            return [(leader, self._list_offsets(partitions)) for leader, partitions in by_leader.items()]
        keys = {key: coordinator_key(SharePartitionKey(self.group_id, *key)) for key in self.missing()}
        topic = self.image.topic(SHARE_GROUP_STATE)
        if topic is None or not topic.partitions:  # FindCoordinator creates it
            request = FindCoordinatorRequest(
                key_type=_SHARE_KEY_TYPE, coordinator_keys=list(keys.values())[:1]
            )
            return [(self.image.node_id, request)]
        by_coordinator = grouped(
            (topic.partitions[partition_for(text, len(topic.partitions))].leader, (key[0], self.entries[key]))
            for key, text in keys.items()
        )
        return [
            (node_id, self.api.request(self.group_id, entries)) for node_id, entries in by_coordinator.items()
        ]

    def take(self, response: Message | None) -> None:
        """Keep the final results of a response."""
        if isinstance(response, ListOffsetsResponse):
            for listed in response.topics:
                if (topic := self.image.topic(listed.name)) is not None:
                    self.results |= {
                        (topic.topic_id, partition.partition_index): partition
                        for partition in listed.partitions
                        if not partition.error_code
                    }
        elif response is not None and not isinstance(response, FindCoordinatorResponse):
            for topic_id, result in state_entries(response):
                if result.error_code not in RETRIABLE_STATE_ERRORS:
                    self.results[topic_id, result.partition] = result

    def _list_offsets(self, keys: list[TopicIdPartition]) -> Message:
        by_name = grouped((self.image.topics_by_id[key[0]].name, self.entries[key]) for key in keys)
        return ListOffsetsRequest(
            replica_id=-1,
            topics=[ListOffsetsTopic(name=name, partitions=entries) for name, entries in by_name.items()],
        )


def partition_exists(image: Image, key: TopicIdPartition) -> bool:
    """Return whether the cluster has a partition."""
    topic = image.topic_by_id(key[0])
    return topic is not None and 0 <= key[1] < len(topic.partitions)
