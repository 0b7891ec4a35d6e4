"""DescribeTopicPartitions: pages of partitions, sorted by topic name, with a cursor for the next request.

Source: `DescribeTopicPartitionsRequestHandler` of Kafka 4.4; KIP-966.
"""

from rafka.core.api.describe_topic_partitions_request import DescribeTopicPartitionsRequest
from rafka.core.api.describe_topic_partitions_response import (
    Cursor,
    DescribeTopicPartitionsResponse,
    DescribeTopicPartitionsResponsePartition,
    DescribeTopicPartitionsResponseTopic,
)
from rafka.core.errors import ErrorCode
from rafka.core.metadata.authorized_operations import ON_TOPIC
from rafka.core.metadata.decision import ControllerContext, ControllerResult
from rafka.core.metadata.image import NO_LEADER, TopicImage
from rafka.core.metadata.partition_image import PartitionImage
from rafka.core.metadata.topics.auto_creation import absent
from rafka.core.metadata.topics.descriptions import is_advertised, offline_replicas
from rafka.core.metadata.topics.names import is_internal


def describe_topic_partitions(
    request: DescribeTopicPartitionsRequest, context: ControllerContext
) -> ControllerResult:
    """Answer a DescribeTopicPartitions for the named topics or for all, starting at the cursor."""
    cursor = request.cursor
    names = sorted({topic.name for topic in request.topics} or context.image.topics)
    first_name, first_index = ("", 0) if cursor is None else (cursor.topic_name, cursor.partition_index)
    names = [name for name in names if name >= first_name]
    if first_index < 0 or (cursor is not None and request.topics and first_name not in names):
        return ControllerResult(_refused_description(request), [])
    response = DescribeTopicPartitionsResponse(topics=[])
    room = max(min(context.settings.max_request_partition_size_limit, request.response_partition_limit), 1)
    for name in names:
        if room == 0:
            response.next_cursor = Cursor(topic_name=name, partition_index=0)
            break
        start = first_index if name == first_name else 0
        topic = context.image.topic(name)
        if topic is None:
            response.topics.append(_missing(name))
            continue
        page = topic.partitions[start : start + room]
        response.topics.append(_described(topic, page, context))
        room -= len(page)
        if start + len(page) < len(topic.partitions):
            response.next_cursor = Cursor(topic_name=name, partition_index=start + len(page))
            break
    return ControllerResult(response, [])


def _refused_description(request: DescribeTopicPartitionsRequest) -> DescribeTopicPartitionsResponse:
    """Refuse an invalid cursor on every topic, since the response has no top-level error code."""
    return DescribeTopicPartitionsResponse(
        topics=[
            DescribeTopicPartitionsResponseTopic(error_code=ErrorCode.INVALID_REQUEST, name=topic.name)
            for topic in request.topics
        ]
    )


def _missing(name: str) -> DescribeTopicPartitionsResponseTopic:
    return DescribeTopicPartitionsResponseTopic(
        error_code=absent(name).code,
        name=name,
        is_internal=is_internal(name),
        topic_authorized_operations=ON_TOPIC,
    )


def _described(
    topic: TopicImage, page: list[PartitionImage], context: ControllerContext
) -> DescribeTopicPartitionsResponseTopic:
    return DescribeTopicPartitionsResponseTopic(
        name=topic.name,
        topic_id=topic.topic_id,
        is_internal=is_internal(topic.name),
        topic_authorized_operations=ON_TOPIC,
        partitions=[
            DescribeTopicPartitionsResponsePartition(
                partition_index=partition.index,
                leader_id=partition.leader if is_advertised(partition.leader, context) else NO_LEADER,
                leader_epoch=partition.leader_epoch,
                replica_nodes=list(partition.replicas),
                isr_nodes=list(partition.isr),
                eligible_leader_replicas=list(partition.elr),
                last_known_elr=list(partition.last_known_elr),
                offline_replicas=offline_replicas(partition, context),
            )
            for partition in page
        ],
    )
