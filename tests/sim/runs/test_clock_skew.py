"""A cluster whose clocks are hours apart, from the start or after a step, keeps working on the majority's time."""

import attrs
import pytest

from rafka.core.node.cluster.clock_skew import ClusterClock
from rafka.sim.faults import HEAVY, LIGHT
from rafka.sim.profile import profile_of
from rafka.sim.run import run
from tests.sim.seed_search import search

CLOCKS = {"clock.offset": LIGHT, "clock.step": HEAVY, "proc.kill": HEAVY}


def run_brokers(seed, nodes):
    return run(seed, attrs.evolve(profile_of("calm"), faults=CLOCKS, knobs={"nodes": nodes}), time_ms=1500)


@pytest.mark.long
@pytest.mark.parametrize("nodes", [2, 3, 5])
def test_a_cluster_stands_it(nodes) -> None:
    outcomes = [run_brokers(seed, nodes) for seed in (1, 2)]
    assert [outcome.violation for outcome in outcomes] == ["", ""]
    assert sum(outcome.fired.get("clock.step", 0) for outcome in outcomes) > 1


@pytest.mark.long
def test_a_node_that_obeys_a_wrong_clock_is_found(monkeypatch) -> None:
    monkeypatch.setattr(ClusterClock, "take", lambda _, own: own)
    assert search(range(1, 8), lambda seed: "LV9" in run_brokers(seed, 3).violation)
