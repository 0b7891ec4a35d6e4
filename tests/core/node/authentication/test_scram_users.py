"""SCRAM logins, and the life of their credentials."""

import pytest

from rafka.core.api.alter_user_scram_credentials_request import ScramCredentialDeletion
from rafka.core.errors import ErrorCode
from rafka.core.security.sasl.client import SaslCredentials
from tests.core.node.authentication.world import SHA256, SHA512, SaslWorld, upsertion

CAROL = SaslCredentials(SHA256, "carol", "c-pw")
DELETION = ScramCredentialDeletion(name="carol", mechanism=1)


@pytest.fixture
def world():
    world = SaslWorld()
    assert world.alter(upsertion("carol", "c-pw")) == {"carol": 0}
    return world


@pytest.mark.parametrize(("mechanism", "other"), [(SHA256, SHA512), (SHA512, SHA256)])
@pytest.mark.parametrize("name", ["dave", "CN=dave,O=2C", "dävé"])
def test_a_stored_user_logs_in_with_its_password_and_mechanism(world, mechanism, other, name):
    world.alter(upsertion(name, "pä,ss=", mechanism))
    world.restart()
    assert world.dial(SaslCredentials(mechanism, name, "pä,ss=")).principal == f"User:{name}"
    assert not world.accepts(SaslCredentials(mechanism, name, "pass"))
    assert not world.accepts(SaslCredentials(other, name, "pä,ss="))


def test_a_change_applies_to_new_and_unfinished_logins(world):
    earlier, unfinished = world.dial(CAROL), world.dial()
    login = unfinished.begin(CAROL, 2)
    world.alter(upsertion("carol", "new"))
    assert unfinished.step(login.request).error_code == ErrorCode.SASL_AUTHENTICATION_FAILED
    assert not world.accepts(CAROL)
    assert world.accepts(SaslCredentials(SHA256, "carol", "new"))
    assert world.alter(deletions=[DELETION]) == {"carol": 0}
    assert not world.accepts(SaslCredentials(SHA256, "carol", "new"))
    assert earlier.is_served()


def test_an_overheard_login_cannot_be_repeated(world):
    one, other = world.dial(), world.dial()
    login = one.begin(CAROL, 1)
    other.begin(CAROL, 1)
    other.ask(login.request)
    login.answered(one.ask(login.request), is_renewal=False)
    assert [client.step(login.request).error_code for client in (one, other)] == [0, 58]


def test_users_fail_independently(world):
    unknown = ScramCredentialDeletion(name="mechanism", mechanism=3)
    changes = [
        upsertion("", "x"),
        upsertion("few", "x", iterations=4095),
        upsertion("many", "x", iterations=16385),
    ]
    changes += [upsertion("salt", "x", salt=bytes(1025)), upsertion("carol", "x"), upsertion("fine", "x")]
    results = world.alter(
        *changes, deletions=[DELETION, unknown, ScramCredentialDeletion(name="absent", mechanism=1)]
    )
    assert results == {
        "": 93,
        "few": 93,
        "many": 93,
        "salt": 93,
        "carol": 92,
        "mechanism": 33,
        "absent": 91,
        "fine": 0,
    }
    assert world.accepts(CAROL)


@pytest.mark.parametrize(("start_ms", "codes"), [(5_000, [0]), (11_000, [])])
def test_a_starting_broker_delays_a_login_and_never_refuses_it(world, start_ms, codes):
    world.node.router.is_holding = True
    client = world.dial()
    client.send(client.begin(CAROL, 1).request)
    world.wait(start_ms)
    assert not client.sent
    world.node.router.open(world.now)
    world.wait(100)
    assert [one.error_code for one in client.answers().values()] == codes
    assert (client.closed is None) == bool(codes)


def test_initial_users_are_stored_only_while_there_are_none():
    world = SaslWorld()
    world.pairs["sasl.scram.initial.users"] = (
        f"{SHA256}=[name=carol,password=c-pw], {SHA512}=[name=dave,password=d]"
    )
    world.restart()
    assert world.accepts(CAROL)
    world.alter(deletions=[DELETION])
    world.restart()
    assert not world.accepts(CAROL)
    assert world.accepts(SaslCredentials(SHA512, "dave", "d"))
