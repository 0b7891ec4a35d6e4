"""Runs a topology inside a test: no broker, no thread, no clock. Each call returns when all its effects are there.

The driver also stands in for the engine in passing event time across repartition topics. A "watermark" is the event
time that a writing task has reached. A "hold" is the oldest event time that may still come from a topic, which lags
behind if a window upstream emits its results late.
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
from rafka.streams.stores import MemoryStore
from rafka.streams.task import StreamTask
from rafka.streams.timing.clock import NO_TIME
from rafka.streams.timing.clocks import TimeHeld, TimePassed, TimeReached, TimeResumed


@attrs.frozen
class WrittenRecord:
    """A record that the topology wrote. time: in ms."""

    key: Any
    value: Any
    time: int
    partition: int
    headers: Headers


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
        topics = [
            topic for part in parts for topic in (*part.source_topics, *part.sink_topics, *part.global_tables)
        ]
        self._counts = {
            topic: partitions if isinstance(partitions, int) else partitions.get(topic, 1) for topic in topics
        }
        self._counts |= self._plan.partition_counts(self._counts)
        self._readers = {topic: part.id for part in parts for topic in part.input_topics}
        self._global_tables = self._plan.global_tables
        self._copies = {
            copy_name(topic, index): MemoryStore()
            for topic in self._global_tables
            for index in range(self._counts[topic])
        }
        self._intakes = {
            topic: Intake(table.key, table.value) for topic, table in self._global_tables.items()
        }
        self._stores: dict[tuple[str, int], dict[str, MemoryStore]] = {}
        for part in parts:
            self._intakes |= {
                operation.topic: operation.intake
                for operation in part.operations
                if operation.topic and operation.intake
            }
            for partition in range(max(self._counts[topic] for topic in part.input_topics)):
                self._stores[part.id, partition] = {store.name: MemoryStore() for store in part.stores}
        self._written: dict[str, list[tuple[int, OutputRow]]] = {
            topic: [] for part in parts for topic in part.sink_topics
        }
        self._offsets: dict[tuple[str, int], int] = defaultdict(int)
        self._tasks: dict[tuple[str, int], StreamTask] = {}
        self._dropped_before: Counter[str] = Counter()
        self._wall = 0
        self._quiet_ms = span_ms(quiet, "quiet", 0)
        self._held = [topic for part in parts for topic in sorted(part.order.held)]
        """The repartition topics whose records may come later than their event times."""
        self._writers = {
            topic: [name for name in self._stores if name[0] == part.id]
            for part in parts
            for topic in part.order.writes
        }
        """The tasks that write each topic with watermarks."""
        self._holds: dict[str, int | None] = {}
        """The hold that the readers of each topic in `_held` were last told. See `TimeHeld`."""
        self._reached: dict[str, int] = {}
        """The watermark that the readers of each topic were last told."""
        self._host = FunctionHost(topology.resources).__enter__()
        finalize(self, self._host.abandon).atexit = False
        self._calls = CallRehearsal(self._host, seed)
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
        self._holds, self._reached = {}, {}
        for topic in self._held:
            self._hold(topic, NO_TIME)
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
            self._deliver(deque(self._take(task)))
        self._settle()

    def _settle(self) -> None:
        """Propagate watermarks and finish the calls that are due, until nothing more happens."""
        while True:
            self._spread_watermarks()
            for task in self._tasks.values():
                self._calls.queue.add(task.take_calls())
            if ready := next((task for task in self._tasks.values() if task.inbox), None):
                ready.finish_calls(1)
                self._deliver(deque(self._take(ready)))
            elif not self._calls.step(self._wall):
                return

    def _deliver(self, pending: deque[tuple[str, int, OutputRow]]) -> None:
        """Process records, and then the records that they produce for topics which the topology reads."""
        while pending:
            topic, partition, row = pending.popleft()
            if topic in self._global_tables:
                if apply_to(self._copies[copy_name(topic, partition)], self._global_tables[topic], [row]):
                    self._dropped_before["keyless"] += 1
            elif topic in self._readers:
                if topic in self._held and self._holds[topic] is None:
                    self._hold(topic, NO_TIME)
                task = self._tasks[self._readers[topic], partition]
                task.process(topic, [(*row, self._offsets[topic, partition])])
                task.end_batch()
                self._offsets[topic, partition] += 1
                pending += self._take(task)

    def _spread_watermarks(self) -> None:
        """Pass the watermarks of each repartition topic from its writers to its readers, until none changes any
        more.
        """
        previous = None
        while previous != (self._holds, self._reached):
            previous = self._holds.copy(), self._reached.copy()
            for topic, writers in self._writers.items():
                watermarks = [self._tasks[name].watermarks()[topic] for name in writers]
                hold = min((mark.time for mark in watermarks if mark.is_held), default=None)
                if topic in self._held and hold != self._holds[topic]:
                    self._hold(topic, hold)
                time = max(mark.time for mark in watermarks)
                if time > self._reached.get(topic, NO_TIME):
                    self._reached[topic] = time
                    self._tell(TimeReached(topic, time))
                self._deliver(deque(row for task in self._tasks_of(topic) for row in self._take(task)))

    def _hold(self, topic: str, time: int | None) -> None:
        self._holds[topic] = time
        self._tell(TimeHeld(topic, time))

    def _tell(self, event: TimeHeld | TimeReached) -> None:
        for task in self._tasks_of(event.topic):
            task.move_time(event)

    def _tasks_of(self, topic: str) -> list[StreamTask]:
        return [task for (part, _), task in self._tasks.items() if part == self._readers[topic]]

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
