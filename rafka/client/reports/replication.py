"""The replication state of partitions: leaders, in-sync and eligible replicas, and reassignments.

As in Kafka's tools, a replica that a reassignment is adding does not count as missing. As on a leader,
min.insync.replicas is capped at the number of replicas.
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
    """problem: the worst of LEADERLESS, BELOW_MIN, BELOW_MIN_RACKS and UNDER_REPLICATED.

    replicas: without those being added; eligible: replicas that may lead without being in sync; min_in_sync: the ISR
    size that acks=all needs.
    """

    topic: str
    partition: int
    problem: str
    leader: int
    replicas: tuple[int, ...]
    in_sync: tuple[int, ...]
    eligible: tuple[int, ...]
    min_in_sync: int


def unhealthy_partitions(
    topics: Sequence[MetadataResponseTopic],
    adding: Mapping[TopicPartition, Collection[int]],
    racks: RackRules,
    *,
    reads_settings: bool = True,
) -> Steps[list[UnhealthyPartition]]:
    """Return the partitions that lack a leader, a replica or a rack. adding: the result of `reassignments`.

    reads_settings: False for a user without DescribeConfigs; min.insync.replicas is then taken to be 1.
    """
    suspects = []
    for topic in topics:
        for one in sorted(topic.partitions, key=lambda one: one.partition_index):
            place = TopicPartition(topic.name or "", one.partition_index)
            replicas = tuple(node for node in one.replica_nodes if node not in adding.get(place, ()))
            lacks_racks = racks.spanned(one.isr_nodes) < racks.needed(place.topic, len(replicas))
            if one.leader_id < 0 or len(one.isr_nodes) < len(replicas) or lacks_racks:
                suspects.append((place, one, replicas, lacks_racks))
    names = sorted({place.topic for place, *_ in suspects})
    configured = yield from min_in_sync(names if reads_settings else [])
    eligible = yield from eligible_leaders(names)
    found = []
    for place, one, replicas, lacks_racks in suspects:
        needed = min(configured.get(place.topic, 1), len(replicas))
        found.append(
            UnhealthyPartition(
                topic=place.topic,
                partition=place.partition,
                problem=_problem(one, needed, lacks_racks=lacks_racks),
                leader=one.leader_id,
                replicas=replicas,
                in_sync=tuple(one.isr_nodes),
                eligible=eligible.get(place, ()),
                min_in_sync=needed,
            )
        )
    return found


def reassignments(topic: MetadataResponseTopic | None = None) -> Steps[dict[TopicPartition, tuple[int, ...]]]:
    """Return the ongoing reassignments of one topic or all, each with the replicas being added."""
    asked = None
    if topic is not None:
        indexes = [one.partition_index for one in topic.partitions]
        asked = [ListPartitionReassignmentsTopics(name=topic.name or "", partition_indexes=indexes)]
    request = ListPartitionReassignmentsRequest(topics=asked, timeout_ms=PROBE_MS)
    answer = yield from call(request, ListPartitionReassignmentsResponse)
    check(answer.error_code, "ongoing reassignments", answer.error_message)
    return {
        TopicPartition(reported.name, one.partition_index): tuple(one.adding_replicas)
        for reported in answer.topics
        for one in reported.partitions
    }


def _problem(one: MetadataResponsePartition, enough: int, *, lacks_racks: bool) -> str:
    if one.leader_id < 0:
        return LEADERLESS
    if len(one.isr_nodes) < enough:
        return BELOW_MIN
    return BELOW_MIN_RACKS if lacks_racks else UNDER_REPLICATED


def eligible_leaders(topics: Collection[str]) -> Steps[dict[TopicPartition, tuple[int, ...]]]:
    """Return the eligible leader replicas (KIP-966) of the partitions that have any; none on an older broker."""
    found: dict[TopicPartition, tuple[int, ...]] = {}
    cursor: Cursor | None = None
    while topics:
        names = [TopicRequest(name=name) for name in topics]
        try:
            answer = yield from call(
                DescribeTopicPartitionsRequest(topics=names, cursor=cursor), DescribeTopicPartitionsResponse
            )
        except Unsupported:  # before Apache Kafka 3.8
            break
        for topic in answer.topics:
            for one in topic.partitions:
                if one.eligible_leader_replicas:
                    found[TopicPartition(topic.name or "", one.partition_index)] = tuple(
                        one.eligible_leader_replicas
                    )
        if answer.next_cursor is None:
            break
        first = answer.next_cursor
        cursor = Cursor(topic_name=first.topic_name, partition_index=first.partition_index)
        topics = [name for name in topics if name >= first.topic_name]
    return found
