"""Every snapshot that can be taken of a simulated node can be loaded again."""

from contextlib import suppress

import pytest

from rafka.core.recording.frozen import FreezeError, freeze, thaw
from rafka.sim.profile import profile_of, with_nodes
from rafka.sim.run import run

INTERVAL_NS = 150_000_000
SNAPSHOT_ROUNDS = 10


@pytest.mark.parametrize("nodes", [1, 3])
@pytest.mark.parametrize("profile", ["diskless", "tiering", "share"])
def test_the_snapshots_of_a_run_with_faults_can_be_loaded(profile, nodes):
    snapshots = []

    def take(world):
        for host in world.hosts:
            if host.process is not None:
                node = host.process.machine.node
                with suppress(FreezeError):  # a script is running, so the recorder would try again later
                    snapshots.append((freeze(node, node.entropy), node.entropy))

    def prepare(simulation):
        for number in range(1, SNAPSHOT_ROUNDS + 1):
            simulation.world.at(number * INTERVAL_NS, take, simulation.world)

    run(1002, with_nodes(profile_of(profile), nodes), time_ms=1000, history=False, prepare=prepare)
    assert snapshots
    for snapshot, entropy in snapshots:
        assert thaw(snapshot, entropy).entropy is entropy
