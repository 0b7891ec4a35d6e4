"""The profile `share` keeps the promises of `rafka/sim/share/oracle.py`, and exercises them."""

import attrs
import pytest

from rafka.sim.profile import PROFILES, with_nodes
from tests.sim.seed_search import run_until_checked


@pytest.mark.parametrize("nodes", [1, 3])
def test_share_groups_keep_their_promises_under_faults(nodes):
    checks = "share redeliveries", "share acknowledgements", "dead letters"
    assert run_until_checked(with_nodes(PROFILES["share"], nodes), checks, 4000)


@pytest.mark.parametrize("nodes", [1, pytest.param(3, marks=pytest.mark.long)])
def test_waiting_records_survive_changes_of_leader(nodes):
    profile = with_nodes(PROFILES["share"], nodes)
    delaying = attrs.evolve(profile, knobs={**profile.knobs, "share_backoff_ms": 1500})
    assert run_until_checked(delaying, ["SH4", "SH5", "pauses across leaders"], 4000)
