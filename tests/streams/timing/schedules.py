"""Real tasks, mergers and feeds on logs that are lists. Without brokers, a schedule costs a few hundredths of a second.

Each task fetches, works and commits when chance lets it, may take long over a commit, and may crash.
"""

from collections import defaultdict
from copy import deepcopy
from random import Random

from rafka.client.offsets import TopicPartition
from rafka.client.partitioner import partition_of
from rafka.core.api.fetch_response import PartitionData
from rafka.core.record.builder import Record, build_batch
from rafka.core.types import Now
from rafka.streams.runtime.engine.feeds import PartitionFeed
from rafka.streams.runtime.engine.merging import InputMerger
from rafka.streams.runtime.engine.offsets import metadata_of, stamped_offset
from rafka.streams.runtime.engine.settings import StreamsSettings
from rafka.streams.simulation.generated import GeneratedCase
from rafka.streams.simulation.promise import check_promise
from rafka.streams.simulation.run import StreamsScenario
from rafka.streams.simulation.timeline import InputTimeline
from rafka.streams.stores import MemoryStore
from rafka.streams.task import StreamTask

STEP_MS = 50


class Worker:
    """One task. asleep: the steps for which it does nothing."""

    def __init__(self, cluster, part, partition):
        self.cluster, self.part, self.partition = cluster, part, partition
        self.committed = {}, {store.name: MemoryStore() for store in part.stores}
        self.asleep, self.pace = 0, None
        self.open()

    def open(self):
        cluster, (offsets, stores) = self.cluster, self.committed
        self.stores, self.output, self.commit = deepcopy(stores), [], None
        self.task = StreamTask(self.part, self.partition, self.stores, cluster.counts)
        topics = sorted(self.part.input_topics, key=lambda topic: topic not in self.part.table_topics)
        self.feeds = [
            PartitionFeed(at, b"", offsets[at].offset if at in offsets else 0, len(cluster.logs[at]), None)
            for at in (TopicPartition(topic, self.partition) for topic in topics)
        ]
        found = {at: one.progress for at, one in offsets.items()}
        tasks = cluster.counts[topics[0]]
        self.merger = InputMerger(self.task, self.part, tasks, self.feeds, found, cluster.settings)

    def fetch(self, feed, most):
        log = self.cluster.logs[feed.place]
        records = [Record(*row) for row in log[feed.next_fetch : feed.next_fetch + most]]
        batch = build_batch(records, timestamp=0, base_offset=feed.next_fetch) if records else b""
        feed.add(PartitionData(records=batch, last_stable_offset=len(log)))
        feed.note_answer(len(log), self.cluster.ms)

    def work(self, budget):
        merger, others = self.merger, self.cluster.workers
        merger.observe(Now(self.cluster.ms * 10**6, 10**12 + self.cluster.ms))
        if merger.is_far_out:
            paces = [(one.pace, one.partition) for one in others if one.part is self.part and one is not self]
            slow = [(pace.position if pace else -1, at) for pace, at in paces if not (pace and pace.is_idle)]
            merger.follow(min(slow, default=None))
        before = self.task.times()
        count, output = merger.process(budget), self.task.take_output()
        if count or output or self.task.times() != before:
            self.cluster.busy_ms = self.cluster.ms
        self.output += output.items()
        if sent := sum(len(rows) for (topic, _), rows in output.items() if topic in self.part.order.writes):
            merger.count_sent(sent)

    def seal(self):
        for topic, mark in self.merger.marks().items():
            self.output += [
                ((topic, at), [mark.row(self.partition)]) for at in range(self.cluster.counts[topic])
            ]
        self.task.flush()
        progress = self.merger.progress()
        offsets = {
            at: stamped_offset(offset, metadata_of({}, {}, progress[at]))
            for at, offset in self.merger.offsets().items()
        }
        stores = {name: MemoryStore() for name in self.stores}
        for name, copy in stores.items():
            copy.entries, copy._order = self.stores[name].entries.copy(), self.stores[name]._order.copy()
        self.commit, self.output = (self.output, (offsets, stores)), []

    def land(self):
        (output, self.committed), self.commit = self.commit, None
        self.pace = next(iter(self.committed[0].values())).progress.pace
        for place, rows in output:
            self.cluster.logs[TopicPartition(*place)] += rows

    @property
    def waiting_records(self):
        """The records that were fetched and sorted, and wait in memory."""
        channels = [channel for lane in self.merger._lanes for channel in lane.channels]
        return sum(len(run.rows) - run.taken for one in channels for run in one.runs if run.mark is None)


