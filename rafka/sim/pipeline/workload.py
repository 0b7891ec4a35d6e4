"""The simulator's workload for exactly-once processing with rafka.client.

It sets up the pipeline of `stages.py`, and finally checks that every record has passed through it once. A source
writes to ORIGINALS in transactions, copiers copy that topic to COPIES exactly once, and the workers of a share group
consume the copies. Each client is a generator that calls the client library, and yields what it waits for.
"""

from collections import Counter
from collections.abc import Callable
from functools import partial
from typing import Final

from rafka.client.admin import AdminMachine
from rafka.client.consumer.machine import ConsumerMachine
from rafka.client.network.offset_lookup import list_offsets
from rafka.client.offsets import LATEST, TopicPartition
from rafka.client.settings import ConsumerSettings
from rafka.core.config.resource_types import GROUP
from rafka.sim.clients.library import settings_of
from rafka.sim.clients.library_driver import User
from rafka.sim.clients.scripted_client import SimClient, Wait
from rafka.sim.clients.shared_state import SharedState
from rafka.sim.fault_profiles import SURVIVABLE, Profile
from rafka.sim.knobs import Knob
from rafka.sim.pipeline.oracle import COPIES, ORIGINALS, PIPELINE_PARTITIONS, PipelineOracle
from rafka.sim.pipeline.stages import WORKERS, ShareStage, SimulatedPipeline, TransactionalStage
from rafka.sim.random_streams import RandomStream
from rafka.sim.share.workload import BROKER_SETTINGS as SHARE_SETTINGS
from rafka.sim.workloads.interface import Workload, WorkloadClients
from rafka.sim.world.world import World

_WORKER_SETTINGS = {
    "share.auto.offset.reset": "earliest",
    "share.isolation.level": "read_committed",
    "share.delivery.count.limit": "25",
    "share.record.lock.duration.ms": "1000",
}
COPIERS: Final = Knob(
    "copiers", "The exactly-once applications of the pipeline, which has topics and groups of its own."
)
BROKER_SETTINGS: Final = {
    **SHARE_SETTINGS,
    "transaction.state.log.num.partitions": "2",
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": "300",
    "group.consumer.heartbeat.interval.ms": "200",
    "group.consumer.min.heartbeat.interval.ms": "200",
    "group.consumer.session.timeout.ms": "1500",
    "group.consumer.min.session.timeout.ms": "1500",
    "group.share.max.delivery.count.limit": "25",
}


class PipelineClients(WorkloadClients):
    """The clients of the pipeline."""

    def __init__(self, world: World, shared: SharedState, chance: RandomStream) -> None:
        protocols = chance.one_of(["classic"], ["consumer"], ["consumer"], ["classic", "consumer"])
        self._pipeline = SimulatedPipeline(world, shared, PipelineOracle(shared.ledger), protocols)
        self._chance = chance
        self._incarnations: Counter[str] = Counter()

    def set_up(self) -> None:
        """Start the client that creates the topics and configures the share group."""
        pipeline = self._pipeline
        chance = self._chance.fork("set-up")
        admin = AdminMachine(settings_of("pipeline-set-up", pipeline.shared), chance)

        def user() -> User:
            altered = admin.alter_configs(WORKERS, _WORKER_SETTINGS, client.now, kind=GROUP)
            yield altered
            altered.result()
            no_retention = {"retention.ms": "-1", "retention.bytes": "-1"}
            for name in (ORIGINALS, COPIES):
                yield admin.create_topic(
                    name, client.now, partitions=PIPELINE_PARTITIONS, configs=no_retention
                )
            # These create the coordinators' topics, which would take most of a run while nodes are down.
            yield admin.describe_transaction("source", client.now)
            yield admin.describe_group(WORKERS, client.now)
            yield admin.close()

        client = pipeline.client("pipeline-set-up", admin, user, chance)
        pipeline.world.join(client)

    def factories(self) -> dict[str, Callable[[], SimClient]]:
        """Return the function that starts the next incarnation of each client."""
        copiers = [f"copier-{number}" for number in range(self._pipeline.shared.knobs[COPIERS])]
        return {name: partial(self._start, name) for name in ("source", *copiers, "worker-0", "worker-1")}

    def drain(self) -> None:
        """Start a copier and a worker for what is left, and the client that checks the outcome."""
        self._pipeline.is_draining = True
        self._start("copier-0")
        self._start("worker-0")
        self._pipeline.world.join(_PipelineAudit(self._pipeline, self._chance.fork("audit")).client)

    def _start(self, name: str) -> SimClient:
        self._incarnations[name] += 1
        incarnation = f"{name}.{self._incarnations[name]}"
        pipeline = self._pipeline
        chance = self._chance.fork(incarnation)
        if name.startswith("worker"):
            client = ShareStage(incarnation, pipeline, chance).client
        else:
            client = TransactionalStage(
                incarnation, pipeline, chance, partial(self._restart, name, incarnation)
            ).client
        pipeline.world.join(client)
        return client

    def _restart(self, name: str, fenced: str) -> None:
        """Replace a fenced stage, unless its own successor has fenced it."""
        if fenced == f"{name}.{self._incarnations[name]}":
            self._start(name)


class _PipelineAudit:
    """Reads both topics until no transaction is open, the copy is complete and the share group has had all of it."""

    def __init__(self, pipeline: SimulatedPipeline, chance: RandomStream) -> None:
        self._pipeline = pipeline
        consuming = ConsumerSettings(isolation_level="read_committed", auto_offset_reset="earliest")
        settings = settings_of("pipeline-audit", pipeline.shared)
        self._machine = ConsumerMachine(settings, consuming, chance, pipeline.shared.codecs)
        self.client = pipeline.client("pipeline-audit", self._machine, self._run, chance)

    def _run(self) -> User:
        machine = self._machine
        client = self.client
        oracle = self._pipeline.oracle
        contents: dict[TopicPartition, list[bytes]] = {
            TopicPartition(name, index): []
            for name in (ORIGINALS, COPIES)
            for index in range(PIPELINE_PARTITIONS)
        }
        machine.assign(contents)
        while self._pipeline.is_draining:
            yield Wait(200)
            for record in machine.poll(client.now):
                contents[TopicPartition(record.topic, record.partition)].append(oracle.shown(record.value))
            copies = (
                content
                for partition in contents
                if partition.topic == COPIES
                for content in contents[partition]
            )
            if oracle.is_copied(contents) and oracle.delivered.issuperset(copies):
                ends = machine.run(
                    list_offsets(machine.cluster, dict.fromkeys(contents, LATEST)), client.now, "ends"
                )
                yield ends
                positions = {partition: machine.position(partition, client.now) for partition in contents}
                yield from positions.values()
                self._pipeline.is_draining = any(
                    positions[partition].result() < end.offset for partition, end in ends.result().items()
                )
        oracle.check_whole(contents)
        yield machine.close(client.now)


WORKLOAD: Final = Workload(
    profile=Profile(
        "pipeline",
        SURVIVABLE,
        flush_os=0.0,
        knobs={
            COPIERS.name: 2,
            "producers": 0,
            "readers": 0,
            "groups": 0,
            "has_admin": False,
            "compacts": False,
            "offsets_retention_minutes": 1_000_000,
        },
    ),
    knobs=[COPIERS],
    promises={
        "LB3": "An exactly-once application copies each committed record once, in order",
    },
    clients=PipelineClients,
    settings=BROKER_SETTINGS,
)
"""The workload's entry in the simulator: its faults, its parameters (knobs) and its invariants (promises)."""
