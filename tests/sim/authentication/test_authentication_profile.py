"""The authentication profile passes, repeats, and finds a planted bug for each of its invariants."""

from types import SimpleNamespace

import pytest

from rafka.core.effects import Close
from rafka.core.metadata.credentials import scram_users
from rafka.core.node.authentication import sasl
from rafka.core.node.authentication.sessions import OpenSessions
from rafka.core.security.sasl import jwt
from rafka.core.security.sasl.login import LoginFailure, Subject
from rafka.core.types import Now
from rafka.net.kafka.sasl import SaslAuthenticator
from rafka.sim.authentication import client
from rafka.sim.profile import profile_of, with_nodes
from rafka.sim.random_streams import RandomStream
from rafka.sim.run import run
from tests.sim.seed_search import run_until_checked, search

PROFILE = profile_of("authentication")
ACCEPT, LOOK_UP = SaslAuthenticator._accept, sasl.scram_credential


@pytest.mark.sampled("nodes")
@pytest.mark.parametrize("nodes", [1, 3])
def test_logins_hold_under_faults(nodes):
    assert run_until_checked(with_nodes(PROFILE, nodes), ("AU1", "AU3", "AU5"), 4000)


def test_tokens_follow_the_corrected_clock_of_a_node(monkeypatch):
    host_ms, node_ms = 1_000_000, 90_000_000
    host = SimpleNamespace(process=SimpleNamespace(now=Now(0, host_ms)))
    service = SimpleNamespace(time_at=lambda mono: Now(mono, node_ms))
    monkeypatch.setattr(client, "node_on", lambda _: SimpleNamespace(context=None))
    monkeypatch.setattr(client, "services_of", lambda _: {"authentication": service})
    expiries = []

    def issue_token(user, expires_ms):
        expiries.append(expires_ms)
        return "token"

    issuer = SimpleNamespace(token=issue_token)
    login = client.LoginClient(host, bytes(16), issuer, None, RandomStream(1), has_steady_clock=True)
    next(login.bearer_token())
    assert expiries == [pytest.approx(node_ms, abs=1_000)]


@pytest.mark.long
def test_a_seed_repeats():
    assert run(1, PROFILE, time_ms=2000).trace_hash == run(1, PROFILE, time_ms=2000).trace_hash


def ignores_expiry(self, subject, now):
    return ACCEPT(self, Subject(subject.principal, subject.by_token), now)


def closes_at_expiry(self, subject, now):
    lifetime_ms = ACCEPT(self, subject, now)
    self._arm(lambda _: self.protocol.node.out.effects.append(Close(self.conn, "")), self._valid_until)
    return lifetime_ms


def caches_users(image, name, mechanism, cached={}):  # noqa: B006 – the bug
    return cached.setdefault(name, LOOK_UP(image, name, mechanism))


@pytest.mark.long_cases("AU3-1-bug2", "AU6-1-bug5")
@pytest.mark.parametrize(
    ("invariant", "nodes", "bug"),
    [
        ("AU1", 1, (jwt, "_is_signed_by", lambda *_: True)),
        pytest.param("AU2", 3, (sasl, "LoginDeferred", LoginFailure), marks=pytest.mark.long),
        ("AU3", 1, (SaslAuthenticator, "_accept", ignores_expiry)),
        ("AU4", 1, (sasl, "scram_credential", caches_users)),
        ("AU5", 1, (SaslAuthenticator, "_accept", closes_at_expiry)),
        ("AU6", 1, (OpenSessions, "_end", lambda *_: None)),
        ("AU6", 1, (scram_users, "token_removals", lambda *_: [])),
    ],
)
def test_a_planted_bug_is_found(monkeypatch, invariant, nodes, bug):
    monkeypatch.setattr(*bug)
    assert search(
        range(1, 40), lambda seed: run(seed, with_nodes(PROFILE, nodes)).violation.startswith(invariant)
    )
