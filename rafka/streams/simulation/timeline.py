"""The input of a simulated application in the order of its event times."""

from collections import defaultdict
from collections.abc import Mapping
from itertools import accumulate
from operator import itemgetter, sub

from rafka.client.offsets import TopicPartition
from rafka.streams.operators.operation import OutputRow
from rafka.streams.plan import TopologyPlan
from rafka.streams.simulation.clients import InputRecords
from rafka.streams.stores import MemoryStore
from rafka.streams.task import StreamTask


class InputTimeline:
    """The input of a simulated application, sorted as the engine should merge it."""

    def __init__(self, plan: TopologyPlan, records: InputRecords, partitions: Mapping[str, int]) -> None:
        counts = {**partitions, **plan.partition_counts(partitions)}
        tasks = [
            (part, StreamTask(part, 0, {store.name: MemoryStore() for store in part.stores}, counts))
            for part in plan.subtopologies
        ]
        self.has_wall_clock = any(task.wants_ticks for _, task in tasks)
        """Whether the topology has wall-clock punctuations."""
        clocks = {topic: task.clock_of(topic) for part, task in tasks for topic in part.source_topics}
        tables = {topic for part in plan.subtopologies for topic in part.table_topics}
        by_partition: dict[TopicPartition, list[OutputRow]] = defaultdict(list)
        for partition, row in records:
            by_partition[partition].append(row)
        self.disorder = 0
        """The most by which a record is older than an earlier one in its partition."""
        ranked, all_times = [], set()
        for partition, rows in by_partition.items():
            times = [(clocks.get(partition.topic) or itemgetter(3))((*row, 0)) for row in rows]
            highs = list(accumulate(times, max))
            self.disorder = max(self.disorder, *map(sub, highs, times))
            all_times.update(times)
            # A record is merged at the highest time so far in its partition. Among equal times, tables go first.
            ranked += [
                ((high, partition.topic not in tables, partition), row)
                for high, row in zip(highs, rows, strict=True)
            ]
        self.is_strict = not self.disorder and len(all_times) == len(records)
        """Whether no record is out of order, and all event times differ."""
        self.records = [(rank[2], row) for rank, row in sorted(ranked, key=itemgetter(0))]
        """The records of all partitions, merged by event time. Each partition keeps its own order."""
