"""Seeds of three nodes that a workload or an oracle once misjudged."""

import pytest

from rafka.sim.profile import profile_of, with_nodes
from rafka.sim.run import run

SEEDS = [
    pytest.param("encryption", 98009003, id="a retry of a record that retention has deleted"),
    pytest.param("space", 98021001, id="a replica is out of sync when the disks are to fill"),
]


@pytest.mark.parametrize(("profile", "seed"), SEEDS)
def test_a_seed_keeps_its_promises(profile, seed):
    assert run(seed, with_nodes(profile_of(profile), 3), time_ms=2500).violation == ""
