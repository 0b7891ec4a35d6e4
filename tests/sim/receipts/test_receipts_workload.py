"""The receipts profile passes, checks something, and repeats."""

import pytest

from rafka.sim.profile import profile_of, with_nodes
from rafka.sim.run import run
from tests.sim.seed_search import run_until_checked


@pytest.mark.sampled("nodes")
@pytest.mark.parametrize("nodes", [1, 3])
def test_receipts_hold_under_faults(nodes):
    profile = with_nodes(profile_of("receipts"), nodes)
    first, *_ = run_until_checked(profile, [f"RE{rule}" for rule in range(1, 7)], 4000)
    assert run(first.seed, profile, time_ms=4000).trace_hash == first.trace_hash
