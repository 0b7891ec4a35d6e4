"""Validates a topology, and derives its tasks and internal topics from the topics that exist.

    repartition topic   as many partitions as it asks for, or as the largest input of the subtopology that writes it
    copartition group   topics that are joined: source topics must agree, and repartition topics follow them
    subtopology         one task for each partition of its largest input
    changelog topic     one partition for each task

Source: `InternalTopicManager`, `RepartitionTopics`, `CopartitionedTopicsEnforcer` and `ChangelogTopics` of Kafka 4.4.
"""

import heapq
from collections.abc import Iterator, Mapping, Sequence
from enum import IntEnum
from typing import Final

from rafka.core.api.create_topics_request import CreatableTopic, CreatableTopicConfig
from rafka.core.coordinator.group.streams.tasks import TaskId
from rafka.core.metadata.topics.names import is_internal, wrong_with
from rafka.core.shape import value
from rafka.core.stored.streams_group_topology_value import StreamsGroupTopologyValue, Subtopology, TopicInfo

_NAMED_MAX: Final = 3
REFUSED_BY_POLICY: Final = (
    "a limit of the cluster refuses them, so create them beforehand within the limit, or have it raised"
)
"""Part of the status of missing internal topics that no retry will create."""


class StreamsStatus(IntEnum):
    """A condition that heartbeat responses report (Kafka's `StreamsGroupHeartbeatResponse.Status`)."""

    STALE_TOPOLOGY = 0
    MISSING_SOURCE_TOPICS = 1
    INCORRECTLY_PARTITIONED_TOPICS = 2
    MISSING_INTERNAL_TOPICS = 3
    SHUTDOWN_APPLICATION = 4
    ASSIGNMENT_DELAYED = 5
    MISSING_CLIENT_TAGS = 6


@value
class ConfiguredTopology:
    """The tasks of a topology, given the topics that exist now."""

    task_counts: Mapping[str, int]
    """The number of tasks of each subtopology. Empty unless the topology is ready."""
    obstacle: tuple[StreamsStatus, str] | None = None
    """The status and message that explain why the topology is not ready, or None if it is ready."""
    missing: Sequence[CreatableTopic] = ()
    """The internal topics to create."""

    def has(self, task: TaskId) -> bool:
        """Whether a task exists."""
        return 0 <= task[1] < self.task_counts.get(task[0], 0)


def inputs_of(subtopology: Subtopology) -> list[str]:
    """Return the topics that a subtopology's tasks consume."""
    return [*subtopology.source_topics, *(topic.name for topic in subtopology.repartition_source_topics)]


def required_topics(topology: StreamsGroupTopologyValue) -> Iterator[str]:
    """Yield the topics that must exist before tasks are assigned."""
    for subtopology in topology.subtopologies:
        yield from inputs_of(subtopology)
        yield from (topic.name for topic in subtopology.state_changelog_topics)


def summarized(texts: Sequence[str]) -> str:
    """Join the first few of some topics' names or errors for a status."""
    more = f" and {len(texts) - _NAMED_MAX} additional topics" if len(texts) > _NAMED_MAX else ""
    return ", ".join(texts[:_NAMED_MAX]) + more


def wrong_with_topology(topology: StreamsGroupTopologyValue) -> str | None:
    """Return why no set of topics could make a topology ready, or None."""
    subtopologies = topology.subtopologies
    if topology.epoch < 0:
        return "The topology epoch must not be negative."
    if len({subtopology.subtopology_id for subtopology in subtopologies}) < len(subtopologies):
        return "Two subtopologies have the same id."
    sinks = [name for subtopology in subtopologies for name in subtopology.repartition_sink_topics]
    for name in (*required_topics(topology), *sinks):
        problem = (
            f"A topology may not use the internal topic {name}." if is_internal(name) else wrong_with(name)
        )
        if problem is not None:
            return problem
    inputs = [name for subtopology in subtopologies for name in inputs_of(subtopology)]
    if len(set(inputs)) < len(inputs):
        return "A topic may be the source of only one subtopology."
    sources = {name: 1 for subtopology in subtopologies for name in subtopology.source_topics}
    derived = _repartition_counts(subtopologies, sources)
    underived = [name for name in inputs if name not in sources and name not in derived]
    if underived:
        return f"No source topic leads to {summarized(underived)}, so the number of partitions is unknown."
    return next(filter(None, map(_wrong_with_subtopology, subtopologies)), None)


def _wrong_with_subtopology(subtopology: Subtopology) -> str | None:
    if not inputs_of(subtopology):
        return "Every subtopology needs a source topic."
    for topic in subtopology.state_changelog_topics:
        if topic.partitions != 0:
            return f"Changelog topic {topic.name} must leave its number of partitions undefined."
    for topic in subtopology.repartition_source_topics:
        if topic.partitions < 0:
            return f"Repartition topic {topic.name} has a negative number of partitions."
    for group in subtopology.copartition_groups:
        for indexes, count in (
            (group.source_topics, len(subtopology.source_topics)),
            (group.repartition_source_topics, len(subtopology.repartition_source_topics)),
        ):
            if not all(0 <= index < count for index in indexes):
                return "A copartition group refers to a topic that its subtopology does not have."
    return None


