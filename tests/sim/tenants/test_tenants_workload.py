"""The tenants profile passes, repeats, and finds planted bugs."""

import pytest

from rafka.sim.profile import profile_of, with_nodes
from rafka.sim.run import run


def unchecked(outcomes):
    return [number for number in range(1, 6) if not any(one.checked.get(f"TN{number}") for one in outcomes)]


@pytest.mark.parametrize(("nodes", "seeds"), [(1, 3), (3, 1)])
def test_tenants_stay_apart_under_faults(nodes, seeds):
    profile = with_nodes(profile_of("tenants"), nodes)
    outcomes = [run(seed, profile, time_ms=3000) for seed in range(1, seeds + 1)]
    while unchecked(outcomes) and len(outcomes) < 8:  # not every seed reads a tenant's own data
        outcomes.append(run(len(outcomes) + 1, profile, time_ms=3000))
    assert not unchecked(outcomes)
    assert [one.violation for one in outcomes] == [""] * len(outcomes)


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
    assert any(
        run(seed, profile_of("tenants"), time_ms=3000).violation.startswith(promise) for seed in range(1, 9)
    )
