"""Bearer tokens: signatures, claims, and keys that change."""

import json
from base64 import urlsafe_b64encode

import pytest
from joserfc import jwk, jwt

from rafka.core.security.sasl.jwks import key_set
from rafka.core.security.sasl.jwt import FRESH_NS, GROUPS_MAX, JwtValidator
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
        assert validator_of(KEY, rsa).validate(signed, NOW) == Subject(
            "User:alice", expires_ms=1_100_000, issued_ms=900_000
        )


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
    assert len(key_set(json.dumps({"keys": members})).keys) == 1


def test_an_unusable_key_is_reported_once_and_named_when_a_token_needs_it():
    validator, document = validator_of(), json.dumps({"keys": [KEY.as_dict() | {"x": "AA"}]})
    ((key_id, reason),) = validator.update(document, NOW)
    assert (key_id, reason[:15], validator.update(document, NOW)) == ("one", "it is malformed", [])
    with pytest.raises(LoginFailure, match="unusable: it is malformed"):
        validator.validate(token(), NOW)


def test_a_key_may_be_spelled_loosely():
    rsa, validator = jwk.RSAKey.generate_key(2048, {"kid": "7"}), validator_of()
    member = rsa.as_dict(private=False)
    standard = member["n"].replace("-", "+").replace("_", "/")
    for changes in (
        {"n": member["n"] + "=="},
        {"n": f"{standard[:64]}\n{standard[64:]}=="},
        {"kid": 7, "alg": None, "use": "", "x5c": None, "x5u": "keys", "key_ops": []},
    ):
        assert not validator.update(json.dumps({"keys": [member | changes]}), NOW)
        assert validator.validate(token(rsa, "RS256"), NOW).principal == "User:alice"


@pytest.mark.parametrize("name", ["x5t", "x5t#S256", None])
def test_a_token_without_a_key_id_waits_for_a_fetch_too(name):
    old = [jwk.ECKey.generate_key("P-256", {"x5t": f"old{at}"}) for at in range(12 if name else 5)]
    new, later = jwk.ECKey.generate_key("P-256", {name: "new="} if name else {}), Now(FRESH_NS, NOW.wall)
    signed, validator = (
        jwt.encode({"alg": "ES256"} | ({name: "new"} if name else {}), CLAIMS, new),
        validator_of(*old),
    )
    with pytest.raises(LoginDeferred):
        validator.validate(signed, later)
    validator.update(jwks(*old), later)
    with pytest.raises(LoginFailure, match="no key id"):
        validator.validate(signed, later)
    validator.update(jwks(*old, new), later)
    assert validator.validate(signed, later).principal == "User:alice"


@pytest.mark.parametrize("name", ["山田\u3000太郎", "van\xa0Dam", "علی\u200cرضا"])
def test_a_name_may_have_the_spaces_and_joiners_of_any_script(name):
    assert validator_of(KEY).validate(token(email=name), NOW).principal == f"User:{name}"


@pytest.mark.parametrize(
    ("claim", "claims", "groups"),
    [
        ("groups", {}, ()),
        ("groups", {"groups": ["b", "a, c", "b"]}, ("Group:a, c", "Group:b")),
        ("groups", {"groups": "Domain Users"}, ("Group:Domain Users",)),
        ("groups", {"groups": "CN=a,OU=b,DC=c"}, ("Group:CN=a,OU=b,DC=c",)),
        *(("groups", {"groups": one}, None) for one in ("a,b", "a;b", '["a"]', "CN=a,DC=c,CN=b,DC=c", 7)),
        ("groups", {"groups": ["_tenant.acme.1.admins", "a"]}, ("Group:a",)),
        ("realm_access.roles", {"realm_access": {"roles": ["a"]}}, ("Group:a",)),
        ("realm_access.roles", {"realm_access": {}}, ()),
        ("https://example.com/roles", {"https://example.com/roles": ["a"]}, ("Group:a",)),
        ("realm_access.roles", {"realm_access": ["a"]}, None),
        ("groups", {"groups": [{"name": "a"}]}, None),
        ("groups", {"groups": list(map(str, range(GROUPS_MAX + 1)))}, None),
        ("groups", {"_claim_names": {"groups": "src1"}}, None),
        ("groups", {"hasgroups": True}, None),
        ("", {"groups": ["a"]}, None),
    ],
)
def test_groups_are_read_from_a_claim_or_are_unknown(claim, claims, groups):
    validator = JwtValidator(JwtSettings("issuer", (), "email", 30, claim))
    validator.update(jwks(KEY), NOW)
    assert validator.validate(token(**claims), NOW).groups == groups


@pytest.mark.parametrize(("delimiter", "claim"), [(",", "b, a,"), (" ", "a  b"), (";", ["a", "b"])])
def test_a_delimiter_splits_a_text_of_groups(delimiter, claim):
    validator = JwtValidator(JwtSettings("issuer", (), "email", 30, "groups", delimiter))
    validator.update(jwks(KEY), NOW)
    assert validator.validate(token(groups=claim), NOW).groups == ("Group:a", "Group:b")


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