def configure(topology: StreamsGroupTopologyValue, existing: Mapping[str, int]) -> ConfiguredTopology:
    """Derive a topology's tasks. `existing` has the partition count of each required topic that exists."""
    subtopologies = topology.subtopologies
    absent = sorted(
        name for subtopology in subtopologies for name in subtopology.source_topics if name not in existing
    )
    if absent:
        return ConfiguredTopology(
            {}, (StreamsStatus.MISSING_SOURCE_TOPICS, f"Source topics {summarized(absent)} are missing.")
        )
    counts = {**existing, **_repartition_counts(subtopologies, existing)}
    # Apache Kafka stores some topologies that it finds invalid only once their source topics exist.
    problem = wrong_with_topology(topology) or _copartition(subtopologies, counts, existing)
    if problem is not None:
        return ConfiguredTopology({}, (StreamsStatus.INCORRECTLY_PARTITIONED_TOPICS, problem))
    task_counts = {
        subtopology.subtopology_id: max(counts[name] for name in inputs_of(subtopology))
        for subtopology in subtopologies
    }
    internal: dict[str, CreatableTopic] = {}
    for subtopology in subtopologies:
        internal |= {
            topic.name: _creatable(topic, counts[topic.name])
            for topic in subtopology.repartition_source_topics
        }
        internal |= {
            topic.name: _creatable(topic, task_counts[subtopology.subtopology_id])
            for topic in subtopology.state_changelog_topics
        }
    for name, wanted in internal.items():
        if existing.get(name, wanted.num_partitions) != wanted.num_partitions:
            problem = (
                f"Internal topic {name} has {existing[name]} partitions and needs {wanted.num_partitions}."
            )
            return ConfiguredTopology({}, (StreamsStatus.INCORRECTLY_PARTITIONED_TOPICS, problem))
    missing = sorted(name for name in internal if name not in existing)
    if missing:
        obstacle = (
            StreamsStatus.MISSING_INTERNAL_TOPICS,
            f"Internal topics are missing: {summarized(missing)}",
        )
        return ConfiguredTopology({}, obstacle, [internal[name] for name in missing])
    return ConfiguredTopology(task_counts)


def _repartition_counts(subtopologies: Sequence[Subtopology], sources: Mapping[str, int]) -> dict[str, int]:
    """Return the partition count of each repartition topic that has one, before copartitioning.

    Kafka passes over the subtopologies again and again, and the first writer with a known input decides. The queue of
    (pass, position) visits them in that order, but each only once.
    """
    ordered = sorted(
        subtopologies, key=lambda subtopology: (len(subtopology.subtopology_id), subtopology.subtopology_id)
    )
    read = [
        (topic, position)
        for position, subtopology in enumerate(ordered)
        for topic in subtopology.repartition_source_topics
    ]
    readers = {topic.name: position for topic, position in read}
    counts = {topic.name: topic.partitions for topic, _ in read if topic.partitions}
    queue = [
        (0, position)
        for position, subtopology in enumerate(ordered)
        if subtopology.source_topics or any(name in counts for name in inputs_of(subtopology))
    ]
    visited: set[int] = set()
    while queue:
        passes, position = heapq.heappop(queue)
        if position in visited:
            continue
        visited.add(position)
        source_counts = [sources[name] for name in ordered[position].source_topics]
        largest = max(
            source_counts
            + [counts.get(topic.name, 0) for topic in ordered[position].repartition_source_topics]
        )
        for name in ordered[position].repartition_sink_topics:
            if name in readers and name not in counts:
                counts[name] = largest
                # A reader at or before this position is reached only in the next pass.
                reader_pass = passes + 1 if readers[name] <= position else passes
                heapq.heappush(queue, (reader_pass, readers[name]))
    return counts


def _copartition(
    subtopologies: Sequence[Subtopology], counts: dict[str, int], existing: Mapping[str, int]
) -> str | None:
    """Give the topics of each copartition group one number in `counts`; return why that is impossible, or None."""
    for subtopology in subtopologies:
        for group in subtopology.copartition_groups:
            repartitioned = [
                subtopology.repartition_source_topics[position]
                for position in group.repartition_source_topics
            ]
            fixed = [subtopology.source_topics[position] for position in group.source_topics]
            fixed += [topic.name for topic in repartitioned if topic.partitions]
            for name in fixed:
                if counts[name] != counts[fixed[0]]:
                    both = ", ".join(
                        f"{topic_name} has {counts[topic_name]}" for topic_name in (fixed[0], name)
                    )
                    return f"Joined topics need the same number of partitions: {both}."
            names = [topic.name for topic in repartitioned]
            largest = max((existing.get(name, counts[name]) for name in names), default=0)
            counts |= dict.fromkeys(names, counts[fixed[0]] if fixed else largest)
    return None


def _creatable(topic: TopicInfo, partition_count: int) -> CreatableTopic:
    return CreatableTopic(
        name=topic.name,
        num_partitions=partition_count,
        replication_factor=topic.replication_factor or -1,
        configs=[CreatableTopicConfig(name=config.key, value=config.value) for config in topic.topic_configs],
    )
