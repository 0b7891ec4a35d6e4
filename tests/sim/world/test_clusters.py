"""Two clusters of real brokers and another service share a world, and nothing else."""

from functools import cache

from rafka.client import ClientEnvironment, make_producer
from rafka.core.effects import Dial
from rafka.core.events import Dialled
from rafka.core.node.startup import Stage
from rafka.sim.chaos.nemesis import Nemesis
from rafka.sim.clients.library_driver import LibraryClient
from rafka.sim.clients.scripted_client import Wait
from rafka.sim.faults import HEAVY
from rafka.sim.random_streams import RandomStream
from rafka.sim.world.cluster import PORT, cluster
from rafka.sim.world.world import World
from tests.sim.world.scripted_machine import DIALLED, ScriptedMachine

IDS = {"east": "ZWFzdC1lYXN0LWVhc3QtZQ", "west": "d2VzdC13ZXN0LXdlc3Qtdw"}
SETTINGS = {"default.replication.factor": "3", "min.insync.replicas": "2"}


def service(_entropy, now):
    return ScriptedMachine(now, listens=True)


def is_serving(host):
    return host.process.machine.core.startup.stage is Stage.SERVING


def write(world, name, offsets):
    """Start a producer that writes to the topic `events` of a cluster, and notes the offsets."""
    chance = RandomStream(world.seed, name)
    bootstrap = [f"{host.address}:{PORT}" for host in world.clusters[name]]
    machine = make_producer(bootstrap, {"request_timeout_ms": 600}, ClientEnvironment(entropy=chance))

    def user():
        while True:
            yield (delivery := machine.send("events", name.encode(), client.now))
            delivery.result()
            offsets.append(delivery.offset)
            yield Wait(40)

    client = LibraryClient(f"{name}-producer", machine, user, world, chance)
    world.join(client)


def outage_in(victim):
    """Return the world, the offsets that each producer got, and how many it got while the victim had no power."""
    boots = {name: cluster([f"{name}-{at}" for at in (1, 2, 3)], SETTINGS, IDS[name]) for name in IDS}
    world = World(5, {**boots, "store": [service]}, levels={"part.isolate": HEAVY, "proc.kill": HEAVY})
    nemesis = Nemesis(world, RandomStream(5, "nemesis"), cluster=victim)
    world.run(lambda: all(map(is_serving, [*world.clusters["east"], *world.clusters["west"]])))
    offsets = {name: [] for name in IDS}
    for name in IDS:
        write(world, name, offsets[name])
    world.run(lambda: all(offsets.values()))
    for host in world.clusters[victim]:
        host.crash(power=True)
    world.pass_time(50)
    before = {name: len(offsets[name]) for name in IDS}
    world.pass_time(400)
    meanwhile = {name: len(offsets[name]) - before[name] for name in IDS}
    world.start()
    world.book.quiet = False
    nemesis.begin()
    world.run(lambda: world.book.fired["part.isolate"] and world.book.fired["proc.kill"])
    assert {name.partition("-")[0] for path in world.links.closed for name in path} <= {victim}
    nemesis.heal()
    healed = len(offsets[victim])
    world.run(lambda: len(offsets[victim]) > healed + 1)
    return world, offsets, meanwhile


first_outage_in = cache(outage_in)


def test_faults_in_one_cluster_leave_the_other_alone():
    world, offsets, meanwhile = first_outage_in("west")
    assert meanwhile["west"] == 0 < meanwhile["east"]
    assert [host.name for host in world.hosts if host.crashes] == ["west-1", "west-2", "west-3"]
    for name, other in (("east", "west"), ("west", "east")):
        assert offsets[name] == list(range(len(offsets[name])))
        logs = b"".join(
            bytes(inode.data)
            for host in world.clusters[name]
            for file, inode in host.disk.files.items()
            if inode and file.startswith("events-0/") and file.endswith(".log")
        )
        assert (name.encode() in logs, other.encode() in logs) == (True, False)


def test_the_run_repeats():
    assert outage_in("west")[0].trace.digest == first_outage_in("west")[0].trace.digest


def test_services_reach_each_other_by_name_and_have_faults_of_their_own():
    world = World(1, {"store": [service], "keys": [service]}, levels={"loss.torn": HEAVY})
    world.pass_time(50)
    store, keys = world.hosts
    store.process.machine.effects.append(Dial(DIALLED, "keys-1", keys.process.port))
    world.pass_time(50)
    assert store.process.machine.heard_of(Dialled)
    assert (store.address, keys.address) == ("10.0.0.1", "10.1.0.1")
    assert [source.entity for source in world.book._sources] == ["disk-store-1", "disk-keys-1"]
