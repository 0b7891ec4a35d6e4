"""The streams profile passes, checks something, and repeats."""

import pytest

from rafka.sim.profile import profile_of, with_nodes
from rafka.sim.run import run


@pytest.mark.parametrize(("nodes", "seeds"), [(1, range(1, 7)), (3, (1, 4))])
def test_streams_groups_hold_under_faults(nodes, seeds):
    profile = with_nodes(profile_of("streams"), nodes)
    outcomes = [run(seed, profile, time_ms=4000) for seed in seeds]
    assert [one.violation for one in outcomes] == [""] * len(seeds)
    assert all(any(one.checked.get(name) for one in outcomes) for name in ("SG1", "SG4"))
    assert run(1, profile, time_ms=4000).trace_hash == outcomes[0].trace_hash
