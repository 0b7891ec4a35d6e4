"""Bearer tokens: signatures, claims, and keys that change."""

import json
from base64 import urlsafe_b64encode

import pytest
from joserfc import jwk, jwt

from rafka.core.security.sasl.jwt import FRESH_NS, JwtValidator, signature_keys
from rafka.core.security.sasl.login import LoginDeferred, LoginFailure, Subject
from rafka.core.security.sasl.server import OAuthBearerServer
from rafka.core.security.sasl.settings import JwtSettings
from rafka.core.types import Now

NOW = Now(0, 1_000_000)
CLAIMS = {"iss": "issuer", "aud": "kafka", "email": "alice", "iat": 900, "exp": 1100}
KEY = jwk.ECKey.generate_key("P-256", {"kid": "one"})


def jwks(*keys):
    return json.dumps({"keys": [key.as_dict() for key in keys]})


def validator_of(*keys):
    validator = JwtValidator(JwtSettings("issuer", ("other", "kafka"), "email", 30))
    validator.update(jwks(*keys), NOW)
    return validator


def token(key=KEY, alg="ES256", header=(), **claims):
    kept = {name: claim for name, claim in (CLAIMS | claims).items() if claim is not None}
    return jwt.encode({"alg": alg, "kid": key.kid, **dict(header)}, kept, key, algorithms=[alg])


def test_the_key_id_chooses_the_key():
    rsa = jwk.RSAKey.generate_key(2048, {"kid": "two"})
    for signed in (
        token(),
        token(rsa, "RS256", {"x5c": ["A" * 2000]}),
        token(rsa, "PS512", aud=["web", "kafka"]),
    ):
        assert validator_of(KEY, rsa).validate(signed, NOW) == Subject("User:alice", expires_ms=1_100_000)


def test_a_token_that_has_just_expired_lasts_for_the_rest_of_the_tolerance():
    assert validator_of(KEY).validate(token(exp=971, nbf=1030), NOW).expires_ms == 1_001_000


@pytest.mark.parametrize(
    ("claims", "reason"),
    [
        ({"exp": 970}, "expired"),
        ({"exp": None}, "claim exp"),
        ({"exp": "1100"}, "claim exp"),
        ({"iat": None}, "claim iat"),
        ({"nbf": 1031}, "not valid yet"),
        ({"iss": "issuer/"}, "issuer is 'issuer/'"),
        ({"aud": "kafka2"}, "audience is 'kafka2'"),
        ({"aud": None}, "audience"),
        ({"email": "a\nb"}, "claim email"),
    ],
)
def test_a_wrong_claim_is_named(claims, reason):
    with pytest.raises(LoginFailure, match=reason):
        validator_of(KEY).validate(token(**claims), NOW)


def test_only_the_issuers_asymmetric_keys_count():
    own, shared = (
        jwk.ECKey.generate_key("P-256", {"kid": "one"}),
        jwk.OctKey.generate_key(256, {"kid": "one"}),
    )
    unsigned = urlsafe_b64encode(b'{"alg": "none"}').decode() + f".{token().split('.')[1]}."
    for forged in (unsigned, token(shared, "HS256"), token(own, header={"jwk": own.as_dict(private=False)})):
        with pytest.raises(LoginFailure, match="sign"):
            validator_of(KEY, shared).validate(forged, NOW)


def test_unusable_keys_do_not_spoil_the_others():
    members = [{"kty": "future"}, 7, KEY.as_dict() | {"use": "enc"}, KEY.as_dict()]
    assert len(signature_keys(json.dumps({"keys": members}))) == 1


def test_an_unknown_key_id_waits_for_one_fetch():
    validator, new = validator_of(KEY), jwk.ECKey.generate_key("P-256", {"kid": "new"})
    later = Now(FRESH_NS, NOW.wall)
    with pytest.raises(LoginDeferred):
        validator.validate(token(new), later)
    assert validator.wants_keys
    validator.update(jwks(new), later)
    assert validator.validate(token(new), later)
    with pytest.raises(LoginFailure, match="key id"):
        validator.validate(token(), later)
    assert not validator.wants_keys


def test_an_invalid_token_gets_a_challenge_and_no_second_try():
    valid = f"n,a=alice,\1host=h\1auth=bearer {token()}\1trace=1\1\1".encode()
    server = OAuthBearerServer(validator_of(KEY).validate)
    assert server.evaluate(valid, NOW)[1].principal == "User:alice"
    with pytest.raises(LoginFailure, match="authorization id"):
        server.evaluate(valid.replace(b"a=alice", b"a=admin"), NOW)
    assert server.evaluate(b"n,,\1auth=Bearer x\1\1", NOW) == (b'{"status":"invalid_token"}', None)
    with pytest.raises(LoginFailure):
        server.evaluate(valid, NOW)
