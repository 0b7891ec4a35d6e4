"""SASL settings and --add-scram are honoured, or refused without showing a secret."""

from base64 import b64encode

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from rafka.core.config.settings import Settings
from rafka.core.errors import ConfigError
from rafka.core.security.sasl.credentials import parse_add_scram
from rafka.core.security.sasl.scram import SCRAM_MECHANISMS
from rafka.core.security.sasl.settings import check_sasl, sasl_listeners
from tests.core.metadata.world import Chance

BASE = {
    "listeners": "A://h:1,B://h:2",
    "listener.security.protocol.map": "A:SASL_PLAINTEXT,B:SASL_PLAINTEXT,C:PLAINTEXT",
}
CLUSTER = {"process.roles": "broker,controller", "node.id": "1", "controller.listener.names": "B"}
OAUTH = {"sasl.enabled.mechanisms": "OAUTHBEARER", "sasl.oauthbearer.jwks.endpoint.url": "file:/keys"}


def test_a_mechanisms_value_wins_over_its_listeners_and_the_general_one():
    pairs = {
        "connections.max.reauth.ms": "1",
        "listener.name.a.connections.max.reauth.ms": "2",
        "listener.name.A.SCRAM-SHA-512.connections.max.reauth.ms": "3",
        "listener.name.b.sasl.enabled.mechanisms": "scram-sha-512",
    }
    listeners = sasl_listeners(Settings.from_pairs(BASE | pairs)).values()
    assert [[one.reauth_ms for one in listener.mechanisms.values()] for listener in listeners] == [
        [2, 3],
        [1],
    ]


@pytest.mark.parametrize(
    ("pairs", "words"),
    [
        ({"sasl.enabled.mechanisms": "PLAIN,NTLM"}, "NTLM is not supported"),
        ({"listener.name.a.ntlm.sasl.jaas.config": "planted"}, "NTLM is not supported"),
        ({"sasl.enabled.mechanisms": "GSSAPI"}, "needs a keytab"),
        ({"sasl.kerberos.principal.to.local.rules": "RULE:[1:$2]"}, "may use only"),
        ({"sasl.kerberos.principal.to.local.rules": "RULE:a/b/"}, "neither DEFAULT"),
        ({"sasl.enabled.mechanisms": "PLAIN"}, "PLAIN has no users"),
        ({"sasl.jaas.config": "com.example.Ldap required password=planted;"}, "ScramLoginModule"),
        ({"sasl.server.callback.handler.class": "com.example.Ldap"}, "no classes"),
        ({"sasl.enabled.mechanisms": "OAUTHBEARER"}, "unsigned tokens"),
        (OAUTH, "any issuer"),
        (OAUTH | {"sasl.oauthbearer.expected.issuer": "i"}, "any audience"),
        ({"sasl.oauthbearer.jwks.endpoint.url": "https://user:planted@host/"}, "password"),
        ({"listeners": "C://h:1", "sasl.enabled.mechanisms": "PLAIN"}, "no listener has SASL"),
        ({"listener.name.c.sasl.enabled.mechanisms": "PLAIN"}, "C has no SASL"),
        ({"sasl.scram.initial.user": "planted"}, "did you mean sasl.scram.initial.users"),
        ({"sasl.jaas.config": "PlainLoginModule required user_a=planted;"}, "no enabled mechanism"),
        (CLUSTER, "needs a login"),
        (CLUSTER | {"sasl.mechanism.controller.protocol": "PLAIN"}, "does not offer"),
        *(
            ({"sasl.scram.initial.users": text}, words)
            for text, words in {
                "planted": "mechanism must be",
                "SCRAM-SHA-256=name=a,password=planted": "brackets",
                "SCRAM-SHA-256=[name=a,password=x,planted]": "field 3",
                "SCRAM-SHA-256=[password=planted]": "a name is needed",
                "SCRAM-SHA-256=[name=a,password=planted,iterations=1]": "from 4096",
                "SCRAM-SHA-256=[name=a,saltedpassword=planted]": "needs its salt",
            }.items()
        ),
    ],
)
def test_a_refusal_names_its_cause(pairs, words):
    with pytest.raises(ConfigError, match=words) as error:
        check_sasl(Settings.from_pairs(BASE | pairs), Chance())
    assert "planted" not in str(error.value)


@settings(max_examples=20, deadline=None)
@given(st.text(st.characters(exclude_characters='"', codec="utf-8"), min_size=1))
def test_a_password_and_its_salted_form_give_one_credential(text):
    salted = b64encode(SCRAM_MECHANISMS["SCRAM-SHA-256"].salted_password(text, b"a", 4096)).decode()
    one, other = (
        parse_add_scram(f'SCRAM-SHA-256=[name="{text}", salt=YQ==,{secret}]', Chance())
        for secret in (f'password="{text}"', f"saltedpassword={salted}")
    )
    assert (one, one.name) == (other, text)


def test_a_shared_login_module_applies_to_its_own_mechanism():
    pairs = {
        "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256",
        "sasl.jaas.config": "PlainLoginModule required user_a=b;",
    }
    listener = sasl_listeners(Settings.from_pairs(BASE | CLUSTER | pairs))["B"]
    assert [one.passwords for one in listener.mechanisms.values()] == [{"a": "b"}, {}]
