"""The reset and the deletion of a group's offsets. A target outside a partition's log becomes its nearest end.

Source: the behaviour of Kafka's `kafka-consumer-groups --reset-offsets`.
"""

from collections.abc import Collection, Mapping
from typing import NamedTuple

from rafka.client.errors import ClientError, check
from rafka.client.network.topology import Topology
from rafka.client.offsets import EARLIEST, LATEST, TopicPartition
from rafka.client.reports.records import offsets_at
from rafka.client.script import Steps, call
from rafka.core.api.delete_share_group_offsets_request import (
    DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsRequestTopic,
)
from rafka.core.api.delete_share_group_offsets_response import DeleteShareGroupOffsetsResponse
from rafka.core.api.offset_delete_request import (
    OffsetDeleteRequest,
    OffsetDeleteRequestPartition,
    OffsetDeleteRequestTopic,
)
from rafka.core.api.offset_delete_response import OffsetDeleteResponse
from rafka.core.grouping import grouped

OffsetRefusals = dict[str, tuple[int, str | None]]
"""An error code and its message, by topic."""


class ResetGoal(NamedTuple):
    """Where a reset moves a group's offsets."""

    kind: str
    """"earliest", "latest", "offset", "shift" or "datetime"."""
    number: int = 0
    """The offset, the shift, or the time in ms since 1970."""


def reset_targets(
    topology: Topology, committed: Mapping[TopicPartition, int | None], goal: ResetGoal
) -> Steps[dict[TopicPartition, int]]:
    """Return each partition's new offset. Raises ClientError for a shift without a committed offset."""
    earliest = yield from offsets_at(topology, committed, EARLIEST)
    latest = yield from offsets_at(topology, committed, LATEST)
    match goal.kind:
        case "earliest":
            return dict(earliest)
        case "latest":
            return dict(latest)
        case "datetime":
            offsets = yield from offsets_at(topology, committed, goal.number)
            return {
                partition: latest[partition] if offset < 0 else offset
                for partition, offset in offsets.items()
            }
        case "offset":
            requested = dict.fromkeys(committed, goal.number)
        case _:
            requested = {
                partition: _shifted(partition, offset, goal.number) for partition, offset in committed.items()
            }
    return {
        partition: min(max(requested[partition], earliest[partition]), latest[partition])
        for partition in requested
    }


def _shifted(partition: TopicPartition, offset: int | None, by: int) -> int:
    if offset is None:
        raise ClientError(f"{partition} has no committed offset to shift")
    return offset + by


def delete_offsets(
    node: int, group_id: str, places: Collection[tuple[str, int]], *, is_share: bool
) -> Steps[OffsetRefusals]:
    """Delete a group's offsets at its coordinator; of a share group, its state in the whole topics."""
    if is_share:
        names = [DeleteShareGroupOffsetsRequestTopic(topic_name=name) for name in grouped(places)]
        request = DeleteShareGroupOffsetsRequest(group_id=group_id, topics=names)
        shared = yield from call(request, DeleteShareGroupOffsetsResponse, node=node)
        check(shared.error_code, group_id, shared.error_message)
        return {
            result.topic_name: (result.error_code, result.error_message)
            for result in shared.responses
            if result.error_code
        }
    topics = [
        OffsetDeleteRequestTopic(
            name=name,
            partitions=[OffsetDeleteRequestPartition(partition_index=index) for index in partitions],
        )
        for name, partitions in grouped(places).items()
    ]
    answer = yield from call(
        OffsetDeleteRequest(group_id=group_id, topics=topics), OffsetDeleteResponse, node=node
    )
    check(answer.error_code, group_id)
    return {
        topic.name: (result.error_code, None)
        for topic in answer.topics
        for result in topic.partitions
        if result.error_code
    }
