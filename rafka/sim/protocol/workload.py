"""The simulator's workload for the protocol: every listener of every node gets a prober (`prober.py`).

A prober sends every API in every version, with valid and invalid input.
"""

from typing import Final

from rafka.sim.clients.shared_state import SharedState
from rafka.sim.fault_profiles import SURVIVABLE, Profile
from rafka.sim.knobs import Knob
from rafka.sim.protocol.prober import Prober
from rafka.sim.random_streams import RandomStream
from rafka.sim.workloads.interface import Workload, WorkloadClients
from rafka.sim.world.world import World

SWEEP_MS: Final = 3_600_000
PROBES: Final = Knob(
    "probes",
    "Whether every listener is sent every API in every version, with valid and invalid input.",
    default=False,
)
BROKER_SETTINGS: Final = {
    "metrics.listen": "127.0.0.1:0",  # advertises telemetry
    "transaction.state.log.num.partitions": "2",
    "share.coordinator.state.topic.num.partitions": "2",
}


class ProtocolClients(WorkloadClients):
    """The probers of a run. Faults do not kill them."""

    def __init__(self, world: World, shared: SharedState, chance: RandomStream) -> None:
        self._world = world
        self._shared = shared
        self._chance = RandomStream(chance.seed, "run")  # each prober forks the run's own stream
        self._probers: list[Prober] = []

    def begin(self) -> None:
        """Prepare the probers, and start their samples."""
        world = self._world
        addresses = [
            (host.address, port) for host in world.hosts if host.process for port in host.process.ports
        ]
        self._probers = [Prober(world, self._shared, self._chance, address) for address in addresses]
        for prober in self._probers:
            prober.prepare()
        world.run()
        for prober in self._probers:
            prober.sample()

    def drain(self) -> None:
        """Send every request to a healthy cluster."""
        self._shared.await_convergence()
        for prober in self._probers:
            prober.sweep()
        self._world.run(limit_ms=SWEEP_MS)


WORKLOAD: Final = Workload(
    profile=Profile("protocol", SURVIVABLE, time_ms=3000, knobs={PROBES.name: True}),
    knobs=[PROBES],
    promises={
        "AP1": "No request, valid or not, fails with UNKNOWN_SERVER_ERROR",
        "AP2": "Every request gets a response once the faults are over",
    },
    clients=ProtocolClients,
    settings=BROKER_SETTINGS,
)
"""The workload's entry in the simulator: its faults, its parameters (knobs) and its invariants (promises)."""
