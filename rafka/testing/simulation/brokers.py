"""Builds the simulated world of one run, whose brokers apply the faults that the test aims at them."""

from collections import defaultdict
from collections.abc import Callable, Sequence

from rafka.core.config.settings import Settings
from rafka.core.machine import Entropy
from rafka.core.node.node import NodeIdentity
from rafka.core.node.quorum.config import QuorumConfig
from rafka.core.time_units import MS
from rafka.core.types import ConnId
from rafka.sim.fault_profiles import Profile
from rafka.sim.profile import levels_of
from rafka.sim.random_streams import RandomStream
from rafka.sim.world.broker import CheckedBroker
from rafka.sim.world.cluster import cluster, current_broker
from rafka.sim.world.process import Boot, HostLatencies
from rafka.sim.world.world import World
from rafka.testing.clock import Clock
from rafka.testing.faults import Fault, FaultyNode
from rafka.testing.groups.watch import ConsumerWatch
from rafka.testing.like_kafka.answers import KafkaAnswers
from rafka.testing.simulation.cluster import TEST
from rafka.testing.simulation.plan import FAULTS, SimulationPlan


class FaultyBrokers:
    """The factory of a run's brokers. `is_of_client` tells the connections of the user's code from all others."""

    def __init__(self, plan: SimulationPlan, is_of_client: Callable[[ConnId], bool]) -> None:
        self._plan = plan
        self._is_of_client = is_of_client
        self.aimed_faults: defaultdict[int, list[list[Fault]]] = defaultdict(list)
        """For each node id, the lists to which the test adds its aimed faults, once the test has started."""

    def boot_functions(self) -> Sequence[Boot]:
        """Return the function that starts each node."""
        if self._plan.nodes > 1:
            addresses = [f"10.0.0.{index + 1}" for index in range(self._plan.nodes)]
        else:
            addresses = ["127.0.0.1"]
        return cluster(addresses, self._plan.settings, make_broker=self._faulty_broker)

    def _faulty_broker(
        self, settings: Settings, identity: NodeIdentity, entropy: Entropy, quorum: QuorumConfig
    ) -> CheckedBroker:
        """Return a broker that applies the test's aimed faults."""
        broker = current_broker(settings, identity, entropy, quorum)
        broker.protocol.has_plain = False  # the faults must see every request decoded
        broker.node = FaultyNode(
            broker.core,
            self.aimed_faults[identity.node_id],
            Clock(),
            ConsumerWatch(),
            kafka_answers=KafkaAnswers(broker.core) if self._plan.is_like_kafka else None,
            is_of_client=self._is_of_client,
        )
        return broker


def world_of_plan(
    plan: SimulationPlan, seed: int, boots: list[Boot], only: Sequence[str] | None, chance: RandomStream
) -> World:
    """Return a world with random latencies and fault rates. `only` lists the keys of the faults that may happen."""
    latency_chance = chance.fork("latencies")
    levels = levels_of(Profile(TEST, plan.faults), chance.fork("levels"), plan.nodes, FAULTS)
    latencies = HostLatencies(
        disk_ns=latency_chance.one_of(100_000, MS), net_ns=latency_chance.one_of(100_000, MS), turn_ns=20_000
    )
    world = World(seed, boots, levels=levels, only=only, latencies=latencies)
    world.book.add_kinds(FAULTS)
    return world
