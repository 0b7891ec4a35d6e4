"""The registry and the HTTP API act as their callers, on a broker with TLS, SASL and ACLs."""

import json
import signal
import ssl
from contextlib import closing

import httpx2
import pytest
from click.testing import CliRunner

import rafka.testing
from rafka.cli.main import rafka as command
from rafka.client import ClientSecurity
from rafka.testing.issuer import Issuer
from rafka.tls.authority import init_directory
from rafka.web import clients
from rafka.web.clients import ClusterAccess
from rafka.web.registry.client import RegistryClient
from rafka.web.rest.app import rest_app
from tests.cli.process import Background
from tests.web.registry.support import code, ok
from tests.web.support import served

TOPICS = "/v3/clusters/-/topics"
RECORD = {"value": {"type": "STRING", "data": "x"}}


@pytest.fixture(scope="module")
def broker():
    with rafka.testing.broker(secure=True, topics={"open": 1, "read-only": 1, "hidden": 1}) as running:
        yield running


@pytest.fixture(scope="module")
def config(broker, tmp_path_factory):
    path = tmp_path_factory.mktemp("admin") / "admin.properties"
    path.write_text("".join(f"{name}={text}\n" for name, text in broker.client_settings().items()))
    return str(path)


@pytest.fixture(scope="module")
def user(broker, config):
    """Creates a user, runs commands in which {} is its name, and returns its login."""

    def create(name, *lines):
        broker.create_user(name, f"{name}:pä ss")
        for line in lines:
            result = CliRunner().invoke(command, [*line.format(name).split(), "--command-config", config])
            assert result.exit_code == 0, result.output
        return name, f"{name}:pä ss"

    return create


@pytest.fixture(scope="module")
def registry(broker, config, tmp_path_factory):
    """`rafka registry` with HTTPS: its URL, and a context that trusts it."""
    tls = init_directory(str(tmp_path_factory.mktemp("tls")))
    words = "--listen", "0", "--tls-cert", str(tls.server), "--command-config", config
    with Background(broker, "registry", *words) as process:
        line = process.stdout.readline()
        assert line, process.stderr.read()
        yield line.split()[-1], ssl.create_default_context(cafile=tls.ca)
        process.send_signal(signal.SIGTERM)
        assert (process.wait(), process.stderr.read()) == (0, "")


@pytest.fixture(scope="module")
def access(broker):
    return ClusterAccess(broker.bootstrap, ClientSecurity(broker.client_settings()))


@pytest.fixture(scope="module")
def http(access, registry):
    with served(
        rest_app(access, RegistryClient(registry[0], tls=registry[1]), forwards_login=True)
    ) as client:
        yield client


@pytest.mark.parametrize(
    "header", ["", "Basic ?", "Basic YWRtaW46d3Jvbmc=", "Basic YQA6Yg==", "Bearer wrong"]
)
def test_a_missing_or_wrong_login_is_refused(http, header):
    response = http.get(TOPICS, headers={"authorization": header})
    assert (response.status_code, response.headers["www-authenticate"][:5]) == (401, "Basic")


def test_the_callers_acls_apply(http, user):
    auth = user("alice", "acl add --for {} produce open", "acl add --for {} read read-only")
    assert [one["topic_name"] for one in ok(http.get(TOPICS, auth=auth))["data"]] == ["open", "read-only"]
    reports = [
        http.post(f"{TOPICS}/{name}/records", json=RECORD, auth=auth)
        for name in ("hidden", "read-only", "open")
    ]
    assert [one.json()["error_code"] for one in reports] == [40301, 40301, 200]
    assert code(http.get(f"{TOPICS}/open/records", auth=auth)) == 40301
    assert '"error_code":40301' in http.get(f"{TOPICS}/open/records:stream", auth=auth).text
    assert code(http.delete(f"{TOPICS}/open", auth=auth)) == 40301


def test_acls_are_added_listed_and_deleted_by_those_who_may(http, broker, user):
    admin, eve = ("admin", broker.client_settings()["sasl.password"]), user("eve")
    path, types = "/v3/clusters/-/acls", {"resource_type": "TOPIC", "pattern_type": "LITERAL"}
    rule = types | {
        "resource_name": "open",
        "principal": "User:eve",
        "host": "*",
        "operation": "READ",
        "permission": "ALLOW",
    }
    assert code(http.post(path, json=rule, auth=eve)) == 40301
    for mistake in ({"host": ""}, {"operation": "ANY"}, {"permission": "perhaps"}):
        assert http.post(path, json=rule | mistake, auth=admin).status_code in (400, 422)
    link = http.post(path, json=rule, auth=admin).headers["location"]
    (listed,) = ok(http.get(link, auth=admin))["data"]
    assert rule.items() <= listed.items()
    assert ok(http.get(f"{TOPICS}/open/records", auth=eve))
    assert code(http.delete(path, auth=admin)) == code(http.delete(link + "&principle=x", auth=admin)) == 400
    assert ok(http.delete(link, auth=admin))["data"] == [listed]
    assert code(http.get(f"{TOPICS}/open/records", auth=eve)) == 40301


