"""Deletes the old jobs that every group has finished, from the topics that a queue's declaration has created."""

from collections.abc import Collection, Sequence
from typing import Final

from rafka.client.configs import config_values, skip_refused
from rafka.client.dead_letters.letters import QUEUE_SETTING
from rafka.client.dead_letters.trimming import KEPT_MS, trim_before
from rafka.client.errors import check
from rafka.client.network.topology import Topology, metadata_request
from rafka.client.offsets import TopicPartition
from rafka.client.reports.groups import SHARE
from rafka.client.reports.lag import committed_in
from rafka.client.script import Steps, call
from rafka.core.api.describe_cluster_request import DescribeClusterRequest
from rafka.core.api.describe_cluster_response import DescribeClusterResponse
from rafka.core.api.list_groups_request import ListGroupsRequest
from rafka.core.api.list_groups_response import ListGroupsResponse
from rafka.core.api.metadata_response import MetadataResponse
from rafka.core.config.group import COPIES_RECORDS
from rafka.core.metadata.image import GROUP, TOPIC
from rafka.core.security.acl.model import AclOperation, is_allowed

JOB_TOPIC_MARK: Final = {"delete.retention.ms": str(KEPT_MS + 1)}
"""Marks a topic whose finished jobs may be deleted.

Topics cannot have settings of our own on every broker. This one means nothing without compaction, and nobody else
chooses this value.
"""
_TRIMMED: Final = {**JOB_TOPIC_MARK, "retention.ms": "-1", "cleanup.policy": "delete"}


def trim_finished_jobs(topology: Topology, group: str, topics: Sequence[str], now_ms: int) -> Steps[None]:
    """Delete the jobs that are over a week old and finished, if the user may. Raises ClientError."""
    # Asking for what is not allowed would put a denial into the audit log.
    request = metadata_request(topics)
    request.include_topic_authorized_operations = True
    counts = {
        topic.name: len(topic.partitions)
        for topic in (yield from call(request, MetadataResponse)).topics
        if topic.name
        and is_allowed(AclOperation.DELETE, topic.topic_authorized_operations)
        and is_allowed(AclOperation.DESCRIBE_CONFIGS, topic.topic_authorized_operations)
    }
    settings = yield from config_values(TOPIC, counts, _TRIMMED, on_refusal=skip_refused)
    for topic in [name for name, own in settings.items() if own == _TRIMMED]:
        partitions = [TopicPartition(topic, index) for index in range(counts[topic])]
        if needed := (yield from _first_needed(topology, group, partitions)):
            yield from trim_before(topology, topic, now_ms - KEPT_MS, needed)


def _first_needed(
    topology: Topology, own_group: str, partitions: Collection[TopicPartition]
) -> Steps[dict[TopicPartition, int]]:
    """Return the first offset of each partition that any group needs. The result is empty if that is unknown."""
    request = DescribeClusterRequest(include_cluster_authorized_operations=True)
    cluster = yield from call(request, DescribeClusterResponse)
    if not is_allowed(AclOperation.DESCRIBE, cluster.cluster_authorized_operations):
        return {}  # the list of groups may be incomplete
    readers: dict[str, dict[TopicPartition, int]] = {own_group: {}}  # it may not have started yet
    for broker in cluster.brokers:
        node = broker.broker_id
        listing = yield from call(ListGroupsRequest(), ListGroupsResponse, node=node)
        check(listing.error_code, "listing the groups")
        for group in listing.groups:
            group_type = group.group_type.lower()
            if offsets := (yield from committed_in(topology, node, group.group_id, group_type, partitions)):
                if group_type == SHARE and not (yield from _letters_stand_alone(group.group_id)):
                    return {}
                readers[group.group_id] = offsets
    return {
        partition: min(offsets.get(partition, 0) for offsets in readers.values()) for partition in partitions
    }


def _letters_stand_alone(group: str) -> Steps[bool]:
    """Return whether a share group's dead letters can be redriven after their records were deleted."""
    names = [QUEUE_SETTING, COPIES_RECORDS]
    settings = (yield from config_values(GROUP, [group], names, on_refusal=check))[group]
    return not settings.get(QUEUE_SETTING) or settings.get(COPIES_RECORDS) == "true"
