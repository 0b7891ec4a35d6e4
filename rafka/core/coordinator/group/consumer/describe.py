"""ConsumerGroupDescribe. A member's assignment includes the partitions that it is still revoking."""

from collections.abc import Iterable

from rafka.core.api.consumer_group_describe_request import ConsumerGroupDescribeRequest
from rafka.core.api.consumer_group_describe_response import (
    Assignment,
    ConsumerGroupDescribeResponse,
    DescribedGroup,
    Member,
    TopicPartitions,
)
from rafka.core.coordinator.group.admin import EVERYTHING
from rafka.core.coordinator.group.consumer.group import CONSUMER, ConsumerGroup
from rafka.core.coordinator.group.consumer.reconciliation import by_topic
from rafka.core.coordinator.group.modern.group import GroupError
from rafka.core.coordinator.group.modern.store import GroupStore
from rafka.core.errors import ErrorCode
from rafka.core.metadata.configs.group_configs import group_config
from rafka.core.metadata.image import Image
from rafka.core.types import TopicIdPartition


def describe(store: GroupStore, request: ConsumerGroupDescribeRequest) -> ConsumerGroupDescribeResponse:
    """Describe each group, or say why it is no consumer group."""
    described = [_group(store, group_id) for group_id in dict.fromkeys(request.group_ids)]
    for group in described:
        if request.include_authorized_operations and not group.error_code:
            group.authorized_operations = EVERYTHING
    return ConsumerGroupDescribeResponse(groups=described)


def _group(store: GroupStore, group_id: str) -> DescribedGroup:
    group = store.find(group_id)
    if not isinstance(group, ConsumerGroup):
        error = store.not_found(group_id, CONSUMER) if group_id else GroupError(ErrorCode.INVALID_GROUP_ID)
        return DescribedGroup(group_id=group_id, error_code=error.code, error_message=error.message)
    members = [
        Member(
            member_id=member_id,
            instance_id=member.instance_id,
            rack_id=member.rack_id,
            member_epoch=group.assignment(member_id).epoch,
            client_id=member.client_id,
            client_host=member.client_host,
            subscribed_topic_names=member.subscribed_topic_names,
            subscribed_topic_regex=member.subscribed_topic_regex,
            assignment=_assignment(group.assignment(member_id).held, store.image),
            target_assignment=_assignment(group.targets.get(member_id, ()), store.image),
            member_type=1 if member.classic_member_metadata is None else 0,  # 0 is a classic member
        )
        for member_id, member in group.members.items()
    ]
    return DescribedGroup(
        group_id=group_id,
        group_state=group.state,
        group_epoch=group.epoch,
        assignment_epoch=group.target_epoch,
        assignor_name=group.preferred_assignor or group_config(store.image, group_id).consumer_assignors[0],
        members=members,
    )


def _assignment(partitions: Iterable[TopicIdPartition], image: Image) -> Assignment:
    rows = [
        TopicPartitions(topic_id=topic_id, topic_name=topic.name, partitions=indexes)
        for topic_id, indexes in by_topic(partitions)
        if (topic := image.topic_by_id(topic_id)) is not None
    ]
    return Assignment(topic_partitions=rows)
