"""A bounded run of the fuzzer for logins, and proof that it can find."""

from random import Random

import pytest

from fuzz import logins
from rafka.core.security.sasl.scram import ScramMechanism


def test_hostile_logins_end_their_own_connection_at_every_depth():
    reasons = " ".join(logins.attack_listener(Random(seed)) for seed in range(250))
    for words in (
        "malformed message",
        "wrong password",
        "signature is wrong",
        "not a JWT",
        "before the login",
        "protocol violation",
    ):
        assert words in reasons


def test_the_parsers_raise_only_their_own_errors():
    for seed in range(400):
        logins.attack_parsers(Random(seed))


def test_an_unchecked_proof_is_found(monkeypatch):
    monkeypatch.setattr(ScramMechanism, "is_valid_proof", lambda *_: True)
    with pytest.raises(AssertionError, match="User:alice"):
        for seed in range(250):
            logins.attack_listener(Random(seed))
