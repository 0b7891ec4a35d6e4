"""A compiled topology: its subtopologies, their topics and their stores. `topology.plan(application)` returns one."""

from collections.abc import Callable, Mapping
from typing import Any, Literal

import attrs

from rafka.client.offsets import TopicPartition
from rafka.streams.errors import TopologyError
from rafka.streams.operators.operation import BATCH, GlobalSource, Intake, Operation, StoreLayout

CHANGELOG_CONFIGS = {"cleanup.policy": "compact", "message.timestamp.type": "CreateTime"}
"""Changelogs have no retention by age. Operators delete expired entries, and those tombstones bound the size."""
REPARTITION_CONFIGS = {
    "cleanup.policy": "delete",
    "retention.ms": "-1",
    "segment.bytes": str(50 << 20),
    "message.timestamp.type": "CreateTime",
}
"""Repartition topics have no retention by age, since event times may be old. The reader deletes what it commits."""


@attrs.frozen
class StorePlan:
    """A state store. Each task of its subtopology has one partition of it."""

    name: str
    changelog_topic: str
    subtopology: str
    layout: StoreLayout
    meaning: str
    """What the entries are, such as "count in tumbling(1m) of orders".

    A changed topology can take over a store that has the same name and meaning.
    """
    input_topics: tuple[str, ...]
    """The input topics of the subtopology whose records reach the store."""
    key_bytes: Callable[[Any], bytes] = attrs.field(eq=False, repr=False)
    """Returns the bytes whose hash gives a key's partition."""
    merge: Callable[[Any, Any], Any] | None = attrs.field(default=None, eq=False, repr=False)
    finish: Callable[[Any], Any] | None = attrs.field(default=None, eq=False, repr=False)
    shared_partition: int | None = None
    """The stores of an undivided task share one changelog topic, in which each has such a partition."""

    def changelog(self, task: int) -> TopicPartition:
        """Return the partition that logs the store of the task with this number."""
        shared = self.shared_partition
        return TopicPartition(self.changelog_topic, task if shared is None else shared)


@attrs.frozen
class RepartitionPlan:
    """An internal topic between subtopologies."""

    topic: str
    partitions: int = 0
    """The number of partitions. 0 leaves it to the group's coordinator."""


@attrs.frozen
class TaskOrder:
    """How the tasks of a subtopology order their inputs by event time. `timing/order.py` works this out."""

    awaited: frozenset[str] = frozenset()
    """The inputs that the other inputs wait for while they are empty."""
    marked: frozenset[str] = frozenset()
    """The inputs that are repartition topics with watermarks."""
    held: frozenset[str] = frozenset()
    """The marked inputs whose records may come later than their event times, such as the results of windows."""
    feedback: frozenset[str] = frozenset()
    """The marked inputs that the subtopology's own output leads to."""
    writes: Mapping[str, frozenset[str]] = attrs.field(factory=dict, hash=False)
    """The topics that the tasks write with watermarks, each with the inputs that lead to it."""


