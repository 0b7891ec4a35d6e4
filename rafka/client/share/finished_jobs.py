"""Deletes the old jobs that every group has finished, from the topics that a queue's declaration has created."""

from collections.abc import Collection, Mapping, Sequence
from typing import Final

from rafka.client.configs import config_values, skip_refused
from rafka.client.dead_letters.letters import QUEUE_SETTING
from rafka.client.dead_letters.progress import read_progress
from rafka.client.dead_letters.reader import read_letters
from rafka.client.dead_letters.trimming import KEPT_MS, trim_before
from rafka.client.errors import NotAuthorized, check
from rafka.client.network.topology import Topology, metadata_request
from rafka.client.offsets import TopicPartition
from rafka.client.reports.groups import SHARE, describe_any_group
from rafka.client.reports.lag import committed_in
from rafka.client.reports.topic_scan import offset_ranges
from rafka.client.script import Steps, call
from rafka.core.api.describe_cluster_request import DescribeClusterRequest
from rafka.core.api.describe_cluster_response import DescribeClusterResponse
from rafka.core.api.list_groups_request import ListGroupsRequest
from rafka.core.api.list_groups_response import ListGroupsResponse
from rafka.core.api.metadata_response import MetadataResponse
from rafka.core.config.resource_types import GROUP, TOPIC
from rafka.core.record.compression import Codecs
from rafka.core.security.acl.model import AclOperation, is_allowed

JOB_TOPIC_MARK: Final = {"delete.retention.ms": str(KEPT_MS + 1)}
"""Marks a topic whose finished jobs may be deleted.

Topics cannot have settings of our own on every broker. This one means nothing without compaction, and nobody else
chooses this value.
"""
_TRIMMED: Final = {**JOB_TOPIC_MARK, "retention.ms": "-1", "cleanup.policy": "delete"}


def trim_finished_jobs(
    topology: Topology, group: str, topics: Sequence[str], codecs: Codecs, now_ms: int
) -> Steps[None]:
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
        if needed := (yield from _first_needed(topology, group, partitions, codecs)):
            yield from trim_before(topology, topic, now_ms - KEPT_MS, needed)


def _first_needed(
    topology: Topology, own_group: str, partitions: Collection[TopicPartition], codecs: Codecs
) -> Steps[dict[TopicPartition, int]]:
    """Return the first offset of each partition that a group or a redrive needs. The result is empty if unknown."""
    request = DescribeClusterRequest(include_cluster_authorized_operations=True)
    cluster = yield from call(request, DescribeClusterResponse)
    if not is_allowed(AclOperation.DESCRIBE, cluster.cluster_authorized_operations):
        return {}  # the list of groups may be incomplete
    readers: dict[str, dict[TopicPartition, int]] = {own_group: {}}  # it may not have started yet
    share_groups = []
    for broker in cluster.brokers:
        node = broker.broker_id
        listing = yield from call(ListGroupsRequest(), ListGroupsResponse, node=node)
        check(listing.error_code, "listing the groups")
        for group in listing.groups:
            group_type = group.group_type.lower()
            offsets = yield from committed_in(topology, node, group.group_id, group_type, partitions)
            has_members = group.group_state != "Empty"
            if offsets or (has_members and (yield from _is_assigned(node, group.group_id, partitions))):
                readers[group.group_id] = offsets
                if group_type == SHARE:
                    share_groups.append(group.group_id)
    needed = {
        partition: min(offsets.get(partition, 0) for offsets in readers.values()) for partition in partitions
    }
    # The letters are read last, because a group's start offset passes a job only after its letter is written.
    settings = yield from config_values(GROUP, share_groups, [QUEUE_SETTING], on_refusal=check)
    for queue in sorted({name for own in settings.values() if (name := own.get(QUEUE_SETTING))}):
        needed = yield from _before_waiting_letters(topology, queue, needed, codecs)
    return needed


def _is_assigned(node: int, group_id: str, partitions: Collection[TopicPartition]) -> Steps[bool]:
    """Return whether a group's members have any of the partitions, which shows a reader before its first commit."""
    try:
        group = yield from describe_any_group(node, group_id)
    except NotAuthorized:
        return False  # it reads a hidden topic, and most such groups have nothing to do with these jobs
    return group is not None and any(set(member.partitions) & set(partitions) for member in group.members)


def _before_waiting_letters(
    topology: Topology, queue: str, needed: Mapping[TopicPartition, int], codecs: Codecs
) -> Steps[dict[TopicPartition, int]]:
    """Lower the needed offsets to the jobs whose letters wait in a queue. The result is empty if those are unknown.

    A redrive reads the job itself, since a letter lacks its headers, and may lack its key and value.
    """
    lowered = dict(needed)
    logs = yield from offset_ranges(topology, queue)
    for partition, progress in (yield from read_progress(topology, list(logs))).items():
        unread = progress.rest(logs[partition])
        while unread:
            letters, position = yield from read_letters(topology, partition, unread, codecs)
            if not letters and position < unread.stop:
                return {}  # an open transaction hides the other letters
            for letter in letters:
                job = letter.origin
                if job and job.topic_partition in lowered and not progress.has_passed(letter.offset):
                    lowered[job.topic_partition] = min(lowered[job.topic_partition], job.offset)
            unread = range(position, unread.stop)
    return lowered
