"""The profile overload passes, and its checkers fail without the scheduler."""

import pytest

from rafka.core.scheduler import UNLIMITED
from rafka.sim.overload import oracle, workload
from rafka.sim.profile import profile_of, with_nodes
from rafka.sim.run import run
from tests.sim.seed_search import search


def flood(seed, nodes=1, time_ms=100):
    return run(seed, with_nodes(profile_of("overload"), nodes), time_ms=time_ms)


@pytest.mark.parametrize(
    ("nodes", "seed", "time_ms"),
    [
        (1, 1, 1000),
        pytest.param(3, 2, 1000, marks=pytest.mark.long),
        *(pytest.param(3, seed, 6_000, marks=pytest.mark.long) for seed in range(5, 9)),
    ],
)
def test_a_flooded_broker_keeps_its_budgets_and_serves_every_class(nodes, seed, time_ms):
    outcome = flood(seed, nodes, time_ms)
    assert outcome.violation == ""
    assert {"OV1", "OV2", "OV3", "OV4", "OV5", "OV6"} <= outcome.checked.keys()


@pytest.mark.parametrize(("nodes", "promise"), [(1, "OV1"), (1, "OV2"), (1, "OV3"), (3, "OV4")])
def test_each_checker_fails_without_the_budgets(monkeypatch, nodes, promise):
    monkeypatch.setattr(oracle, "BUDGET_NS", UNLIMITED)
    monkeypatch.setattr(oracle, "REQUEST_BYTES", 0)
    limits = {
        "OV1": (oracle, "TURN_NS_MAX"),
        "OV2": (oracle, "UNANSWERED_MAX"),
        "OV3": (workload, "_ANSWER_MS"),
    }
    for other in limits.keys() - {promise}:
        monkeypatch.setattr(*limits[other], UNLIMITED)
    search(range(1, 6), lambda seed: promise in flood(seed, nodes).violation)