@attrs.frozen
class SubtopologyPlan:
    """Operations that pass records to each other by direct calls. They run as one task for each input partition."""

    id: str
    source_topics: tuple[str, ...]
    """The user's topics that it reads."""
    table_topics: tuple[str, ...]
    """The source topics that are read as tables. Their records go first among records of equal time."""
    repartition_sources: tuple[RepartitionPlan, ...]
    repartition_sinks: tuple[str, ...]
    sink_topics: tuple[str, ...]
    """The user's topics that it writes, including dead-letter topics."""
    copartition_groups: tuple[tuple[str, ...], ...]
    """Groups of input topics that must have the same number of partitions."""
    stores: tuple[StorePlan, ...]
    operations: Mapping[Operation, str] = attrs.field(eq=False, repr=False)
    """The name of each operation, in topological order."""
    topics: Mapping[Operation, str] = attrs.field(eq=False, repr=False)
    """The topic of each operation that reads or writes one."""
    dead_letters: Mapping[str, Intake] = attrs.field(factory=dict, eq=False, repr=False)
    """Says where failed records go, for each input topic and each source topic further upstream."""
    dropped_topic: str | None = None
    """Takes the dropped records of sources without a dead-letter topic. None if there can be no such records."""
    timed_sources: tuple[str, ...] = ()
    """The source topics whose event times close windows or fire timers, here or in a later subtopology."""
    table_sinks: tuple[str, ...] = ()
    """The sink topics to which the topology writes only the changes of tables."""
    origins: tuple[str, ...] = ()
    """All source topics of the topology. A sink that it creates inherits their encryption and masks."""
    order: TaskOrder = attrs.field(factory=TaskOrder, repr=False)
    only_task: int | None = None
    """If the subtopology is undivided, the number of the one task that runs, and reads all partitions.

    A streams group has a task for each input partition. The others stay empty, and the number differs between
    applications, so that these spread over the members.
    """

    @property
    def is_undivided(self) -> bool:
        return self.only_task is not None

    @property
    def global_tables(self) -> dict[str, GlobalSource]:
        return {
            operation.looks_into.topic: operation.looks_into
            for operation in self.operations
            if operation.looks_into
        }

    @property
    def dead_letter_topics(self) -> set[str]:
        topics = [self.dropped_topic, *(intake.dead_letters for intake in self.dead_letters.values())]
        return set(filter(None, topics))

    @property
    def result_topics(self) -> set[str]:
        """The sink topics without those for dead letters."""
        return set(self.sink_topics) - self.dead_letter_topics

    @property
    def input_topics(self) -> tuple[str, ...]:
        return (*self.source_topics, *(source.topic for source in self.repartition_sources))


@attrs.frozen
class TopologyPlan:
    """A compiled topology. The names of its internal topics begin with `application`."""

    application: str
    subtopologies: tuple[SubtopologyPlan, ...]

    @property
    def stores(self) -> dict[str, StorePlan]:
        return {store.name: store for part in self.subtopologies for store in part.stores}

    @property
    def global_tables(self) -> dict[str, GlobalSource]:
        return {topic: table for part in self.subtopologies for topic, table in part.global_tables.items()}

    @property
    def is_undivided(self) -> bool:
        """Whether a single task runs the whole topology. Its changelog must be created beforehand."""
        return self.subtopologies[0].is_undivided if self.subtopologies else False

    @property
    def has_batches(self) -> bool:
        return any(operation.kind == BATCH for part in self.subtopologies for operation in part.operations)

    def description(self) -> dict[Literal["subtopologies"], list[dict[str, Any]]]:
        """Return the topics and stores as JSON values. Stateless steps and the bodies of functions are not
        included.
        """
        return {
            "subtopologies": [
                {
                    "id": part.id,
                    "sources": list(part.source_topics),
                    "repartition_sources": {
                        source.topic: source.partitions for source in part.repartition_sources
                    },
                    "repartition_sinks": list(part.repartition_sinks),
                    "sinks": list(part.sink_topics),
                    "copartition_groups": [list(group) for group in part.copartition_groups],
                    "stores": {store.name: store.meaning for store in part.stores},
                }
                for part in self.subtopologies
            ]
        }

    def partition_counts(self, sources: Mapping[str, int]) -> dict[str, int]:
        """Return the partitions of all input topics, given those of the source topics.

        A repartition topic has as many as the topics that it is joined with, or else as its writer has tasks.
        """
        counts = {topic: sources[topic] for part in self.subtopologies for topic in part.source_topics}
        internal = [source for part in self.subtopologies for source in part.repartition_sources]
        counts |= {source.topic: source.partitions for source in internal if source.partitions}
        groups = [group for part in self.subtopologies for group in part.copartition_groups]
        for group in groups:
            group_counts = {topic: counts[topic] for topic in group if topic in counts}
            if len(set(group_counts.values())) > 1:
                raise TopologyError(
                    f"These topics meet by key, but their numbers of partitions differ: {group_counts}. "
                    "Call .repartition() on one side before they meet."
                )
            if group_counts:
                counts |= dict.fromkeys(group, max(group_counts.values()))
        # Each round carries the counts across at least one more repartition topic.
        for _ in internal:
            for part in self.subtopologies:
                if tasks := max(counts.get(topic, 0) for topic in part.input_topics):
                    for topic in part.repartition_sinks:
                        counts.setdefault(topic, tasks)
        for group in groups:
            counts |= dict.fromkeys(group, max(counts[topic] for topic in group))
        return counts
