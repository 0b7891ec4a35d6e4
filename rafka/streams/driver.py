"""Runs a topology inside a test: no broker, no thread, no clock. Each call returns when all its effects are there.

There is one task for each subtopology and partition, as in production. What a task writes to a topic that the topology
reads goes straight to the reading task, and `WatermarkRelay` passes event time along the same way.
"""

import logging
from collections import Counter, defaultdict, deque
from collections.abc import Iterable, Mapping
from datetime import datetime
from typing import Any, Self
from weakref import finalize

import attrs

from rafka.client.partitioner import partition_of
from rafka.core.record.reader import Headers
from rafka.streams import query
from rafka.streams.calls.host import FunctionHost
from rafka.streams.calls.rehearsal import CallRehearsal
from rafka.streams.dsl.flow import SerdeChoice, chosen_serde
from rafka.streams.dsl.topology import StreamTopology
from rafka.streams.operators.keyed.global_tables import apply_to, copy_name
from rafka.streams.operators.operation import Intake, OutputRow
from rafka.streams.operators.state import END_OF_TIME
from rafka.streams.operators.topics import milliseconds
from rafka.streams.operators.windows import TimeSpan, span_ms
from rafka.streams.plan import TopologyPlan
from rafka.streams.stores import MemoryStore
from rafka.streams.task import StreamTask
from rafka.streams.timing.clocks import TimeIdle, TimePassed, TimeResumed
from rafka.streams.timing.relay import WatermarkRelay


@attrs.frozen
class WrittenRecord:
    """A record that the topology wrote. time: in ms."""

    key: Any
    value: Any
    time: int
    partition: int
    headers: Headers


def _partition_counts(plan: TopologyPlan, given: int | Mapping[str, int]) -> dict[str, int]:
    """Return the number of partitions of every topic, including the repartition topics."""
    counts = {}
    for part in plan.subtopologies:
        for topic in (*part.source_topics, *part.sink_topics, *part.global_tables):
            counts[topic] = given if isinstance(given, int) else given.get(topic, 1)
    return counts | plan.partition_counts(counts)


def _input_formats(plan: TopologyPlan) -> dict[str, Intake]:
    """Return the formats of the keys and values of each topic that a test may send to."""
    intakes = {topic: Intake(table.key, table.value) for topic, table in plan.global_tables.items()}
    for part in plan.subtopologies:
        for operation in part.operations:
            if operation.topic and operation.intake:
                intakes[operation.topic] = operation.intake
    return intakes


