"""The quotas profile passes, and finds a quota that is not kept."""

import pytest

from rafka.core.quota.bucket import TokenBucket
from rafka.sim.profile import profile_of, with_nodes
from rafka.sim.run import run


@pytest.mark.sampled("nodes")
@pytest.mark.parametrize(("nodes", "seed"), [(1, 1), (1, 4), (3, 5)])
def test_throttled_clients_keep_their_promises_under_faults(nodes, seed):
    assert run(seed, with_nodes(profile_of("quotas"), nodes), time_ms=3000).violation == ""


@pytest.mark.pure
def test_a_generous_bucket_is_found(monkeypatch):
    take = TokenBucket.take
    monkeypatch.setattr(TokenBucket, "take", lambda bucket, amount: take(bucket, 0.85 * amount))
    assert run(1, profile_of("quotas"), time_ms=100).violation.startswith("QU1")
