"""The pipeline profile passes, repeats, and notices a client that breaks exactly-once."""

import pytest

from rafka.client.consumer.checkpoint import ConsumerCheckpoint
from rafka.core.record.isolation import BatchFilter
from rafka.sim.profile import profile_of, with_nodes
from rafka.sim.run import run


@pytest.mark.parametrize(("nodes", "seeds"), [(1, 3), (3, 1)])
def test_records_pass_once_under_faults(nodes, seeds):
    profile = with_nodes(profile_of("pipeline"), nodes)
    outcomes = [run(seed, profile, time_ms=3000) for seed in range(1, seeds + 1)]
    assert [one.violation for one in outcomes] == [""] * seeds
    assert all(
        any(one.checked.get(name) for one in outcomes) for name in ("LB3", "library: share deliveries")
    )
    assert run(1, profile, time_ms=3000).trace_hash == outcomes[0].trace_hash


@pytest.mark.parametrize(
    ("part", "method", "bug", "invariant"),
    [
        (ConsumerCheckpoint, "rewind", lambda *_, **__: None, "LB3"),
        (BatchFilter, "skips", lambda _, header: header.is_control, "TX3"),
    ],
)
def test_a_planted_bug_is_found(monkeypatch, part, method, bug, invariant):
    monkeypatch.setattr(part, method, bug)
    assert any(
        invariant in run(seed, profile_of("pipeline"), time_ms=3000).violation for seed in range(1, 20)
    )
