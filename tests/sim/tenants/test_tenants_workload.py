"""The tenants profile passes, repeats, and finds planted bugs."""

import pytest

from rafka.sim.profile import profile_of, with_nodes
from rafka.sim.run import run
from tests.sim.seed_search import run_until_checked, search


@pytest.mark.sampled("nodes")
@pytest.mark.parametrize("nodes", [1, 3])
def test_tenants_stay_apart_under_faults(nodes):
    checks = [f"TN{rule}" for rule in range(1, 6)]
    assert run_until_checked(with_nodes(profile_of("tenants"), nodes), checks, 3000)


def test_a_seed_repeats():
    assert len({run(1, profile_of("tenants"), time_ms=1000).trace_hash for _ in range(2)}) == 1


@pytest.mark.parametrize(
    ("promise", "target", "result"),
    [
        ("TN1", "rafka.core.tenant.translation.Translation._owns", True),
        ("TN3", "rafka.core.metadata.topics.creation.reserve_partitions", None),
        ("TN4", "rafka.core.node.tenants.orphans.OrphanCleaner.tick", None),
        ("TN5", "rafka.core.metadata.configs.topic_bounds.topic_bounds", []),
    ],
)
def test_a_planted_bug_breaks_its_promise(promise, target, result, monkeypatch):
    monkeypatch.setattr(target, lambda *_: result)
    assert search(
        range(1, 9), lambda seed: run(seed, profile_of("tenants"), time_ms=3000).violation.startswith(promise)
    )
