"""The audit profile passes through crashes, and finds a broken chain and a dropped entry."""

import pytest

from rafka.core.node.audit.appender import AuditAppender
from rafka.core.node.audit.sender import AuditSender
from rafka.sim.profile import profile_of, with_nodes
from rafka.sim.run import run
from tests.sim.seed_search import search


def violation(seed, nodes=1):
    return run(seed, with_nodes(profile_of("audit"), nodes), time_ms=3000).violation


@pytest.mark.sampled("nodes", "seeds")
@pytest.mark.parametrize(("nodes", "seeds"), [(1, range(1, 4)), (3, [1])])
def test_the_audit_log_holds_under_faults(nodes, seeds):
    assert {violation(seed, nodes) for seed in seeds} == {""}


def test_a_client_id_is_not_taken_for_a_request_that_a_crash_has_lost():
    assert run(1, with_nodes(profile_of("audit"), 1), time_ms=700).violation == ""


@pytest.mark.pure
def test_a_leader_that_does_not_read_its_last_record_is_found(monkeypatch):
    monkeypatch.setattr(AuditAppender, "_load", lambda *_: None)
    assert search(range(1, 20), lambda seed: violation(seed).startswith("AL1"))


@pytest.mark.pure
def test_a_request_that_is_not_recorded_is_found(monkeypatch):
    add = AuditSender.add

    def forgetful(sender, entry, now, **how):
        if '"audited-2"' not in entry.request:
            add(sender, entry, now, **how)

    monkeypatch.setattr(AuditSender, "add", forgetful)
    assert search(range(1, 20), lambda seed: violation(seed).startswith("AL2"))
