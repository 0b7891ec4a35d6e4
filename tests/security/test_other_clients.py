"""Six client libraries with each mechanism over TLS, and Kafka's tools with SASL, against Rafka."""

import asyncio
import json
import re
import ssl
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import NamedTuple

import aiokafka
import confluent_kafka
import kafka
import pytest
from aiokafka.abc import AbstractTokenProvider as AsyncTokenProvider
from kafka.net.sasl.oauth import AbstractTokenProvider

from rafka.client import ClientSecurity
from rafka.client.security.export import java_properties
from tests.clients.support import PATIENCE
from tests.jvm.support import FLAGS, LOGGING, driver, run, tool
from tests.matrix.support import go_program, js_program, needs
from tests.security.support import MECHANISMS, PASSWORD

pytestmark = pytest.mark.timeout(600)
CERTIFICATE = ""
WAYS = [*MECHANISMS, CERTIFICATE]
PASSWORD_WAYS = MECHANISMS[:3]


class Login(NamedTuple):
    address: str
    topic: str
    ca: str
    mechanism: str = ""
    user: str = ""
    secret: str = ""
    keystore: str = ""
    delegated: bool = False


@pytest.fixture
def site(rafka_site):
    return rafka_site


def login(site, mechanism, secret=None):
    if mechanism == CERTIFICATE:
        return Login(site.mutual, site.topic(), str(site.tls.ca), keystore=str(site.tls.client("alice")))
    right = site.issuer.token("alice") if mechanism == "OAUTHBEARER" else PASSWORD
    return Login(site.address, site.topic(), str(site.tls.ca), mechanism, "alice", secret or right)


def check_program(command, accepted, error, given=""):
    """The program tries the accepted logins, and then a wrong password with each mechanism that has one."""
    done = run(command, given=given)
    lines = done.stdout.splitlines()
    assert lines[:accepted] == ["hello"] * accepted, done.stderr
    assert [error in line for line in lines[accepted:]] == [True] * len(PASSWORD_WAYS), lines


def check_json_program(site, command, error, *more):
    logins = [*(login(site, way) for way in WAYS), *more]
    wrong = [login(site, way, "wrong") for way in PASSWORD_WAYS]
    check_program(command, len(logins), error, json.dumps([one._asdict() for one in logins + wrong]))


def delegated(site, token_id, hmac):
    return java_properties(
        ClientSecurity(site.login("SCRAM-SHA-256", token_id, hmac), {"sasl.tokenauth": True})
    )


@pytest.mark.matrix
@needs("go")
def test_franz_go(site):
    token = site.json("user token create")
    by_token = login(site, "SCRAM-SHA-512", token["hmac"])._replace(user=token["id"], delegated=True)
    check_json_program(site, [go_program(), "franz-go-logins"], "SASL_AUTHENTICATION_FAILED", by_token)


@pytest.mark.matrix
@needs("node", "npm")
def test_kafkajs(site):
    check_json_program(
        site, ["node", str(Path(js_program()).with_name("logins.js"))], "SASLAuthenticationError"
    )


@pytest.mark.jvm
def test_java(java, site):
    token = site.json("user token create")
    mutual = {"bootstrap.servers": site.mutual, "security.protocol": "SSL"} | site.tls.client_settings(
        "alice"
    )
    logins = [*map(site.java_login, MECHANISMS), mutual, delegated(site, token["id"], token["hmac"])]
    wrong = [site.java_login(way, password="wrong") for way in PASSWORD_WAYS]
    files = [site.file(one | {"group.id": site.topic()}) for one in logins + wrong]
    command = ["java", *FLAGS, LOGGING, site.java_option, "-cp", driver(), "Logins", *files]
    check_program(command, len(logins), "SaslAuthenticationException")


@pytest.mark.matrix
@pytest.mark.parametrize("way", WAYS)
def test_librdkafka(site, way):
    one = login(site, way)
    mutual = {
        "security.protocol": "SSL",
        "ssl.key.location": one.keystore,
        "ssl.certificate.location": one.keystore,
    }
    settings = (site.login(way) if way else mutual) | {
        "bootstrap.servers": one.address,
        "ssl.ca.location": one.ca,
    }
    producer = confluent_kafka.Producer(settings)
    producer.produce(one.topic, b"hello")
    assert producer.flush(PATIENCE) == 0
    own = {"group.id": one.topic, "auto.offset.reset": "earliest"}
    with closing(confluent_kafka.Consumer(settings | own)) as consumer:
        consumer.subscribe([one.topic])
        assert consumer.poll(PATIENCE).value() == b"hello"


def keywords(one, provider):
    """Return the arguments that kafka-python and aiokafka share."""
    context = ssl.create_default_context(cafile=one.ca)
    found = {"bootstrap_servers": one.address, "security_protocol": "SSL", "ssl_context": context}
    if one.keystore:
        context.load_cert_chain(one.keystore)
        return found
    return found | {
        "security_protocol": "SASL_SSL",
        "sasl_mechanism": one.mechanism,
        "sasl_plain_username": one.user,
        "sasl_plain_password": one.secret,
        "sasl_oauth_token_provider": provider,
    }


