"""The group coordinator as `coordinators/runtime.py` sees it: its topic, its shards, and the routing of its requests.

The logic of groups is in `core/coordinator/group`, and is imported on first use.

Source: Kafka's `GroupCoordinatorService`.
"""

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from rafka.core.api.offset_fetch_request import OffsetFetchRequest
from rafka.core.config.settings import Settings
from rafka.core.coordinator.group.partitioner import OFFSETS_TOPIC, partition_for
from rafka.core.coordinator.group.settings import GroupSettings
from rafka.core.coordinator.shard import ShardPartition
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.machine import Entropy, Outbox
from rafka.core.metadata.image import Image
from rafka.core.types import Uuid

if TYPE_CHECKING:
    from rafka.core.coordinator.group.shard import GroupShard


class GroupCoordinatorService:
    """The `Coordinator` of __consumer_offsets."""

    topic = OFFSETS_TOPIC
    name = "groups"

    def __init__(self, settings: Settings, image: Image, entropy: Entropy, out: Outbox) -> None:
        self._out = out
        self.write_timeout_ms = settings.offsets_commit_timeout_ms
        self._settings = _group_settings(settings)
        self._topics = ImageTopics(image)
        self._entropy = entropy

    def new_shard(self, partition: ShardPartition) -> "GroupShard":
        """Create a shard without groups."""
        from rafka.core.coordinator.group.shard import GroupShard

        return GroupShard(self._settings, self._topics, self._entropy, partition.index, self._out)

    def split(
        self, event: Requested, partition_count: int
    ) -> Mapping[int, object] | list[tuple[int, object]]:
        """Split a request by the partitions of its group ids."""
        from rafka.core.coordinator.group.fan_out import cut, groups_of
        from rafka.core.coordinator.group.modern.fan_out import single_group_parts

        if (parts := single_group_parts(event.body)) is not None:
            return [(partition_for(group_id, partition_count), part) for group_id, part in parts]
        by_index: dict[int, list[str]] = {}
        for group_id in groups_of(event.body, event.api_version):
            by_index.setdefault(partition_for(group_id, partition_count), []).append(group_id)
        if len(by_index) == 1:
            return dict.fromkeys(by_index, event.body)
        return {index: cut(event.body, group_ids) for index, group_ids in by_index.items()}

    def merge(self, request: object, responses: Sequence[object]) -> object:
        """Concatenate the groups of several responses."""
        from rafka.core.coordinator.group.fan_out import merged

        return merged(request, responses)

    def needs_stable_read(self, request: object) -> bool:
        """Whether a request is an OffsetFetch with require_stable, which must see earlier commits (KIP-447)."""
        return isinstance(request, OffsetFetchRequest) and request.require_stable

    def reveals_pending_writes(self, response: object) -> bool:
        """Whether a response depends on membership, which changes before its record is committed.

        It could name a generation whose id is reused after a crash, or call a member unknown that a newer
        coordinator still has.
        """
        from rafka.core.coordinator.group.fan_out import depends_on_membership

        return depends_on_membership(response)

    def unavailable_response(self, event: Requested, code: ErrorCode) -> object:
        """Return the error response to a request that reached no shard."""
        from rafka.core.coordinator.group.fan_out import unavailable

        return unavailable(event.body, event.api_version, code)

    def failed_response(self, response: object, code: ErrorCode) -> object:
        """Return the error response after a failed write."""
        from rafka.core.coordinator.group.write_errors import refused

        return refused(response, code)


class ImageTopics:
    """The `Topics` of group shards, backed by the metadata image."""

    def __init__(self, image: Image) -> None:
        self._image = image

    @property
    def image(self) -> Image:
        """The whole metadata."""
        return self._image

    def name_of(self, topic_id: Uuid) -> str | None:
        """Return the name of a topic; None if there is none of that id."""
        topic = self._image.topic_by_id(topic_id)
        return None if topic is None else topic.name

    def id_of(self, name: str) -> Uuid | None:
        """Return the id of a topic; None if there is none of that name."""
        topic = self._image.topic(name)
        return None if topic is None else topic.topic_id

    def count_of(self, name: str) -> int:
        """Return how many partitions a topic has; 0 if there is none of that name."""
        topic = self._image.topic(name)
        return 0 if topic is None else len(topic.partitions)


def _group_settings(settings: Settings) -> GroupSettings:
    return GroupSettings(
        group_initial_rebalance_delay_ms=settings.group_initial_rebalance_delay_ms,
        group_min_session_timeout_ms=settings.group_min_session_timeout_ms,
        group_max_session_timeout_ms=settings.group_max_session_timeout_ms,
        group_max_size=settings.group_max_size,
        offset_metadata_max_bytes=settings.offset_metadata_max_bytes,
        offsets_retention_minutes=settings.offsets_retention_minutes,
        offsets_retention_check_interval_ms=settings.offsets_retention_check_interval_ms,
    )
