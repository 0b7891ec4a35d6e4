"""The space profile passes and checks its promises. The zoo has its planted bugs."""

from collections import Counter

import pytest

from rafka.sim.profile import profile_of, with_nodes
from rafka.sim.run import run


@pytest.mark.parametrize(("nodes", "seeds"), [(1, 8), (3, 1)])
def test_full_disks_are_freed(nodes, seeds):
    profile, checked = with_nodes(profile_of("space"), nodes), Counter()
    for seed in range(1, seeds + 1):
        outcome = run(seed, profile, time_ms=200)
        assert outcome.violation == ""
        checked.update(outcome.checked)
    assert checked["SP1"] == seeds
    assert bool(checked["SP2"]) == (nodes == 1)
