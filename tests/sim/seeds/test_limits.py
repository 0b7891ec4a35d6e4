"""Seeds of three nodes that reach a limit of the cluster, at which the simulator's clients must give way."""

import pytest

from rafka.sim.profile import profile_of, with_nodes
from rafka.sim.run import run

SEEDS = [
    pytest.param("encryption", 99009189, id="the only replica in sync is corrupt"),
    pytest.param("storage", 4710212, id="the only eligible replica cannot be opened"),
    pytest.param("storage", 4800029, id="only an unreadable log has the last committed records"),
    pytest.param("beyond-budget", 99005150, id="every disk has lost a compacted partition"),
    pytest.param("native", 99016030, id="producers are faster than a follower", marks=pytest.mark.long),
]


@pytest.mark.parametrize(("profile", "seed"), SEEDS)
def test_the_run_ends(profile, seed):
    assert run(seed, with_nodes(profile_of(profile), 3), time_ms=2500).violation == ""
