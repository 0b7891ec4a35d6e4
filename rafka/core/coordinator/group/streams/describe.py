"""Describes a streams group for StreamsGroupDescribe. Source: `StreamsGroup.asDescribedGroup` of Kafka 4.4."""

from collections.abc import Iterable, Mapping
from typing import Final

from rafka.core.api.streams_group_describe_request import StreamsGroupDescribeRequest
from rafka.core.api.streams_group_describe_response import (
    Assignment,
    DescribedGroup,
    Endpoint,
    KeyValue,
    Member,
    Subtopology,
    TaskIds,
    TaskOffset,
    TopicInfo,
    Topology,
    TopologyDescription,
)
from rafka.core.coordinator.group.admin import EVERYTHING
from rafka.core.coordinator.group.modern.store import GroupStore
from rafka.core.coordinator.group.streams.group import StreamsGroup
from rafka.core.coordinator.group.streams.tasks import TaskId, TaskRoles, task_lists
from rafka.core.coordinator.group.streams.topics import configured_topology
from rafka.core.message import decode
from rafka.core.metadata.image import TopicImage
from rafka.core.stored.streams_group_topology_value import TopicInfo as StoredTopicInfo

# The status of a topology's description.
_NOT_STORED: Final = 1
_AVAILABLE: Final = 3


def described_group(
    group: StreamsGroup, store: GroupStore, request: StreamsGroupDescribeRequest
) -> DescribedGroup:
    """Describe a group. Once it is ready, its internal topics show their real numbers of partitions."""
    existing = store.image.topics if configured_topology(group, store).obstacle is None else {}
    subtopologies = [
        Subtopology(
            subtopology_id=subtopology.subtopology_id,
            source_topics=sorted(subtopology.source_topics),
            repartition_sink_topics=sorted(subtopology.repartition_sink_topics),
            state_changelog_topics=_topics(subtopology.state_changelog_topics, existing),
            repartition_source_topics=_topics(subtopology.repartition_source_topics, existing),
        )
        for subtopology in sorted(
            group.topology.subtopologies, key=lambda subtopology: subtopology.subtopology_id
        )
    ]
    described = DescribedGroup(
        group_id=group.group_id,
        group_state=group.state,
        group_epoch=group.metadata.epoch,
        assignment_epoch=group.target_metadata.assignment_epoch,
        topology=Topology(epoch=group.topology.epoch, subtopologies=subtopologies),
        members=[_member(group, member_id) for member_id in sorted(group.members)],
        assignor_name="sticky",
    )
    if request.include_authorized_operations:
        described.authorized_operations = EVERYTHING
    if request.include_topology_description:
        described.topology_description_status = _AVAILABLE if group.description else _NOT_STORED
        if group.description:
            described.topology_description = decode(TopologyDescription, 1, group.description)
    return described


def _topics(topics: Iterable[StoredTopicInfo], existing: Mapping[str, TopicImage]) -> list[TopicInfo]:
    return [
        TopicInfo(
            name=topic.name,
            partitions=len(existing[topic.name].partitions) if topic.name in existing else topic.partitions,
            replication_factor=topic.replication_factor,
            topic_configs=[KeyValue(key=config.key, value=config.value) for config in topic.topic_configs],
        )
        for topic in sorted(topics, key=lambda topic: topic.name)
    ]


def _member(group: StreamsGroup, member_id: str) -> Member:
    member, tasks = group.members[member_id], group.tasks_of(member_id)
    endpoint = member.user_endpoint
    return Member(
        member_id=member_id,
        member_epoch=tasks.epoch,
        instance_id=member.instance_id,
        rack_id=member.rack_id,
        client_id=member.client_id,
        client_host=member.client_host,
        topology_epoch=member.topology_epoch,
        process_id=member.process_id,
        user_endpoint=None if endpoint is None else Endpoint(host=endpoint.host, port=endpoint.port),
        client_tags=[KeyValue(key=tag.key, value=tag.value) for tag in member.client_tags],
        task_offsets=_offsets(group.task_offsets.get(member_id, {})),
        task_end_offsets=_offsets(group.task_end_offsets.get(member_id, {})),
        assignment=_assignment(tasks.assigned),
        target_assignment=_assignment(group.target.get(member_id, {})),
    )


def _offsets(offsets: Mapping[TaskId, int]) -> list[TaskOffset]:
    return [
        TaskOffset(subtopology_id=name, partition=index, offset=offset)
        for (name, index), offset in sorted(offsets.items())
    ]


def _assignment(tasks: TaskRoles) -> Assignment:
    active, standby, warmup = task_lists(tasks, TaskIds)
    return Assignment(active_tasks=active, standby_tasks=standby, warmup_tasks=warmup)
