"""The receipts profile passes, checks something, and repeats."""

import pytest

from rafka.sim.profile import profile_of, with_nodes
from rafka.sim.run import run


@pytest.mark.parametrize(("nodes", "seeds"), [(1, 5), (3, 2)])
def test_receipts_hold_under_faults(nodes, seeds):
    profile = with_nodes(profile_of("receipts"), nodes)
    outcomes = [run(seed, profile, time_ms=4000) for seed in range(1, seeds + 1)]
    assert [one.violation for one in outcomes] == [""] * seeds
    assert all(any(one.checked.get(f"RE{rule}") for one in outcomes) for rule in range(1, 7))
    assert run(1, profile, time_ms=4000).trace_hash == outcomes[0].trace_hash
