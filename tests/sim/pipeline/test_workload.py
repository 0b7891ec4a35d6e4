"""The pipeline profile passes, repeats, and notices a client that breaks exactly-once."""

import pytest

from rafka.client.consumer.checkpoint import ConsumerCheckpoint
from rafka.core.record.isolation import BatchFilter
from rafka.sim.profile import profile_of, with_nodes
from rafka.sim.run import run
from tests.sim.seed_search import run_until_checked, search


@pytest.mark.sampled("nodes")
@pytest.mark.parametrize("nodes", [1, 3])
def test_records_pass_once_under_faults(nodes):
    profile = with_nodes(profile_of("pipeline"), nodes)
    first, *_ = run_until_checked(profile, ("LB3", "library: share deliveries"), 3000)
    assert run(first.seed, profile, time_ms=3000).trace_hash == first.trace_hash


@pytest.mark.parametrize(
    ("part", "method", "bug", "invariant"),
    [
        (ConsumerCheckpoint, "rewind", lambda *_, **__: None, "LB3"),
        (BatchFilter, "skips", lambda _, header: header.is_control, "TX3"),
    ],
)
def test_a_planted_bug_is_found(monkeypatch, part, method, bug, invariant):
    monkeypatch.setattr(part, method, bug)
    assert search(
        range(1, 20), lambda seed: invariant in run(seed, profile_of("pipeline"), time_ms=3000).violation
    )
