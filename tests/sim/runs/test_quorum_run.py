"""Three and five real nodes elect a controller under every fault that a quorum must survive."""

import attrs
import pytest

from rafka.sim.fault_profiles import swarm
from rafka.sim.profile import Profile
from tests.sim.runs.quorum_run import QuorumRun

GROUPS = ("net", "proc", "client", "loss", "clock", "part", "node")
SWARM = Profile("quorum", swarm(*GROUPS, without=("node.blank",)))
CALM = Profile("calm", {})


def ran(seed, profile=SWARM, nodes=3, time_ms=3000):
    profile = attrs.evolve(profile, knobs={"nodes": nodes}, is_plain=True)
    run = QuorumRun(seed, profile, None, time_ms, None, False, False, None)
    return run, run.outcome()


def test_without_faults_one_leads_from_the_first_to_the_last() -> None:
    run, outcome = ran(1, CALM)
    assert outcome.violation == ""
    assert outcome.checked["given"] > 100
    assert set(run.terms_lived.values()) == {1}
    assert run.log.counts["IS10"] > 5


@pytest.mark.long_cases("5")
@pytest.mark.parametrize("nodes", [3, 5])
def test_no_id_is_given_twice_across_leader_changes(nodes) -> None:
    terms, fired = 0, set()
    for seed in range(1, 16):
        run, outcome = ran(seed, nodes=nodes)
        assert outcome.violation == ""
        terms += max(run.terms.values())
        fired |= outcome.fired.keys()
    assert terms > 20
    assert len(fired) > 20


def test_a_node_that_was_paused_for_ever_comes_back() -> None:
    assert ran(124)[1].violation == ""


def test_it_repeats_itself() -> None:
    assert ran(7)[1].trace_hash == ran(7)[1].trace_hash
