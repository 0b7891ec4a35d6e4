"""`rafka user revoke` ends the sessions of the console and the streams of the HTTP API, although the password holds."""

import json

import pytest
from click.testing import CliRunner

import rafka.testing
from rafka.cli.main import rafka as command
from rafka.client import Admin, BrokerError, ClientSecurity
from rafka.core.metadata.credentials import scram_users
from rafka.web.clients import ClusterAccess
from rafka.web.rest.app import rest_app
from tests.cli.process import until
from tests.web.console.support import console_of
from tests.web.support import served

STREAM = "/v3/clusters/-/topics/t/records:stream"


@pytest.fixture(scope="module")
def broker():
    with rafka.testing.broker(secure=True, topics={"t": 1}) as running:
        yield running


@pytest.fixture(scope="module")
def access(broker):
    return ClusterAccess(broker.bootstrap, ClientSecurity(broker.client_settings()))


@pytest.fixture(scope="module")
def run(broker, tmp_path_factory):
    path = tmp_path_factory.mktemp("admin") / "admin.properties"
    path.write_text("".join(f"{name}={text}\n" for name, text in broker.client_settings().items()))

    def run(line, code=0):
        result = CliRunner().invoke(command, [*line.split(), "--command-config", str(path)])
        assert result.exit_code == code, result.output
        return result.output

    return run


def test_a_session_of_the_console_ends_and_a_new_one_works(broker, access, run):
    broker.create_user("ann", "secret")
    with console_of(broker, access=access, needs_login=True) as login:
        for _ in range(2):
            page = login.go("/topics").press("Log in", user="ann", password="secret")
            assert "Log out ann" in page.go("/topics").forms
            assert run("user revoke ann") == "revoked ann\n"
            until(lambda page=page: page.go("/topics").url.path == "/login", "the session has ended")


@pytest.mark.parametrize("verb", ["revoke", "delete"])
def test_a_stream_ends_before_the_next_record(broker, access, run, verb):
    broker.create_user(verb, "secret")
    run(f"acl add --for {verb} read t")
    with served(rest_app(access, None)) as http, http.stream("GET", STREAM, auth=(verb, "secret")) as stream:
        lines = stream.iter_lines()
        assert next(lines).startswith("id:")
        run(f"user {verb} {verb}")
        broker.produce("t", "too late")
        event, data = [line for line in lines if line.startswith(("event:", "data:"))]
    assert event == "event: error"
    assert json.loads(data.removeprefix("data: "))["error_code"] == 40101


def test_an_administrator_revokes_itself_and_forgets_it(run):
    assert run("user revoke User:admin").endswith("revoked User:admin\n")
    assert json.loads(run("user revoke admin --forget --json")) == {"user": "admin", "revoked": False}


def test_the_admin_client_revokes_and_forgets(broker, run):
    with Admin(broker.bootstrap, security=ClientSecurity(broker.client_settings())) as admin:
        admin.revoke_user("bea")
        assert "warning" not in run("user revoke bea --forget")
        admin.revoke_user("User:admin")
        admin.revoke_user("admin", forget=True)
        assert "User:admin had no revocation" in run("user revoke admin --forget")
        with pytest.raises(BrokerError, match="Name one user"):
            admin.revoke_user("User:*")


def test_a_name_that_nobody_knows_is_pointed_out(run):
    assert "User:anne had no revocation: check the name" in run("user revoke anne --forget")
    assert "User:anne had no SCRAM credential, delegation token or open connection" in run("user revoke anne")
    assert "warning" not in run("user revoke anne --forget")


def test_a_deletion_names_what_nodes_of_apache_kafka_leave_of_the_user(broker, run, monkeypatch):
    for name in ("first", "second"):
        run(f"user create {name} --generate")
    run("user token create --owner first")
    assert run("user delete first") == "deleted first\n"
    token = json.loads(run("user token create --owner second --json"))["id"]
    monkeypatch.setattr(scram_users, "token_removals", lambda *_: [])
    monkeypatch.setattr("rafka.client.capabilities.is_rafka", lambda _: False)
    output = run("user delete second", 3)
    assert "broker 1 keeps open connections" in output
    assert f"token {token} is still valid" in output


@pytest.mark.parametrize("line", ["user revoke late", "user password late --generate"])
def test_a_revocation_that_a_broker_has_not_confirmed_is_no_success(broker, run, monkeypatch, line):
    broker.create_user("late")
    monkeypatch.setattr("rafka.cli.user.revoke._unconfirmed", lambda *_: [1])
    assert "broker 1 has not confirmed" in run(line, 3)