class TestDriver:
    """Runs a topology synchronously in a test, like Kafka's TopologyTestDriver.

    `partitions` is the number of partitions of every topic, or a mapping by topic in which the default is one.
    `quiet` is the setting `quiet_ms`. With a `seed`, calls of async functions get random delays and failures. The
    topology's resources stay open until `close`, or the end of a `with` block.
    """

    __test__ = False  # for pytest, which would collect it

    def __init__(
        self,
        topology: StreamTopology,
        *,
        partitions: int | Mapping[str, int] = 1,
        quiet: TimeSpan = "1m",
        seed: int | None = None,
    ) -> None:
        given: object = topology
        if not isinstance(given, StreamTopology):
            raise TypeError("TestDriver needs a topology: end with .to(topic), or call topology(…)")
        self._plan = topology.plan("test")
        parts = self._plan.subtopologies
        self._counts = _partition_counts(self._plan, partitions)
        self._readers = {topic: part.id for part in parts for topic in part.input_topics}
        """The subtopology that reads each topic."""
        self._intakes = _input_formats(self._plan)
        self._global_tables = self._plan.global_tables
        self._copies = {
            copy_name(topic, index): MemoryStore()
            for topic in self._global_tables
            for index in range(self._counts[topic])
        }
        """The partitions of the global tables, which all tasks share."""
        self._stores: dict[tuple[str, int], dict[str, MemoryStore]] = {}
        """The stores of each task, by subtopology and partition. They outlast a restart."""
        for part in parts:
            tasks = 1 if part.is_undivided else max(self._counts[topic] for topic in part.input_topics)
            for partition in range(tasks):
                self._stores[part.id, partition] = {store.name: MemoryStore() for store in part.stores}
        self._written: dict[str, list[tuple[int, OutputRow]]] = {
            topic: [] for part in parts for topic in part.sink_topics
        }
        """The records of each output topic that the test has not read yet, each with its partition."""
        self._offsets: dict[tuple[str, int], int] = defaultdict(int)
        self._tasks: dict[tuple[str, int], StreamTask] = {}
        self._dropped_before: Counter[str] = Counter()
        """The dropped records that no current task has counted."""
        self._wall = 0
        self._quiet_ms = span_ms(quiet, "quiet", 0)
        self._host = FunctionHost(topology.resources).__enter__()
        finalize(self, self._host.abandon).atexit = False
        self._calls = CallRehearsal(self._host, seed)
        """Runs the calls of async functions, and puts their results into the `inbox` of the calling task."""
        self.restart()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the topology's resources."""
        self._host.__exit__()

    def restart(self) -> None:
        """Make all tasks anew from their stores, as after a commit and a crash."""
        self._flush()
        self._dropped_before = self.dropped
        parts = {part.id: part for part in self._plan.subtopologies}
        times = {name: task.times() for name, task in self._tasks.items()}
        for task in self._tasks.values():
            self._calls.queue.drop(task.inbox)
        self._tasks = {
            (part, partition): StreamTask(parts[part], partition, stores | self._copies, self._counts)
            for (part, partition), stores in self._stores.items()
        }
        for task in self._tasks.values():
            task.warn = logging.getLogger("rafka.streams").warning
        self._relay = WatermarkRelay(self._plan, self._tasks)
        for name, step_times in times.items():
            self._tasks[name].move_time(TimeResumed(step_times))
        self.advance_wall_clock("0s")

    def send(
        self,
        topic: str,
        value: Any,
        *,
        key: Any = None,
        time: int | str | datetime | None = None,
        headers: Iterable[tuple[str, bytes | None]] = (),
        partition: int | None = None,
    ) -> None:
        """Process one record. Bytes are sent as they are; anything else in the format that the topology reads."""
        intake = self._intakes.get(topic)
        if intake is None:
            raise ValueError(f"The topology does not read {topic}, but {', '.join(self._intakes)}")
        if key is not None and not isinstance(key, bytes):
            key = intake.key.encoder(topic, "key")(key)
        if value is not None and not isinstance(value, bytes):
            value = intake.value.encoder(topic)(value)
        if partition is None:
            partition = 0 if key is None else partition_of(key, self._counts[topic])
        elif partition not in range(self._counts[topic]):
            raise ValueError(f"The topic {topic} has no partition {partition!r}: give TestDriver partitions=")
        row = key, value, tuple(headers), self._wall if time is None else milliseconds(time)
        self.send_row(topic, partition, row)

    def send_row(self, topic: str, partition: int, row: OutputRow) -> None:
        """Process one record of a partition, given as key, value, headers and timestamp."""
        self._deliver(deque([(topic, partition, row)]))
        self._settle()

    def advance_wall_clock(self, span: TimeSpan) -> None:
        """Move the wall clock, which starts at 0. Due punctuations run, and the windows of quiet inputs close."""
        passed_ms = span_ms(span, "The time to advance", 0)
        self._wall += passed_ms
        if passed_ms:
            self._settle()
        for task in self._tasks.values():
            if passed_ms and self._quiet_ms:
                task.move_time(TimePassed(passed_ms, self._quiet_ms))
            task.tick(self._wall)
            self._deliver_output([task])
        self._settle()

    def _settle(self) -> None:
        """Propagate watermarks and finish the calls that are due, until nothing more happens."""
        while True:
            self._relay.spread(self._deliver_output)
            if self._plan.is_undivided:
                self._pass_over_partitions()
            for task in self._tasks.values():
                self._calls.queue.add(task.take_calls())
            if ready := next((task for task in self._tasks.values() if task.inbox), None):
                ready.finish_calls(1)
                self._deliver_output([ready])
            elif not self._calls.step(self._wall):
                return

    def _pass_over_partitions(self) -> None:
        """Bring all partitions of an undivided task to its highest event time, since no record is on its way."""
        (task,) = self._tasks.values()
        idle = TimeIdle([(topic, index) for topic in self._readers for index in range(self._counts[topic])])
        task.move_time(idle)  # the first event only notes the time
        task.move_time(idle)
        task.end_batch()
        self._deliver_output([task])

    def _task_for(self, topic: str, partition: int) -> StreamTask:
        return self._tasks[self._readers[topic], 0 if self._plan.is_undivided else partition]

    def _deliver(self, pending: deque[tuple[str, int, OutputRow]]) -> None:
        """Process records, and then the records that they produce for topics which the topology reads."""
        while pending:
            topic, partition, row = pending.popleft()
            if topic in self._global_tables:
                store = self._copies[copy_name(topic, partition)]
                lacks_key = apply_to(store, self._global_tables[topic], [row])
                if lacks_key:
                    self._dropped_before["keyless"] += 1
            elif topic in self._readers:
                self._relay.before_record(topic)
                task = self._task_for(topic, partition)
                task.process(topic, [(*row, self._offsets[topic, partition])], partition)
                task.end_batch()
                self._offsets[topic, partition] += 1
                pending += self._take(task)

    def _deliver_output(self, tasks: Iterable[StreamTask]) -> None:
        self._deliver(deque(record for task in tasks for record in self._take(task)))

    def _take(self, task: StreamTask) -> list[tuple[str, int, OutputRow]]:
        """Return a task's new output as (topic, partition, record), and keep that of the user's topics for
        `records`.
        """
        taken = [(*destination, row) for destination, rows in task.take_output().items() for row in rows]
        for topic, partition, row in taken:
            if topic in self._written:
                self._written[topic].append((partition, row))
        return taken

    def records(
        self, topic: str, value: SerdeChoice = "json", *, key: SerdeChoice = "text"
    ) -> list[WrittenRecord]:
        """Return the records that were written to a topic since it was last read."""
        if topic not in self._written:
            raise ValueError(
                f"The topology does not write {topic}, but {', '.join(self._written) or 'nothing'}"
            )
        read_key = chosen_serde(key).decode
        read_value = chosen_serde(value).decode
        records = [
            WrittenRecord(
                None if key_data is None else read_key(key_data),
                None if data is None else read_value(data),
                time,
                partition,
                headers,
            )
            for partition, (key_data, data, headers, time) in self._written[topic]
        ]
        self._written[topic].clear()
        return records

    def read(
        self, topic: str, value: SerdeChoice = "json", *, key: SerdeChoice = "text"
    ) -> list[tuple[Any, Any]]:
        """Return the keys and values of `records`."""
        return [(record.key, record.value) for record in self.records(topic, value, key=key)]

    def query(
        self, store: str, key: Any = None, *, since: int = 0, until: int = END_OF_TIME
    ) -> list[query.StateRow]:
        """Return a key's row or its windows that start in a range; without a key, all rows of the store."""
        plan = self._plan.stores.get(store)
        if plan is None:
            raise ValueError(
                f"The topology has no store {store}, but {', '.join(self._plan.stores) or 'none'}"
            )
        self._flush()
        copies = [stores[store] for stores in self._stores.values() if store in stores]
        if key is None:
            return [row for copy in copies for row in query.scan(plan, copy, len(copy.entries))]
        return query.lookup(plan, copies[query.partition_of_key(plan, key, len(copies))], key, since, until)

    @property
    def dropped(self) -> Counter[str]:
        """How many records were left out, by reason: "late", "null", "unreadable", "failed" or "keyless"."""
        return sum((task.dropped for task in self._tasks.values()), self._dropped_before)

    def _flush(self) -> None:
        for task in self._tasks.values():
            task.flush()
