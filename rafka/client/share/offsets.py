"""Scripts that read and set the start offsets of a share group. Their `node` argument is the group's coordinator."""

from collections.abc import Iterable, Mapping

from rafka.client.errors import check, check_exists
from rafka.client.offsets import TopicPartition
from rafka.client.script import Steps, call
from rafka.core.api.alter_share_group_offsets_request import (
    AlterShareGroupOffsetsRequest,
    AlterShareGroupOffsetsRequestPartition,
    AlterShareGroupOffsetsRequestTopic,
)
from rafka.core.api.alter_share_group_offsets_response import AlterShareGroupOffsetsResponse
from rafka.core.api.describe_share_group_offsets_request import (
    DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsRequestGroup,
    DescribeShareGroupOffsetsRequestTopic,
)
from rafka.core.api.describe_share_group_offsets_response import (
    DescribeShareGroupOffsetsResponse,
    DescribeShareGroupOffsetsResponsePartition,
    DescribeShareGroupOffsetsResponseTopic,
)


def start_offsets(node: int, group_id: str) -> Steps[dict[TopicPartition, tuple[int, int]]]:
    """Return the start offset and the lag (-1 if unknown) of each partition that has a start offset."""
    entries = yield from started_partitions(node, group_id)
    return {partition: (entry.start_offset, entry.lag) for partition, entry in entries.items()}


def started_partitions(
    node: int, group_id: str
) -> Steps[dict[TopicPartition, DescribeShareGroupOffsetsResponsePartition]]:
    """Return the description of each partition that has a start offset."""
    entries = {}
    for topic in (yield from _describe(node, group_id, None)):
        for entry in topic.partitions:
            partition = TopicPartition(topic.topic_name, entry.partition_index)
            check(entry.error_code, str(partition), entry.error_message)
            if entry.start_offset >= 0:
                entries[partition] = entry
    return entries


def started_topics(
    node: int, group_id: str, partitions: Mapping[str, list[int]]
) -> Steps[dict[str, dict[int, int]]]:
    """Return the topics in which one of these partitions has a start offset, or may have one despite an error.

    Each topic has the known start offsets, by partition.
    """
    asked = [
        DescribeShareGroupOffsetsRequestTopic(topic_name=name, partitions=indexes)
        for name, indexes in partitions.items()
    ]
    return {
        topic.topic_name: {
            entry.partition_index: entry.start_offset for entry in topic.partitions if entry.start_offset >= 0
        }
        for topic in (yield from _describe(node, group_id, asked))
        if any(entry.error_code or entry.start_offset >= 0 for entry in topic.partitions)
    }


def _describe(
    node: int, group_id: str, topics: list[DescribeShareGroupOffsetsRequestTopic] | None
) -> Steps[list[DescribeShareGroupOffsetsResponseTopic]]:
    request = DescribeShareGroupOffsetsRequest(
        groups=[DescribeShareGroupOffsetsRequestGroup(group_id=group_id, topics=topics, with_placed=True)]
    )
    (group,) = (yield from call(request, DescribeShareGroupOffsetsResponse, node=node)).groups
    check(group.error_code, f"the offsets of group {group_id}", group.error_message, group_id)
    return group.topics


def alter_start_offsets(
    node: int, group_id: str, offsets: Iterable[tuple[tuple[str, int], int]]
) -> Steps[None]:
    """Restart partitions of a group without members at these offsets, with fresh delivery counts."""
    topics: dict[str, AlterShareGroupOffsetsRequestTopic] = {}
    for (name, index), offset in offsets:
        topic = topics.setdefault(name, AlterShareGroupOffsetsRequestTopic(topic_name=name))
        topic.partitions.append(
            AlterShareGroupOffsetsRequestPartition(partition_index=index, start_offset=offset)
        )
    request = AlterShareGroupOffsetsRequest(group_id=group_id, topics=list(topics.values()))
    response = yield from call(request, AlterShareGroupOffsetsResponse, node=node)
    check(response.error_code, f"group {group_id}", response.error_message, group_id)
    for result in response.responses:
        for entry in result.partitions:
            check_exists(
                entry.error_code, f"{result.topic_name}-{entry.partition_index}", entry.error_message
            )
