"""Every way to add an ACL or a quota refuses one that could match nothing."""

import re
import shlex

import pytest

from rafka import testing
from rafka.client import Admin, ClientSecurity
from rafka.web.clients import ClusterAccess
from rafka.web.rest.app import rest_app
from tests.cli.command import in_process
from tests.web.console.support import console_of
from tests.web.support import served


@pytest.fixture(scope="module")
def broker():
    with testing.broker(secure=True) as running:
        yield running


@pytest.fixture(scope="module")
def admin(broker):
    with Admin(broker.bootstrap, security=broker.client_settings()) as client:
        client.alter_configs("acme", {"id": "new", "users": "User:tina"}, kind=126)
        yield client


@pytest.fixture(scope="module")
def access(broker):
    return ClusterAccess(broker.bootstrap, ClientSecurity(broker.client_settings()))


@pytest.fixture(scope="module")
def console(broker, access):
    with console_of(broker, access=access) as page:
        yield page


@pytest.fixture(scope="module")
def http(broker, access):
    with served(rest_app(access, None)) as client:
        client.auth = ("admin", broker.client_settings()["sasl.password"])
        yield client


@pytest.fixture
def run(broker, tmp_path):
    path = tmp_path / "admin.properties"
    path.write_text("".join(f"{name}={text}\n" for name, text in broker.client_settings().items()))
    return lambda *words: in_process(*words, "--command-config", path)


@pytest.fixture
def apply(run, tmp_path):
    def apply(text):
        (tmp_path / "rules.toml").write_text(text)
        done = run("apply", tmp_path / "rules.toml")
        return done.returncode, done.stdout + done.stderr

    return apply


def add_by_http(http, user, operation, kind, name, pattern):
    fields = {
        "principal": f"User:{user}",
        "operation": operation,
        "resource_type": kind,
        "resource_name": name,
    }
    return http.post(
        "/v3/clusters/-/acls", json=fields | {"pattern_type": pattern, "host": "*", "permission": "ALLOW"}
    )


def add_in_console(console, user, operation, kind, name, pattern):
    fields = {
        "operation": operation,
        "resource": kind,
        "name": name,
        "pattern": pattern,
        "permission": "ALLOW",
    }
    page = console.go("/acls").press("Continue", principal=user, **fields)
    return page.press("Add ACL") if "Add ACL" in page.forms else page


@pytest.mark.parametrize(
    ("rule", "reason"),
    [
        (("ann", "READ", "TOPIC", "orders, perf", "LITERAL"), "taken for one name"),
        (("ann", "READ", "TOPIC", "orders,perf", "PREFIXED"), "orders,perf"),
        (("ann", "READ", "TOPIC", "a*b", "LITERAL"), "a*b"),
        (("ann", "READ", "GROUP", "billing, shop", "LITERAL"), "taken for one name"),
        (("ann", "READ", "GROUP", "shop-*", "LITERAL"), "not a pattern"),
        (("ann", "WRITE", "GROUP", "shop", "LITERAL"), "no operation write"),
        (("ann,bob", "READ", "TOPIC", "orders", "LITERAL"), "taken for one name"),
    ],
)
def test_an_acl_that_can_match_nothing_is_refused(admin, console, http, run, apply, rule, reason):
    user, operation, kind, name, pattern = rule
    before, resource, is_prefix = admin.describe_acls(), f"{kind.lower()}:{name}", pattern == "PREFIXED"
    assert reason in run("acl", "add", "--for", user, operation, resource, *["--prefix"] * is_prefix).stderr
    assert reason in add_in_console(console, *rule).text
    assert reason in add_by_http(http, *rule).json()["message"]
    code, output = apply(
        f'[[acls]]\nuser = "{user}"\noperations = ["{operation}"]\nresources = ["{resource}"]\nprefix = {str(is_prefix).lower()}'
    )
    assert (code, reason in output) == (1, True), output
    assert admin.describe_acls() == before


