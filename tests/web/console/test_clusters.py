"""One console for several clusters."""

import re

import httpx2
import pytest
from click.testing import CliRunner

import rafka.testing
from rafka.cli.main import rafka as command
from rafka.cli.profile import store
from rafka.client import ClientSecurity
from rafka.web.clients import ClusterAccess
from rafka.web.console.settings import ConsoleSettings
from tests.web.console.support import commit, console_of


def test_no_link_or_form_leads_from_a_cluster_to_the_first(broker):
    broker.produce("far.dlq", '{"a": 1}')
    commit(broker, "far", {("far.dlq", 0): 0})
    far = ConsoleSettings(name="far", access=ClusterAccess(broker.bootstrap), timeout_ms=60_000)
    with console_of(broker, far, name="near") as console:
        waiting, seen = [console.links["far"], "/clusters/far/nothing"], set()
        while waiting:
            page = console.go(waiting.pop())
            assert page.status < 500, page.url
            for name, target in re.findall(r'([\w-]+)="(/[^"]*)"', page.html.replace('href="/">near', "")):
                assert target.startswith(("/clusters/far/", "/static/")), (page.url, target)
                if name == "href" and (path := target.partition("?")[0]) not in seen:
                    seen.add(path)
                    waiting += [target.replace("&amp;", "&")] * bool(not re.search("static|download", path))
        assert {"/clusters/far/group/settings", "/clusters/far/topics/far.dlq/0/0/why"} <= seen
        page = console.go("/clusters/far/group", id="far").press("Delete group").press("Delete group")
        assert page.url.path == "/clusters/far/groups"


def test_a_login_holds_for_its_own_cluster_only():
    with rafka.testing.broker(secure=True) as broker:
        access = ClusterAccess(broker.bootstrap, ClientSecurity(broker.client_settings()))
        other = ConsoleSettings(name="other", access=access, needs_login=True, timeout_ms=60_000)
        admin = {"user": "admin", "password": broker.client_settings()["sasl.password"]}
        with console_of(broker, other, access=access, needs_login=True) as login:
            first = login.press("Log in", **admin).go("/topics")
            ((name, cookie),) = login.client.cookies.items()
            for sent in (name, f"{name}-clusters-other"):
                answer = httpx2.get(
                    first.url.join("/clusters/other/topics"),
                    headers={"cookie": f"{sent}={cookie}"},
                    trust_env=False,
                )
                assert answer.headers["location"].startswith("/clusters/other/login")
            second = first.go("/clusters/other/topics").press("Log in", **admin)
            assert second.url.path == "/clusters/other/topics"
            assert second.press("Create", name="t", token=first.forms["Create"][1]["token"]).status == 403
            assert second.press("Log out admin").url.path == "/clusters/other/login"
            assert first.go("/topics").url.path == "/topics"


@pytest.fixture
def served_settings(tmp_path, monkeypatch):
    """Runs the command up to its serving, and returns the settings of each cluster, or the error."""
    found = []
    monkeypatch.setattr(store, "folder", lambda: tmp_path)
    monkeypatch.setattr("rafka.web.console.app.console_app", lambda *all_: found.extend(all_))
    monkeypatch.setattr("rafka.web.serving.serve", lambda *_: None)
    store.add("prod", "127.0.0.1:1")

    def run(*words, **variables):
        result = CliRunner().invoke(command, ["console", "--listen", "0", *words], env=variables)
        return result.output if result.exit_code else found

    return run


def test_a_further_cluster_has_the_protections_of_the_first_and_none_of_its_secrets(served_settings):
    variables = {
        "RAFKA_SECURITY_PROTOCOL": "SASL_PLAINTEXT",
        "RAFKA_SASL_MECHANISM": "PLAIN",
        "RAFKA_SASL_USERNAME": "me",
        "RAFKA_SASL_PASSWORD": "secret",
        "RAFKA_REGISTRY": "http://127.0.0.1:2",
        "RAFKA_REGISTRY_TOKEN": "secret",
        "RAFKA_CONNECT": "http://me:secret@127.0.0.1:3",
    }
    own = "prod --mask card --registry http://127.0.0.1:4"
    first, prod = served_settings("--read-only", "--mask", "email", "--cluster", own, **variables)
    assert (first.needs_login, first.registry.has_login, first.masks) == (True, True, ("email",))
    assert (prod.name, prod.access.bootstrap, prod.is_read_only) == ("prod", "127.0.0.1:1", True)
    assert (prod.masks, prod.registry.url) == (("card", "email"), "http://127.0.0.1:4")
    assert (prod.access.security.properties, prod.registry.has_login, prod.connect_url) == ({}, False, None)


@pytest.mark.parametrize(
    ("words", "problem"),
    [
        (["--cluster", "nope"], "there is no profile nope"),
        (["--cluster", "prod", "--cluster", "prod"], "named twice"),
        (["--cluster", "prod --listen 1"], "No such option"),
        (["--anonymous", "--cluster", "tls"], "allow that with --anonymous"),
    ],
    ids=range(4),
)
def test_a_wrong_cluster_stops_the_start(served_settings, words, problem):
    store.file_of("tls").write_text('bootstrap.servers = "127.0.0.1:1"\n"security.protocol" = "SSL"\n')
    assert problem in " ".join(served_settings(*words).split())
