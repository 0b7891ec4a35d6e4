"""The profile passes and repeats, and its oracle finds a right that outlives its ACL."""

import pytest

from rafka.core.node.security.authorization.records import RecordAccess
from rafka.core.node.security.authorization.stage import AuthorizationStage
from rafka.sim.profile import profile_of, with_nodes
from rafka.sim.run import run
from tests.sim.seed_search import run_until_checked, search


@pytest.mark.sampled("nodes", "invariants")
@pytest.mark.parametrize(("nodes", "invariants"), [(1, "AC1 AC2"), (3, "AC1 AC2 AC3")])
def test_rights_hold_under_faults(nodes, invariants):
    assert run_until_checked(with_nodes(profile_of("acls"), nodes), invariants.split(), 5000, range(4, 30))


def test_a_seed_repeats():
    assert len({run(1, profile_of("acls"), time_ms=1000).trace_hash for _ in range(2)}) == 1


@pytest.mark.parametrize(
    ("owner", "method", "operation"),
    [(RecordAccess, "fetch_refusals", "Read"), (AuthorizationStage, "on_quorum", "Write")],
)
def test_a_missing_check_is_found(monkeypatch, owner, method, operation):
    monkeypatch.setattr(owner, method, lambda *_, **__: {})
    violation = search(range(20), lambda seed: run(seed, profile_of("acls"), time_ms=5000).violation)
    assert violation.startswith("AC1")
    assert operation in violation