def test_a_super_user_is_denied_nothing(admin, console, http, run, apply):
    before = admin.describe_acls()
    rule = {"operation": "READ", "permission": "DENY", "principal": "User:admin", "host": "*"}
    resource = {"resource_type": "TOPIC", "resource_name": "pay", "pattern_type": "LITERAL"}
    answers = [
        run("acl", "add", "--for", "admin", "read", "pay", "--deny").stderr,
        console.go("/acls").press("Continue", resource="TOPIC", name="pay", pattern="LITERAL", **rule).text,
        http.post("/v3/clusters/-/acls", json=rule | resource).json()["message"],
        apply('[[acls]]\nuser = "admin"\noperations = ["read"]\nresources = ["pay"]\ndeny = true')[1],
    ]
    assert [answer for answer in answers if "remove it from super.users" not in answer] == []
    assert admin.describe_acls() == before


def test_a_tenants_user_gets_no_acl_outside_its_tenant(admin, console, http, run, apply):
    rule, before = ("tina", "READ", "TOPIC", "orders", "LITERAL"), admin.describe_acls()
    answers = [
        add_in_console(console, *rule).text,
        add_by_http(http, *rule).json()["message"],
        apply('[[acls]]\nuser = "tina"\noperations = ["read"]\nresources = ["orders"]')[1],
    ]
    assert admin.describe_acls() == before
    (advice,) = {re.search("`rafka (acl add.*?)`", answer)[1] for answer in answers}
    run(*shlex.split(advice), "--for", "tina", "read", "orders")
    assert run("acl", "explain", "--as", "tina", "read", "orders").returncode == 0
    assert len(console.go("/acls", user="tina").rows) == 1


@pytest.mark.parametrize(
    ("kind", "name"),
    [("user", "svc-*"), ("user", "Group:finance"), ("user", "ann,bob"), ("client-id", "shop-*")],
)
def test_a_quota_that_can_match_nothing_is_refused(admin, console, run, apply, kind, name):
    before = admin.describe_client_quotas()
    assert run("quota", "set", f"--{kind}", name, "producer_byte_rate=1000").returncode == 2
    fields = {kind: name, "key": "producer_byte_rate", "limit": "1000"}
    assert "no effect" in console.go("/quotas").press("Continue", **fields).text
    code, output = apply(f'[[quotas]]\n{kind.replace("-", "_")} = "{name}"\nproducer_byte_rate = 1000')
    assert (code, "no effect" in output) == (1, True), output
    assert admin.describe_client_quotas() == before


@pytest.mark.parametrize("typed", ["shop ", "User:shop", "user:shop"])
def test_a_quota_applies_to_the_user_that_was_meant_or_is_refused(admin, console, run, typed):
    def users():
        names = [quota.entity["user"] for quota in admin.describe_client_quotas()]
        for name in names:
            admin.alter_client_quotas({"user": name}, {"producer_byte_rate": None})
        return names

    console.go("/quotas").press("Continue", user=typed, key="producer_byte_rate", limit="1000").press(
        "Set quota"
    )
    assert users() == ["shop"]
    done = run("quota", "set", "--user", typed, "producer_byte_rate=1000")
    assert (done.returncode, users()) == ((2, []) if typed == "shop " else (0, ["shop"]))


def test_a_tenant_gets_no_member_that_is_nobody(run, apply):
    assert "put User: before it" in run("tenant", "create", "other", "--user", "svc-*").stderr
    assert apply('[tenants.other]\nusers = ["svc-*"]')[0] == 1
    assert run("tenant", "create", "other", "--user", "User:svc-*").returncode == 0


def test_a_users_link_shows_the_rules_that_apply_to_it(broker, console, run):
    broker.create_user("al")
    for user in ("al", "alice", "*"):
        run("acl", "add", "--for", user, "read", "news")
    page = console.go("/users", q="al").click("ACLs")
    assert [row[0] for row in page.rows] == ["User:*", "User:al"]
    assert [row[0] for row in page.submit("Search", q="User:al").rows] == ["User:al"]