READING = {"auto_offset_reset": "earliest", "fetch_max_wait_ms": 50}


@pytest.mark.matrix
@pytest.mark.parametrize("way", WAYS)
def test_kafka_python(site, way):
    one = login(site, way)

    class Provider(AbstractTokenProvider):
        def token(self):
            return one.secret

    settings = keywords(one, Provider())
    with closing(kafka.KafkaProducer(**settings)) as producer:
        producer.send(one.topic, b"hello").get(PATIENCE)
    with closing(kafka.KafkaConsumer(one.topic, group_id=one.topic, **READING, **settings)) as consumer:
        assert next(consumer).value == b"hello"


@pytest.mark.matrix
@pytest.mark.parametrize("way", WAYS)
def test_aiokafka(site, way):
    one = login(site, way)

    class Provider(AsyncTokenProvider):
        async def token(self):
            return one.secret

    async def round_trip(settings):
        async with aiokafka.AIOKafkaProducer(**settings) as producer:
            await producer.send_and_wait(one.topic, b"hello")
        async with aiokafka.AIOKafkaConsumer(
            one.topic, group_id=one.topic, **READING, **settings
        ) as consumer:
            return await consumer.getone()

    assert asyncio.run(round_trip(keywords(one, Provider()))).value == b"hello"


# ---- Kafka's tools ---------------------------------------------------------------------------------------


def run_tool(site, name, line, config=None, **options):
    config = config or site.file(site.java_login())
    return tool(
        name, "--bootstrap-server", site.address, "--command-config", str(config), *line.split(), **options
    )


@pytest.mark.long
@pytest.mark.jvm
def test_kafka_configs_manages_scram_credentials(java, site):
    configs = partial(run_tool, site, "kafka.admin.ConfigCommand")
    erin = site.file(site.login("SCRAM-SHA-256", "erin", "secret"))
    configs("--user erin --alter --add-config SCRAM-SHA-256=[iterations=8192,password=secret]")
    assert "SCRAM-SHA-256=iterations=8192" in configs("--user erin --describe")
    site.run("topic list", config=erin)
    configs("--user erin --alter --delete-config SCRAM-SHA-256")
    assert "Authentication failed" in site.run("topic list", config=erin, code=1).stderr


@pytest.mark.jvm
def test_kafka_acls_manages_the_acls_that_rafka_acl_does(java, site):
    acls, bob = partial(run_tool, site, "AclCommand"), site.file(site.login("PLAIN", "bob"))
    producer = "--allow-principal User:bob --producer --topic shop. --resource-pattern-type prefixed"
    acls(f"--add {producer}")
    site.run("topic create shop.carts", config=bob)
    site.run("produce shop.carts x", config=bob)
    denial = site.json("acl add --for bob read shop.carts --deny --host 10.0.0.0/8")
    listed = acls("--list --topic shop.carts --resource-pattern-type match")
    assert "(principal=User:bob, host=10.0.0.0/8, operation=READ, permissionType=DENY)" in listed
    assert listed.count("permissionType=ALLOW") == 3
    acls(f"--remove --force {producer}")
    assert site.json("acl list shop.carts") == denial
    assert "not authorized" in site.run("produce shop.carts x", config=bob, code=1).stderr


@pytest.mark.jvm
def test_kafka_delegation_tokens_manages_a_token(java, site):
    tokens = partial(run_tool, site, "DelegationTokenCommand")
    made = tokens("--create --max-life-time-period -1 --renewer-principal User:bob")
    token_id, hmac = re.search(r"^(\S+) +(\S+==) +User:alice", made, re.MULTILINE).groups()
    job = site.file(delegated(site, token_id, hmac))
    site.run("produce", site.topic(), "x", config=job)
    assert token_id in tokens("--describe --owner-principal User:alice")
    bob = site.file(site.java_login("PLAIN", "bob"))
    assert "Completed renew" in tokens(f"--renew --renew-time-period -1 --hmac {hmac}", bob)
    tokens(f"--expire --expiry-time-period -1 --hmac {hmac}")
    assert "Authentication failed" in site.run("topic list", config=job, code=1).stderr


@pytest.mark.jvm
def test_the_console_clients_read_the_file_of_a_new_user(java, site, tmp_path):
    topic, file = site.topic(), tmp_path / "frank.properties"
    site.run("user create frank --password-file - -o", file, input='ü\\"Ⅸ')
    site.run("acl add --for frank produce", topic)
    site.run("acl add --for frank consume", topic, "--group", topic)
    run_tool(site, "ConsoleProducer", f"--topic {topic}", file, given="hello\n")
    reading = f"--topic {topic} --group {topic} --from-beginning --max-messages 1"
    assert "hello" in run_tool(site, "consumer.ConsoleConsumer", reading, file).splitlines()
