"""Delegation tokens: the four APIs, logins, and expiry."""

import pytest

from rafka.core.api.create_delegation_token_request import CreatableRenewers, CreateDelegationTokenRequest
from rafka.core.api.describe_delegation_token_request import (
    DescribeDelegationTokenOwner,
    DescribeDelegationTokenRequest,
)
from rafka.core.api.expire_delegation_token_request import ExpireDelegationTokenRequest
from rafka.core.api.renew_delegation_token_request import RenewDelegationTokenRequest
from rafka.core.errors import ErrorCode
from rafka.core.message.base import replaced
from rafka.core.security.sasl.client import SaslCredentials
from tests.core.node.authentication.world import ALICE, BOB, SHA256, SHA512, SaslWorld, token_login, upsertion

CREATE, DESCRIBE = CreateDelegationTokenRequest(), DescribeDelegationTokenRequest(owners=None)
ALL = (CREATE, DESCRIBE, RenewDelegationTokenRequest(), ExpireDelegationTokenRequest())
FOR_BOB = CreateDelegationTokenRequest(
    renewers=[CreatableRenewers(principal_type="User", principal_name="bob")]
)


@pytest.fixture
def world():
    return SaslWorld(
        delegation_token_secret_key="key",
        delegation_token_expiry_time_ms="10000",
        delegation_token_max_lifetime_ms="15000",
        delegation_token_expiry_check_interval_ms="60000",
    )


@pytest.mark.parametrize(("mechanism", "version"), [(SHA256, 1), (SHA512, 3)])
def test_a_token_stands_for_its_owner_until_it_expires(world, mechanism, version):
    token = world.dial(ALICE).ask(CREATE, version)
    world.restart()
    assert [one.hmac for one in world.dial(ALICE).ask(DESCRIBE, version).tokens] == [token.hmac]
    client, login = world.dial(), token_login(token, mechanism)
    assert client.log_in(login).session_lifetime_ms == 10_000
    assert client.principal == "User:alice"
    assert not world.accepts(token_login(replaced(token, hmac=bytes(64)), mechanism))
    assert not world.accepts(SaslCredentials(mechanism, login.username, login.secret))
    world.wait(10_000)
    assert not client.is_served()
    assert not world.accepts(login)


def test_tokens_need_a_key_and_a_real_login(world):
    by_token = world.dial(token_login(world.dial(ALICE).ask(CREATE)))
    for client, code in ((by_token, 64), (world.connect(), 64), (SaslWorld().dial(ALICE), 61)):
        assert [client.ask(request).error_code for request in ALL] == [code] * 4


def test_a_token_does_not_extend_the_session_of_a_password(world):
    world.pairs["connections.max.reauth.ms"] = "1000"
    world.restart()
    world.alter(upsertion("alice", "pw"))
    client = world.dial(SaslCredentials(SHA256, "alice", "pw"))
    assert client.log_in(token_login(client.ask(CREATE))).error_code == ErrorCode.SASL_AUTHENTICATION_FAILED


def test_a_renewer_extends_a_token_up_to_its_maximum(world):
    alice, bob = world.dial(ALICE), world.dial(BOB)
    token, private = alice.ask(FOR_BOB), alice.ask(CREATE)
    world.wait(9_000)
    renewal = RenewDelegationTokenRequest(hmac=token.hmac, renew_period_ms=(1 << 63) - 1)
    assert bob.ask(renewal).expiry_timestamp_ms == token.max_timestamp_ms == token.issue_timestamp_ms + 15_000
    assert (
        bob.ask(replaced(renewal, hmac=private.hmac)).error_code == ErrorCode.DELEGATION_TOKEN_OWNER_MISMATCH
    )
    world.wait(5_000)
    assert world.accepts(token_login(token))
    world.wait(1_000)
    assert bob.ask(renewal).error_code == ErrorCode.DELEGATION_TOKEN_EXPIRED
    world.wait(60_000)
    assert bob.ask(renewal).error_code == ErrorCode.DELEGATION_TOKEN_NOT_FOUND


@pytest.mark.parametrize(("period_ms", "left"), [(-1, 0), (0, 1)])
def test_the_owner_ends_a_token(world, period_ms, left):
    alice = world.dial(ALICE)
    token = alice.ask(CREATE)
    assert world.accepts(token_login(token))
    assert (
        alice.ask(ExpireDelegationTokenRequest(hmac=token.hmac, expiry_time_period_ms=period_ms)).error_code
        == 0
    )
    assert len(alice.ask(DESCRIBE).tokens) == left
    assert not world.accepts(token_login(token))


def test_tokens_are_described_by_owner_requester_and_renewer(world):
    alice = world.dial(ALICE)
    alice.ask(FOR_BOB)
    for_carol = alice.ask(
        CreateDelegationTokenRequest(owner_principal_type="User", owner_principal_name="carol")
    )
    assert world.dial(token_login(for_carol)).principal == "User:carol"
    for names, owners in (
        ([], []),
        (["bob"], ["alice"]),
        (["carol"], ["carol"]),
        (["alice"], ["alice", "carol"]),
    ):
        named = [DescribeDelegationTokenOwner(principal_type="User", principal_name=name) for name in names]
        assert [
            one.principal_name for one in alice.ask(DescribeDelegationTokenRequest(owners=named)).tokens
        ] == owners


@pytest.mark.parametrize(("kind", "length", "code"), [("Group", 1, 67), ("User", 32_767, 42)])
def test_unusable_principals_are_refused(world, kind, length, code):
    renewer = CreatableRenewers(principal_type=kind, principal_name="x" * length)
    assert world.dial(ALICE).ask(CreateDelegationTokenRequest(renewers=[renewer])).error_code == code


def test_the_hmac_is_neither_stored_nor_printed(world):
    token = world.dial(ALICE).ask(CREATE)
    assert "hmac=[hidden]" in repr(token)
    assert not any(token.hmac in file.data for file in world.disk.files.values() if file)


@pytest.mark.parametrize(("limit", "amount"), [("OWNED_MAX", 2), ("OWNED_RENEWERS_LENGTH_MAX", 16)])
def test_one_user_cannot_fill_the_metadata_with_tokens(world, monkeypatch, limit, amount):
    monkeypatch.setattr(f"rafka.core.metadata.credentials.delegation_tokens.{limit}", amount)
    alice = world.dial(ALICE)
    made = [alice.ask(FOR_BOB) for _ in range(3)]
    assert [one.error_code for one in made] == [0, 0, ErrorCode.POLICY_VIOLATION]
    assert world.dial(BOB).ask(CREATE).error_code == 0
    alice.ask(ExpireDelegationTokenRequest(hmac=made[0].hmac, expiry_time_period_ms=-1))
    assert alice.ask(FOR_BOB).error_code == 0
