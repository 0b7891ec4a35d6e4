"""The replication state of partitions: leaders, in-sync and eligible replicas, and reassignments.

As in Kafka's tools, a replica that a reassignment is adding does not count as missing. As on a leader,
min.insync.replicas is capped at the number of replicas.

A function that returns `Steps` does no I/O itself: it is a generator that yields requests and is sent the
responses.
"""

from collections.abc import Collection, Mapping, Sequence

from rafka.client.errors import Unsupported, check
from rafka.client.offsets import TopicPartition
from rafka.client.reports.durability import RackRules, min_in_sync
from rafka.client.script import PROBE_MS, Steps, call
from rafka.core.api.describe_topic_partitions_request import (
    Cursor,
    DescribeTopicPartitionsRequest,
    TopicRequest,
)
from rafka.core.api.describe_topic_partitions_response import DescribeTopicPartitionsResponse
from rafka.core.api.list_partition_reassignments_request import (
    ListPartitionReassignmentsRequest,
    ListPartitionReassignmentsTopics,
)
from rafka.core.api.list_partition_reassignments_response import ListPartitionReassignmentsResponse
from rafka.core.api.metadata_response import MetadataResponsePartition, MetadataResponseTopic
from rafka.core.shape import value

LEADERLESS = "no leader"
BELOW_MIN = "below min.insync.replicas"
BELOW_MIN_RACKS = "below min.insync.racks"
UNDER_REPLICATED = "under-replicated"


@value
class UnhealthyPartition:
    """A partition that lacks a leader, an in-sync replica or a rack."""

    topic: str
    partition: int
    problem: str
    """The worst that applies of LEADERLESS, BELOW_MIN, BELOW_MIN_RACKS and UNDER_REPLICATED."""
    leader: int
    replicas: tuple[int, ...]
    """Its replicas, without those that a reassignment is adding."""
    in_sync: tuple[int, ...]
    eligible: tuple[int, ...]
    """The replicas that may become leader without being in sync."""
    min_in_sync: int
    """The size of the ISR that acks=all needs."""


def unhealthy_partitions(
    topics: Sequence[MetadataResponseTopic],
    adding: Mapping[TopicPartition, Collection[int]],
    racks: RackRules,
    *,
    reads_settings: bool = True,
) -> Steps[list[UnhealthyPartition]]:
    """Return the partitions that lack a leader, a replica or a rack.

    `adding` is the result of `reassignments`. For a user without DescribeConfigs, `reads_settings` must be False,
    and min.insync.replicas is then taken to be 1.
    """
    suspects = []
    for topic in topics:
        for metadata in sorted(topic.partitions, key=lambda metadata: metadata.partition_index):
            partition = TopicPartition(topic.name or "", metadata.partition_index)
            replicas = tuple(node for node in metadata.replica_nodes if node not in adding.get(partition, ()))
            lacks_racks = racks.spanned(metadata.isr_nodes) < racks.needed(partition.topic, len(replicas))
            if metadata.leader_id < 0 or len(metadata.isr_nodes) < len(replicas) or lacks_racks:
                suspects.append((partition, metadata, replicas, lacks_racks))
    names = sorted({partition.topic for partition, *_ in suspects})
    configured = yield from min_in_sync(names if reads_settings else [])
    eligible = yield from eligible_leaders(names)
    unhealthy = []
    for partition, metadata, replicas, lacks_racks in suspects:
        min_isr = min(configured.get(partition.topic, 1), len(replicas))
        unhealthy.append(
            UnhealthyPartition(
                topic=partition.topic,
                partition=partition.partition,
                problem=_problem(metadata, min_isr, lacks_racks=lacks_racks),
                leader=metadata.leader_id,
                replicas=replicas,
                in_sync=tuple(metadata.isr_nodes),
                eligible=eligible.get(partition, ()),
                min_in_sync=min_isr,
            )
        )
    return unhealthy


def reassignments(topic: MetadataResponseTopic | None = None) -> Steps[dict[TopicPartition, tuple[int, ...]]]:
    """Return the ongoing reassignments of one topic or all, each with the replicas being added."""
    asked = None
    if topic is not None:
        indexes = [partition.partition_index for partition in topic.partitions]
        asked = [ListPartitionReassignmentsTopics(name=topic.name or "", partition_indexes=indexes)]
    request = ListPartitionReassignmentsRequest(topics=asked, timeout_ms=PROBE_MS)
    answer = yield from call(request, ListPartitionReassignmentsResponse)
    check(answer.error_code, "ongoing reassignments", answer.error_message)
    return {
        TopicPartition(reported.name, partition.partition_index): tuple(partition.adding_replicas)
        for reported in answer.topics
        for partition in reported.partitions
    }


def _problem(partition: MetadataResponsePartition, min_isr: int, *, lacks_racks: bool) -> str:
    if partition.leader_id < 0:
        return LEADERLESS
    if len(partition.isr_nodes) < min_isr:
        return BELOW_MIN
    return BELOW_MIN_RACKS if lacks_racks else UNDER_REPLICATED


def eligible_leaders(topics: Collection[str]) -> Steps[dict[TopicPartition, tuple[int, ...]]]:
    """Return the eligible leader replicas (KIP-966) of the partitions that have any; none on an older Apache Kafka."""
    eligible: dict[TopicPartition, tuple[int, ...]] = {}
    cursor: Cursor | None = None
    # Each round fetches one page of the response, for the topics from the cursor on.
    while topics:
        names = [TopicRequest(name=name) for name in topics]
        try:
            answer = yield from call(
                DescribeTopicPartitionsRequest(topics=names, cursor=cursor), DescribeTopicPartitionsResponse
            )
        except Unsupported:  # before Apache Kafka 3.8
            break
        for topic in answer.topics:
            for partition in topic.partitions:
                if partition.eligible_leader_replicas:
                    eligible[TopicPartition(topic.name or "", partition.partition_index)] = tuple(
                        partition.eligible_leader_replicas
                    )
        if answer.next_cursor is None:
            break
        first = answer.next_cursor
        cursor = Cursor(topic_name=first.topic_name, partition_index=first.partition_index)
        topics = [name for name in topics if name >= first.topic_name]
    return eligible
