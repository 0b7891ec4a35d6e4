"""Describes a group of any type. The `node` argument of each script is the group's coordinator.

Each type has its own request, which does not find groups of the other types. So they are tried in turn, and the
messages of the newer ones are imported only then.
"""

from typing import TYPE_CHECKING, Final

from rafka.client.errors import BrokerError, Unsupported, check
from rafka.client.group.protocol import PROTOCOL_TYPE
from rafka.client.group.requests import DEAD, find_coordinator
from rafka.client.network.topology import Topology
from rafka.client.offsets import TopicPartition
from rafka.client.reports.descriptions import (
    GroupDescription,
    MemberDescription,
    describe_group,
    describe_rebalances,
)
from rafka.client.script import Steps, call
from rafka.core.api.describe_groups_request import DescribeGroupsRequest
from rafka.core.api.describe_groups_response import DescribeGroupsResponse
from rafka.core.errors import ErrorCode

if TYPE_CHECKING:
    from rafka.core.api import consumer_group_describe_response, share_group_describe_response

SHARE: Final = "share"
GROUP_TYPES: Final = ("classic", "consumer", SHARE, "streams")


def describe_any_group(
    node: int, group_id: str, *, with_rebalances: bool = False
) -> Steps[GroupDescription | None]:
    """Return a group's type, state and members; None if there is no such group.

    `with_rebalances` is sent as a tagged field, which Apache Kafka ignores.
    """
    for describe in (_classic, _consumer, _share, _streams):
        if group := (yield from _if_found(describe(node, group_id, with_rebalances=with_rebalances))):
            return group
    return None


def is_share_group(node: int, group_id: str) -> Steps[bool]:
    """Return whether there is a share group of this name."""
    return (yield from _if_found(_share(node, group_id))) is not None


def _if_found(steps: Steps[GroupDescription]) -> Steps[GroupDescription | None]:
    """Run a script that describes one type of group. Return None if there is no such group, or the broker lacks the
    type.
    """
    try:
        group = yield from steps
    except Unsupported:
        return None
    except BrokerError as error:
        if error.code not in (ErrorCode.GROUP_ID_NOT_FOUND, ErrorCode.UNSUPPORTED_VERSION):
            raise
        return None
    return None if group.state == DEAD else group


def _classic(node: int, group_id: str, *, with_rebalances: bool = False) -> Steps[GroupDescription]:
    request = DescribeGroupsRequest(groups=[group_id], with_rebalances=with_rebalances)
    response = yield from call(request, DescribeGroupsResponse, node=node)
    (group,) = response.groups
    check(group.error_code, f"group {group_id}", group.error_message, group_id)
    return describe_group(group, is_consumers=group.protocol_type == PROTOCOL_TYPE)


def _consumer(node: int, group_id: str, *, with_rebalances: bool = False) -> Steps[GroupDescription]:
    from rafka.core.api.consumer_group_describe_request import ConsumerGroupDescribeRequest
    from rafka.core.api.consumer_group_describe_response import ConsumerGroupDescribeResponse

    request = ConsumerGroupDescribeRequest(group_ids=[group_id], with_rebalances=with_rebalances)
    (group,) = (yield from call(request, ConsumerGroupDescribeResponse, node=node)).groups
    return _with_assignments(group_id, group, "consumer")


def _share(node: int, group_id: str, *, with_rebalances: bool = False) -> Steps[GroupDescription]:
    from rafka.core.api.share_group_describe_request import ShareGroupDescribeRequest
    from rafka.core.api.share_group_describe_response import ShareGroupDescribeResponse

    request = ShareGroupDescribeRequest(group_ids=[group_id], with_rebalances=with_rebalances)
    (group,) = (yield from call(request, ShareGroupDescribeResponse, node=node)).groups
    return _with_assignments(group_id, group, SHARE)


def _with_assignments(
    group_id: str,
    group: "consumer_group_describe_response.DescribedGroup | share_group_describe_response.DescribedGroup",
    group_type: str,
) -> GroupDescription:
    check(group.error_code, f"group {group_id}", group.error_message, group_id)
    members = []
    for member in group.members:
        topics = member.assignment.topic_partitions
        partitions = sorted(
            TopicPartition(topic.topic_name, index) for topic in topics for index in topic.partitions
        )
        instance_id = getattr(member, "instance_id", None)  # share groups have no static members
        members.append(
            MemberDescription(member.member_id, instance_id, member.client_id, member.client_host, partitions)
        )
    rebalances = describe_rebalances(group.rebalances)
    return GroupDescription(
        group_id, group.group_state, group_type, group.assignor_name, members, group_type, rebalances
    )


def _streams(node: int, group_id: str, *, with_rebalances: bool = False) -> Steps[GroupDescription]:
    """Describe a streams group. A member's partitions are the inputs of its active tasks."""
    from rafka.core.api.streams_group_describe_request import StreamsGroupDescribeRequest
    from rafka.core.api.streams_group_describe_response import StreamsGroupDescribeResponse

    request = StreamsGroupDescribeRequest(group_ids=[group_id], with_rebalances=with_rebalances)
    (group,) = (yield from call(request, StreamsGroupDescribeResponse, node=node)).groups
    check(group.error_code, f"group {group_id}", group.error_message, group_id)
    inputs = {
        subtopology.subtopology_id: [
            *subtopology.source_topics,
            *(topic.name for topic in subtopology.repartition_source_topics),
        ]
        for subtopology in (group.topology.subtopologies if group.topology else None) or ()
    }
    members = []
    for member in group.members:
        partitions = sorted(
            TopicPartition(topic, index)
            for tasks in member.assignment.active_tasks
            for topic in inputs.get(tasks.subtopology_id, ())
            for index in tasks.partitions
        )
        members.append(
            MemberDescription(
                member.member_id, member.instance_id, member.client_id, member.client_host, partitions
            )
        )
    rebalances = describe_rebalances(group.rebalances)
    return GroupDescription(
        group_id, group.group_state, "streams", group.assignor_name or "", members, "streams", rebalances
    )


def group_operations(topology: Topology, group_id: str, group_type: str) -> Steps[int]:
    """Return the operations that this client may perform on a group, as bits; negative if the broker does not tell."""
    node = yield from find_coordinator(topology, group_id)
    if group_type == SHARE:
        from rafka.core.api.share_group_describe_request import ShareGroupDescribeRequest
        from rafka.core.api.share_group_describe_response import ShareGroupDescribeResponse

        share = ShareGroupDescribeRequest(group_ids=[group_id], include_authorized_operations=True)
        return (yield from call(share, ShareGroupDescribeResponse, node=node)).groups[0].authorized_operations
    if group_type == "consumer":
        from rafka.core.api.consumer_group_describe_request import ConsumerGroupDescribeRequest
        from rafka.core.api.consumer_group_describe_response import ConsumerGroupDescribeResponse

        consumer = ConsumerGroupDescribeRequest(group_ids=[group_id], include_authorized_operations=True)
        response = yield from call(consumer, ConsumerGroupDescribeResponse, node=node)
        return response.groups[0].authorized_operations
    classic = DescribeGroupsRequest(groups=[group_id], include_authorized_operations=True)
    return (yield from call(classic, DescribeGroupsResponse, node=node)).groups[0].authorized_operations
