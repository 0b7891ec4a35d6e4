"""Workers on a simulated cluster without random faults. A job is the text `NAME MS`, and takes that long.

At its end, a job whose name begins with `poison` kills its worker, which is restarted, and one with `failing` fails.
"""

from typing import NamedTuple

from rafka.client import GROUP, make_consumer, make_producer
from rafka.client.dead_letters.tracebacks import JobException
from rafka.client.settings import ClientSettings, ShareConsumerSettings
from rafka.client.share.worker import WorkerMachine, WorkerSettings
from rafka.core.time_units import MS
from rafka.net.compression import Compression
from rafka.sim.clients.library_driver import LibraryClient, TimedWait
from rafka.sim.clients.scripted_client import Wait
from rafka.sim.mirrors.site import OperatedCluster
from rafka.sim.random_streams import RandomStream
from rafka.sim.world.cluster import cluster
from rafka.sim.world.world import World

STEP_MS = 10


class JobStart(NamedTuple):
    name: str
    delivery_count: int
    worker: str
    at_ms: int


class QueueWithWorkers:
    """The share group `g`, whose topics have a partition on each broker."""

    def __init__(self, brokers=1, topics=("jobs",), *, looks_ahead=False, **settings):
        settings = {
            "num.partitions": str(brokers),
            "default.replication.factor": "1",
            "offsets.topic.replication.factor": "1",
            "share.coordinator.state.topic.replication.factor": "1",
            "share.coordinator.state.topic.min.isr": "1",
            "offsets.topic.num.partitions": "1",
            "share.coordinator.state.topic.num.partitions": "1",
            "group.share.min.record.lock.duration.ms": "3000",
            "group.share.record.lock.duration.ms": "3000",
        } | {name.replace("_", "."): str(setting) for name, setting in settings.items()}
        boots = cluster([f"east-{n + 1}" for n in range(brokers)], settings, "ZWFzdC1lYXN0LWVhc3QtZQ")
        self.world = World(1, {"east": boots})
        self.site = OperatedCluster(self.world, "east")
        self.world.run(lambda: self.site.is_serving)
        self.topics, self.workers, self.starts, self.done = topics, [], [], []
        self._looks_ahead = looks_ahead

    @property
    def now_ms(self):
        return self.world.time_ns // MS

    def run_until(self, condition, limit_ms=60_000):
        deadline_ms = self.now_ms + limit_ms
        while not condition():
            assert self.now_ms < deadline_ms, f"started: {self.starts}, done: {self.done}"
            self.world.pass_time(50)

    def deliveries(self, name):
        """Return the delivery counts with which a job has started."""
        return [start.delivery_count for start in self.starts if start.name == name]

    def configure(self, settings):
        self.site.admin("alter_configs", "g", settings, kind=GROUP)

    def add_workers(self, count=1, concurrency=1, prefetch=0):
        """Start workers, and wait until they fetch."""
        workers = [self._start_worker(concurrency, prefetch) for _ in range(count)]
        self.run_until(lambda: all(worker.machine.assignment() for worker in workers))
        self.world.pass_time(1000)
        return workers

    def send(self, *jobs, topic="jobs", partition=0):
        def user(producer, client):
            for delivery in [
                producer.send(topic, job.encode(), client.now, partition=partition) for job in jobs
            ]:
                yield delivery
                delivery.result()

        self.site.run(make_producer, user)

    def is_drained(self):
        return self.site.admin("group_lag", "g").total == 0

    def drain(self, limit_s=120):
        for _ in range(limit_s):
            self.world.pass_time(1000)
            assert len(self.workers) < 30, "the workers keep crashing"
            if self.is_drained():
                return
        raise AssertionError(f"started: {self.starts}, done: {self.done}")

    def dead_letters(self):
        def user(consumer, client):
            yield consumer.follow(["dlq.g"], client.now)
            letters = []
            for _ in range(10):
                yield TimedWait(consumer.readable(client.now), 100)
                letters += [letter.value.decode().split()[0] for letter in consumer.poll(client.now)]
            return sorted(letters)

        return self.site.run(make_consumer, user, auto_offset_reset="earliest")

    def _start_worker(self, concurrency, prefetch):
        worker_name = f"worker-{len(self.workers)}"
        chance = RandomStream(self.world.seed, worker_name)
        machine = WorkerMachine(
            ClientSettings(self.site.servers),
            ShareConsumerSettings("g", "explicit"),
            chance,
            Compression(),
            WorkerSettings(self.topics, concurrency, prefetch, declare=True, looks_ahead=self._looks_ahead),
            lambda: None,
        )

        def user():
            running = []
            while True:
                assert machine.error is None
                while job := machine.start_job(client.now):
                    name, duration_ms = job.value.decode().split()
                    running.append((job, name, self.now_ms + int(duration_ms)))
                    self.starts.append(JobStart(name, job.delivery_count, worker_name, self.now_ms))
                yield Wait(STEP_MS)
                for job, name, end_ms in [entry for entry in running if entry[2] <= self.now_ms]:
                    running.remove((job, name, end_ms))
                    if name.startswith("poison"):
                        machine.abandon()  # the system closes the connections of a dead process
                        self._start_worker(concurrency, prefetch)
                        return
                    if name.startswith("failing"):
                        machine.fail_job(job, JobException("KeyError", "", ""), client.now, is_rejected=False)
                    else:
                        self.done.append(name)
                        machine.finish_job(job, client.now)

        client = LibraryClient(worker_name, machine, user, self.world, chance)
        self.workers.append(client)
        self.world.join(client)
        return client
