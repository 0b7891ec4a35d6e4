"""The client's mechanisms, against the example of RFC 7677 and against brokers that misbehave."""

from base64 import b64decode

import pytest

from rafka.core.errors import LoginRefused
from rafka.core.security.sasl.client import OAuthBearerClient, SaslCredentials, ScramClient
from rafka.core.security.sasl.scram import SCRAM_MECHANISMS

NONCE = b"r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0"
SALT = b"W22ZaJ0SNY7soEsUEjb6gQ=="
CHALLENGE = NONCE + b",s=" + SALT + b",i=4096"
PROOF = b"dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="


@pytest.fixture
def client():
    return ScramClient(SaslCredentials("SCRAM-SHA-256", "user", "pencil"), "rOprNGfwEbeRWgbNEkqO")


def test_scram_gives_the_messages_of_the_rfc(client):
    assert client.first() == b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO"
    assert client.respond(CHALLENGE) == b"c=biws," + NONCE + b",p=" + PROOF
    assert client.respond(b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=") is None


def test_only_the_right_proof_is_valid(client):
    scram = SCRAM_MECHANISMS["SCRAM-SHA-256"]
    key = scram.stored_key(scram.salted_password("pencil", b64decode(SALT), 4096))
    signed = b",".join((client.first()[3:], CHALLENGE, b"c=biws", NONCE))
    proofs = [b64decode(PROOF), bytes(32), b""]
    assert [scram.is_valid_proof(key, signed, proof) for proof in proofs] == [True, False, False]


@pytest.mark.parametrize(
    ("old", "new"),
    [(b"rOpr", b"xxxx"), (b"4096", b"1"), (b"4096", b"999999999"), (SALT, b"!"), (CHALLENGE, b"")],
)
def test_a_bad_challenge_gets_no_proof(client, old, new):
    with pytest.raises(LoginRefused):
        client.respond(CHALLENGE.replace(old, new))


@pytest.mark.parametrize("final", [b"", b"v=" + PROOF, b"e=invalid-proof"])
def test_a_broker_must_prove_that_it_has_the_credential(client, final):
    client.respond(CHALLENGE)
    with pytest.raises(LoginRefused):
        client.respond(final)


def test_a_name_is_escaped_and_a_delegation_token_is_marked():
    credentials = SaslCredentials("SCRAM-SHA-512", "a=b,c", "hmac", (("tokenauth", "true"),))
    assert ScramClient(credentials, "x").first() == b"n,,n=a=3Db=2Cc,r=x,tokenauth=true"


def test_a_refused_bearer_token_is_acknowledged_once():
    client = OAuthBearerClient(SaslCredentials("OAUTHBEARER", "", "t", (("pool", "p"),)))
    assert client.first() == b"n,,\1auth=Bearer t\1pool=p\1\1"
    assert client.respond(b'{"status":"invalid_token"}') == b"\1"
    with pytest.raises(LoginRefused, match="invalid_token"):
        client.respond(b"")
