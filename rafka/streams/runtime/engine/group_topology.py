"""A topology as the group's coordinator needs it, to create the internal topics and to count the tasks."""

from collections.abc import Mapping

from rafka.core.api.streams_group_heartbeat_request import (
    CopartitionGroup,
    KeyValue,
    Subtopology,
    TopicInfo,
    Topology,
)
from rafka.streams.plan import CHANGELOG_CONFIGS, REPARTITION_CONFIGS, SubtopologyPlan, TopologyPlan


def group_topology(plan: TopologyPlan, replication_factor: int) -> Topology:
    """Return the topology for a join request. `replication_factor` is for internal topics; 0 means the default."""
    return Topology(
        subtopologies=[_subtopology(subtopology, replication_factor) for subtopology in plan.subtopologies]
    )


def _subtopology(subtopology: SubtopologyPlan, replication_factor: int) -> Subtopology:
    def internal(name: str, partitions: int, configs: Mapping[str, str]) -> TopicInfo:
        pairs = [KeyValue(key=key, value=text) for key, text in sorted(configs.items())]
        return TopicInfo(
            name=name, partitions=partitions, replication_factor=replication_factor, topic_configs=pairs
        )

    sources = sorted(subtopology.source_topics)
    repartitioned = sorted(subtopology.repartition_sources, key=lambda source: source.topic)
    changelogs = sorted(store.changelog_topic for store in subtopology.stores)
    if subtopology.is_undivided:
        # The coordinator would give a changelog one partition for each task. As a source, it ensures that `only_task`
        # exists, and that the group waits for the topic.
        sources, changelogs = sorted([*sources, changelogs[0]]), []
    return Subtopology(
        subtopology_id=subtopology.id,
        source_topics=sources,
        state_changelog_topics=[internal(name, 0, CHANGELOG_CONFIGS) for name in changelogs],
        repartition_sink_topics=sorted(subtopology.repartition_sinks),
        repartition_source_topics=[
            internal(source.topic, source.partitions, REPARTITION_CONFIGS) for source in repartitioned
        ],
        copartition_groups=[
            CopartitionGroup(
                source_topics=[index for index, name in enumerate(sources) if name in group],
                repartition_source_topics=[
                    index for index, source in enumerate(repartitioned) if source.topic in group
                ],
            )
            for group in subtopology.copartition_groups
        ],
    )