def test_the_callers_quota_applies(http, user):
    auth = user(
        "quick", "acl add --for {} create q --prefix", "quota set --user {} controller_mutation_rate=0.001"
    )
    assert ok(http.post(TOPICS, json={"topic_name": "q1"}, auth=auth))
    assert code(http.post(TOPICS, json={"topic_name": "q2"}, auth=auth)) == 429


def test_a_revoked_login_ends_with_its_connections(http, user, monkeypatch):
    auth = user("leaver")
    ok(http.get(TOPICS, auth=auth))
    user("other", "user delete leaver")
    monkeypatch.setattr(clients, "LOGIN_S", 0)
    assert code(http.get(TOPICS, auth=auth)) == 40101


def test_the_rights_on_its_topic_are_the_rights_on_a_registry(http, access, registry, user):
    may_produce = "acl add --for {} produce open"
    writer = user("writer", may_produce, "acl add --for {} read,write _schemas")
    reader, outsider = (
        user("reader", may_produce, "acl add --for {} read _schemas"),
        user("outsider", may_produce),
    )

    def produce(api, auth, kind):
        record = {"value": {"type": "AVRO", "schema": json.dumps(kind), "data": 1}}
        return api.post(f"{TOPICS}/open/records", json=record, auth=auth).json()["error_code"]

    assert [produce(http, auth, "int") for auth in (writer, reader, outsider)] == [200, 200, 40301]
    assert produce(http, reader, "long") == 40301
    url = str(httpx2.URL(registry[0], username=writer[0], password=writer[1]))
    with served(rest_app(access, RegistryClient(url, tls=registry[1]), allows_anonymous=True)) as lending:
        assert produce(lending, None, "long") == 200
    with served(rest_app(access, RegistryClient(url))) as distrusting:
        assert produce(distrusting, writer, "long") == 502


def test_each_tenant_has_its_own_schemas_and_its_topics_check_against_them(http, user):
    ann, bob = (user(name, "tenant create {0} --admin {0}") for name in ("ann", "bob"))
    checked = {"topic_name": "t", "configs": [{"name": "confluent.value.schema.validation", "value": True}]}
    for auth, kind in ((ann, '"float"'), (bob, '"double"')):
        ok(http.post(TOPICS, json=checked, auth=auth))
        values = {"type": "BINARY", "data": "AAAAAAE="}, {"type": "AVRO", "schema": kind, "data": 0.5}
        before, after = (
            ok(http.post(f"{TOPICS}/t/records", json={"value": one}, auth=auth)) for one in values
        )
        assert "schema id 1, which is not registered" in before["message"]
        assert after["value"]["schema_id"] == 1
        assert ok(http.get(f"{TOPICS}/t/records", auth=auth))["data"][0]["value"]["data"] == 0.5


def test_a_bearer_token_is_passed_to_the_broker():
    with closing(Issuer({})) as issuer:
        settings = issuer.broker_settings() | {
            "sasl.enabled.mechanisms": "SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER",
            "listener.name.sasl_ssl.oauthbearer.sasl.jaas.config": "OAuthBearerLoginModule required;",
        }
        with (
            rafka.testing.broker(secure=True, settings=settings, topics={"t": 1}) as broker,
            served(
                rest_app(ClusterAccess(broker.bootstrap, ClientSecurity(broker.client_settings())))
            ) as http,
        ):
            tokens = issuer.token("admin"), issuer.token("guest"), "x"
            responses = [
                http.get(f"{TOPICS}/t", headers={"authorization": f"Bearer {one}"}) for one in tokens
            ]
    assert [one.status_code for one in responses] == [200, 403, 401]


@pytest.mark.parametrize(
    ("words", "advice"),
    [
        ("registry", "--anonymous"),
        ("http", "--anonymous"),
        ("http --registry http://a:secret/x@localhost", "percent-encoded"),
    ],
)
def test_an_unsafe_start_is_refused(broker, monkeypatch, words, advice):
    monkeypatch.setattr("rafka.web.serving.is_loopback", lambda _: False)
    result = CliRunner().invoke(command, [*words.split(), "--listen", "0", "-b", broker.bootstrap])
    assert advice in result.output
    assert "secret" not in result.output
