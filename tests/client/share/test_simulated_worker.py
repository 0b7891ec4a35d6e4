"""The worker's machine on a simulated cluster, while workers and brokers are killed and the network is cut."""

import pytest

from rafka.client import make_consumer, make_producer
from rafka.client.dead_letters.tracebacks import JobException
from rafka.client.settings import ClientSettings, ShareConsumerSettings
from rafka.client.share.worker import WorkerMachine, WorkerSettings
from rafka.core.node.startup import Stage
from rafka.net.compression import Compression
from rafka.sim.chaos.nemesis import Nemesis
from rafka.sim.clients.library_driver import LibraryClient, TimedWait
from rafka.sim.clients.scripted_client import Wait
from rafka.sim.faults import HEAVY
from rafka.sim.mirrors.site import OperatedCluster
from rafka.sim.random_streams import RandomStream
from rafka.sim.world.cluster import cluster
from rafka.sim.world.world import World
from tests.client.interfaces import QUICK_GROUPS

JOBS, CONCURRENCY = 90, 3
SETTINGS = {name: str(setting) for name, setting in QUICK_GROUPS.items()} | {
    "default.replication.factor": "3",
    "min.insync.replicas": "2",
    "num.partitions": "3",
    "group.share.min.session.timeout.ms": "2000",
    "group.share.session.timeout.ms": "2000",
    "group.share.record.lock.duration.ms": "3000",
}


def start_worker(site, name, done):
    """Start a worker whose handler takes a random time, fails now and then, and rejects the job 0."""
    chance = RandomStream(site.world.seed, name)
    machine = WorkerMachine(
        ClientSettings(site.servers, request_timeout_ms=1000),
        ShareConsumerSettings("g", "explicit", fetch_max_wait_ms=100),
        chance,
        Compression(),
        WorkerSettings(("jobs",), CONCURRENCY, prefetch=chance.below(2) * 4, declare=True),
        lambda: None,
    )

    def user():
        running = []
        while True:
            assert machine.error is None
            while job := machine.start_job(client.now):
                running.append((job, client.now.wall + chance.below(200)))
            assert len(running) <= CONCURRENCY
            yield Wait(20)
            for job, end in [entry for entry in running if entry[1] <= client.now.wall]:
                running.remove((job, end))
                if job.value == b"0" or not chance.below(10):
                    machine.fail_job(
                        job, JobException("KeyError", "", ""), client.now, is_rejected=job.value == b"0"
                    )
                else:
                    done.add(job.value)
                    machine.finish_job(job, client.now)

    client = LibraryClient(name, machine, user, site.world, chance)
    site.world.join(client)
    return client


def send_jobs(producer, client):
    for delivery in [producer.send("jobs", b"%d" % n, client.now, partition=n % 3) for n in range(JOBS)]:
        yield delivery
        delivery.result()


def read_letters(consumer, client):
    yield consumer.follow(["dlq.g"], client.now)
    letters = set()
    for _ in range(10):
        yield TimedWait(consumer.readable(client.now), 100)
        letters |= {letter.value for letter in consumer.poll(client.now)}
    return letters


@pytest.mark.parametrize("seed", [1, 2, 3])
def test_every_job_is_done_or_a_dead_letter(seed):
    boots = cluster(["east-1", "east-2", "east-3"], SETTINGS, "ZWFzdC1lYXN0LWVhc3QtZQ")
    world = World(seed, {"east": boots}, levels={"part.isolate": HEAVY, "proc.kill": HEAVY})
    site, nemesis = (
        OperatedCluster(world, "east"),
        Nemesis(world, RandomStream(seed, "nemesis"), cluster="east"),
    )
    world.run(lambda: all(host.process.machine.core.startup.stage is Stage.SERVING for host in site.hosts))
    done = set()
    site.run(make_producer, send_jobs)
    victim, _ = (start_worker(site, name, done) for name in ("first", "second"))
    world.run(lambda: len(done) > 10)
    victim.kill()
    start_worker(site, "third", done)
    world.book.quiet = False
    nemesis.begin()
    world.run(lambda: world.book.fired["part.isolate"] and world.book.fired["proc.kill"])
    nemesis.heal()
    for _ in range(100):
        world.pass_time(1000)
        if site.admin("group_offsets", "g") == {("jobs", index): JOBS // 3 for index in range(3)}:
            break
    letters = site.run(make_consumer, read_letters, auto_offset_reset="earliest")
    assert b"0" in letters
    assert done | letters == {b"%d" % n for n in range(JOBS)}
