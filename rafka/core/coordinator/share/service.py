"""Adapts the share coordinator to the runtime that all coordinators run on.

The runtime keeps one shard, a state machine, for each partition of __share_group_state that this broker leads. This
class creates the shards, splits a request among them, and merges their responses.

Source: Kafka's `ShareCoordinatorService`.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from rafka.core.config.settings import Settings
from rafka.core.coordinator.group.partitioner import partition_for
from rafka.core.coordinator.shard import ShardPartition
from rafka.core.coordinator.share.messages import StateEntry, coordinator_key, state_api_of, state_entries
from rafka.core.coordinator.share.shard import ShareCoordinatorSettings, ShareShard
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.metadata.image import Image
from rafka.core.metadata.topics.names import SHARE_GROUP_STATE
from rafka.core.share.state import SharePartitionKey


class ShareCoordinatorService:
    """The `Coordinator` of __share_group_state."""

    topic = SHARE_GROUP_STATE
    name = "share partitions"

    def __init__(self, settings: Settings, image: Image) -> None:
        self.write_timeout_ms = settings.number("share.coordinator.write.timeout.ms")
        self._image = image
        self._settings = ShareCoordinatorSettings(
            settings.number("share.coordinator.snapshot.update.records.per.snapshot"),
            settings.number("share.coordinator.cold.partition.snapshot.interval.ms"),
            settings.number("share.coordinator.state.topic.prune.interval.ms"),
        )

    def new_shard(self, partition: ShardPartition) -> ShareShard:
        """Create a shard without share partitions."""
        return ShareShard(partition.index, self._settings, self._image)

    def split(self, event: Requested, partition_count: int) -> Mapping[int, object]:
        """Split a request by the shards of its share partitions. One without a group id has no parts."""
        request: Any = event.body
        parts: dict[int, list[StateEntry]] = {}
        for topic_id, data in state_entries(request) if request.group_id else ():
            key = coordinator_key(SharePartitionKey(request.group_id, topic_id, data.partition))
            parts.setdefault(partition_for(key, partition_count), []).append((topic_id, data))
        return {
            index: state_api_of(request).request(request.group_id, entries)
            for index, entries in parts.items()
        }

    def merge(self, request: object, responses: Sequence[object]) -> object:
        """Collect the results of several responses by topic."""
        return state_api_of(request).response(
            entry for response in responses for entry in state_entries(response)
        )

    def needs_stable_read(self, request: object) -> bool:
        """Return False: a request need not wait for uncommitted writes, because a shard takes them into account."""
        del request
        return False

    def reveals_pending_writes(self, response: object) -> bool:
        """Return True: any response may show uncommitted writes, and so is held until they are committed."""
        del response
        return True

    def unavailable_response(self, event: Requested, code: ErrorCode) -> object:
        """Return the error response to a request that reached no shard."""
        return self.failed_response(event.body, code)

    def failed_response(self, response: object, code: ErrorCode) -> object:
        """Return the error response after a failed write."""
        return state_api_of(response).error_response(state_entries(response), code)
