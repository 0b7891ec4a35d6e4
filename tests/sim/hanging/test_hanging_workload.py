"""The profile hanging-disk passes and checks its promises. The zoo has its planted bug."""

import pytest

from rafka.sim.profile import profile_of, with_nodes
from rafka.sim.run import run


@pytest.mark.parametrize(
    ("nodes", "seed", "time_ms"),
    [
        (1, 1, 200),
        (3, 2, 200),
        *(pytest.param(3, seed, 6_000, marks=pytest.mark.long) for seed in range(5, 9)),
    ],
)
def test_the_cluster_serves_while_a_disk_hangs(nodes, seed, time_ms):
    outcome = run(seed, with_nodes(profile_of("hanging-disk"), nodes), time_ms=time_ms)
    assert outcome.violation == ""
    assert outcome.checked["HD2"] == outcome.checked["HD3"] == 1
    assert ("HD1" in outcome.checked) == (nodes == 3)