class ListLogs:
    """logs: the committed records; ms: the clock."""

    def __init__(self, topology, partitions, **settings):
        self.topology, self.plan = topology, topology.plan("app")
        self.settings = StreamsSettings(
            **{"commit_interval_ms": STEP_MS, "idle_ms": 100, "quiet_ms": 0} | settings
        )
        self.counts = defaultdict(lambda: partitions)
        self.logs = defaultdict(list)
        self.ms = self.busy_ms = 0
        self.workers = [
            Worker(self, part, at) for part in self.plan.subtopologies for at in range(partitions)
        ]

    def step(self, chance=None, budget=1000):
        """Give each task a turn; with a chance, one with faults."""
        self.ms += STEP_MS
        for worker in self.workers:
            if worker.asleep:
                worker.asleep -= 1
                continue
            if chance and chance.random() < 0.04:
                if worker.commit and chance.random() < 0.5:
                    worker.land()
                worker.open()
                worker.asleep = chance.choice([0, 1, 12])
                continue
            if worker.commit:
                worker.land()
            for feed in worker.feeds:
                if not chance or chance.random() < 0.8:
                    worker.fetch(feed, chance.choice([1, 3, 1000]) if chance else 1000)
            worker.work(chance.choice([1, 2, 5, 1000]) if chance else budget)
            worker.seal()
            if chance and chance.random() < 0.04:
                worker.asleep = 12
            elif not chance or chance.random() < 0.7:
                worker.land()

    def run(self, span_ms, **how):
        for _ in range(span_ms // STEP_MS):
            self.step(**how)

    def settle(self):
        """Run without faults until nothing is left to do."""
        self.busy_ms, limit = self.ms, self.ms + 60_000
        while self.ms < self.busy_ms + 4 * STEP_MS or not all(map(self._is_done, self.workers)):
            if not all(map(self._is_done, self.workers)):
                self.busy_ms = self.ms
            self.step()
            assert self.ms < limit, f"stuck: {[one.merger.awaited for one in self.workers]}"

    def _is_done(self, worker):
        channels = [channel for lane in worker.merger._lanes for channel in lane.channels]
        awaits_quiet = self.settings.quiet_ms and worker.task.awaits_quiet
        has_work = worker.asleep or worker.merger.awaited or any(one.runs for one in channels)
        return worker.merger.is_level and not has_work and not awaits_quiet

    def rows(self, topic):
        return [row for at, rows in sorted(self.logs.items()) if at.topic == topic for row in rows]


def scenario_of(case, partitions):
    """Return a generated case as the simulator sees it."""
    plan, records = case.topology.plan("app"), []
    for topic, value, key, time in case.records:
        data = None if value is None else b'{"n":%d,"at":%d}' % (value["n"], value["at"])
        place = TopicPartition(topic, partition_of(key.encode(), partitions))
        records.append((place, (key.encode(), data, (), time)))
    topics = [topic for part in plan.subtopologies for topic in (*part.source_topics, *part.sink_topics)]
    return StreamsScenario(plan, records, dict.fromkeys(topics, partitions), quiet_ms=50 * case.is_quiet)


def check_schedule(seed):
    """Run a generated topology under a drawn schedule. Raises SimulationFailed."""
    case, chance = GeneratedCase(seed), Random(f"schedule {seed}")
    scenario = scenario_of(case, case.partitions)
    ahead = chance.choice([1, 4, 1000])
    cluster = ListLogs(case.topology, case.partitions, quiet_ms=scenario.quiet_ms, ahead_records=ahead)
    coming = InputTimeline(scenario.plan, scenario.records, scenario.partitions).records
    cluster.run(chance.choice([0, 0, 500]))  # all inputs fall idle
    burst = len(coming) if case.is_quiet else chance.choice([2, 8, len(coming)])
    while coming:
        for place, row in coming[:burst]:
            cluster.logs[place].append(row)
        del coming[:burst]
        cluster.run(chance.choice([50, 50, 400]), chance=chance)
    cluster.run(chance.choice([0, 500, 1000]), chance=chance)
    cluster.settle()
    contents = {at: [(*row, 0) for row in rows] for at, rows in cluster.logs.items()}
    assert len(check_promise(case.topology, scenario, contents)) == len(case.topology.ends)
