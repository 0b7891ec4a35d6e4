"""Security properties: their dialects, their overrides and their refusals."""

from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from rafka.client import Admin, ClientSecurity, make_admin
from rafka.client.security import export
from rafka.client.security import properties as names
from rafka.client.settings import SecurityOptions
from rafka.core.config.properties import read_properties
from rafka.core.errors import ConfigError

SASL = {"security.protocol": "sasl_ssl", "sasl.mechanisms": "plain"}
LOGIN = SASL | {"sasl.username": "alice", "sasl.password": "hunter2"}
OAUTH = SASL | {"sasl.mechanisms": "OAUTHBEARER"}
CLIENT = OAUTH | {names.CLIENT_ID: "app", names.CLIENT_SECRET: "hunter2"}


def test_every_keyword_is_a_property():
    keywords = SecurityOptions.__annotations__.keys() - {"security"}
    assert len(names.translate(dict.fromkeys(keywords, "x"))) == len(keywords)


@given(st.text(st.characters(codec="utf-8", exclude_characters="\0"), min_size=1))
def test_any_password_survives_every_dialect(password):
    security = ClientSecurity(LOGIN, {"sasl.password": password})
    java = read_properties(export.java_file(security, "a:1"))
    for written in (java, export.librdkafka_properties(security), export.kafka_python_keywords(security)):
        assert ClientSecurity(written).properties[names.PASSWORD] == password


def test_javas_oauth_options_are_librdkafkas_properties():
    jaas = "OAuthBearerLoginModule required clientId=app clientSecret=hunter2 extension_pool='a,b' ssl.truststore.location=ca;"
    own = CLIENT | {names.EXTENSIONS: r"pool=a\,b", "https.ca.location": "ca"}
    assert names.translate(OAUTH | {names.JAAS: jaas}) == names.translate(own)


def test_a_later_source_drops_what_it_replaces():
    assert ClientSecurity(LOGIN, {"security_protocol": "SSL"}).properties == {names.PROTOCOL: "SSL"}
    assert names.PASSWORD not in ClientSecurity(LOGIN, OAUTH | {names.BEARER: "t"}).properties


@pytest.mark.parametrize(
    ("settings", "words"),
    [
        ({"sasl.password": "hunter2"}, "PLAINTEXT: does not use sasl.password"),
        (
            LOGIN | {"security.protocol": "SASL_PLAINTEXT", "ssl.key.password": "hunter2"},
            "set it to SASL_SSL or SSL",
        ),
        ({"security.protocol": "SASL_SSL sasl.password=hunter2"}, "not supported"),
        ({"security.protocol": "SASL_SSL"}, "sasl.mechanism=: a value is required"),
        (SASL | {"sasl.mechanisms": "NTLM"}, "NTLM: not supported"),
        (SASL, "needs sasl.username"),
        (SASL | {"sasl.pasword": "hunter2"}, "did you mean sasl.password"),
        (
            SASL | {names.JAAS: "a.IAMLoginModule required password=hunter2;"},
            "a.IAMLoginModule is not supported",
        ),
        (LOGIN | {names.JAAS: "PlainLoginModule required password=x;"}, "contradicts"),
        (LOGIN | {"sasl.password": b"hunter2"}, "pass a str"),
        (LOGIN | {"sasl.tokenauth": True}, "PLAIN: does not use sasl.tokenauth"),
        (LOGIN | {"ssl.crl.location": "x"}, "ssl.crl.location"),
        (LOGIN | {"enable.ssl.certificate.verification": False}, "not supported"),
        (LOGIN | {"ssl.ca.location": "missing.pem"}, "missing.pem: No such file"),
        (OAUTH, "needs sasl.oauthbearer.token or"),
        (OAUTH | {names.BEARER: "hunter2", names.EXTENSIONS: "auth=x"}, "extensions"),
        (CLIENT | {names.ENDPOINT: "https://app:hunter2@localhost/"}, "endpoint.url"),
    ],
)
def test_a_setting_that_cannot_be_honoured_is_refused_without_the_password(settings, words):
    with pytest.raises(ConfigError, match=words) as caught:
        Admin("127.0.0.1:1", security=settings)
    assert "hunter2" not in str(caught.value)


def test_no_repr_and_no_unknown_keyword_shows_a_password():
    assert "hunter2" not in repr(make_admin("a:1", {"security": LOGIN}).settings)
    with pytest.raises(ConfigError, match=r"password=\[hidden\]"):
        make_admin("a:1", {"password": "hunter2"})


@given(st.dictionaries(st.sampled_from([*names.NAMES, *names.FIXED, names.JAAS]), st.text(), max_size=2))
def test_any_properties_are_accepted_or_refused(more):
    with suppress(ConfigError):
        assert ClientSecurity(LOGIN, more).protocol
