"""Encrypted topics keep every promise under faults, and the oracle finds plain records and repeated nonces."""

import attrs
import pytest

from rafka.core.log.state import LogState
from rafka.core.record import encryption
from rafka.core.record.batch import Header
from rafka.sim.profile import profile_of, with_nodes
from rafka.sim.run import run


def outcome(name, nodes, seed):
    profile = profile_of(name)
    profile = attrs.evolve(profile, knobs={**profile.knobs, "encrypts": True})
    return run(seed, with_nodes(profile, nodes), time_ms=2000)


@pytest.mark.parametrize(
    ("name", "nodes", "seeds"),
    [("encryption", 1, 2), ("encryption", 3, 1), ("transactions", 1, 2), ("share", 1, 2)],
)
def test_encrypted_topics_hold_under_faults(name, nodes, seeds):
    outcomes = [outcome(name, nodes, seed) for seed in range(seeds)]
    assert [one.violation for one in outcomes] == [""] * seeds
    assert any(one.checked.get("EN1") for one in outcomes)


@pytest.mark.pure
def test_a_plain_write_is_found(monkeypatch):
    monkeypatch.setattr(LogState, "encrypt", lambda _, batch: (batch, Header(batch)))
    assert outcome("calm", 1, 0).violation.startswith("EN1")


def test_a_salt_that_ignores_the_message_is_found(monkeypatch):
    hmac = encryption._hmac
    monkeypatch.setattr(encryption, "_hmac", lambda key, message: hmac(key, message[:20]))
    assert outcome("calm", 1, 0).violation.startswith("EN2")
