"""The consumer-groups profile passes, checks something, and repeats."""

import pytest

from rafka.sim.profile import profile_of, with_nodes
from rafka.sim.run import run


@pytest.mark.parametrize(("nodes", "seeds"), [(1, range(1, 5)), (3, (1, 4))])
def test_consumer_groups_hold_under_faults(nodes, seeds):
    profile = with_nodes(profile_of("consumer-groups"), nodes)
    outcomes = [run(seed, profile, time_ms=4000) for seed in seeds]
    assert [one.violation for one in outcomes] == [""] * len(seeds)
    assert all(any(one.checked.get(name) for one in outcomes) for name in ("CG1", "CG3", "commits fetched"))
    assert run(1, profile, time_ms=4000).trace_hash == outcomes[0].trace_hash
