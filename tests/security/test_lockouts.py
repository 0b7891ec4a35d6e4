"""A new password ends the old one's sessions and tokens, and no change leaves a cluster without an administrator."""

import re
import shlex
from contextlib import contextmanager

import pytest

from rafka import testing
from rafka.cli.settings.files import read_config
from rafka.client import Admin, ClientSecurity
from rafka.client.errors import AuthenticationFailed
from rafka.web.clients import ClusterAccess
from tests.cli.command import in_process
from tests.cli.process import until
from tests.web.console.support import console_of

OTHER_USER = "[users.nobody]\nmechanisms = []\n"
"""A file prunes only the kinds that it declares."""


class Cluster:
    """A secure broker with two super users, of whom only admin exists at first."""

    def __init__(self, broker, folder):
        self.broker, self.folder = broker, folder
        self.file("admin").write_text(
            "".join(f"{name}={text}\n" for name, text in broker.client_settings().items())
        )

    def file(self, user):
        return self.folder / f"{user}.properties"

    def run(self, line, user="admin", code=0, **how):
        done = in_process(*shlex.split(line), "--command-config", self.file(user), **how)
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout + done.stderr

    def create(self, user, rights=""):
        self.run(f"user create {user} --output {self.file(user)} --password-file -", input="first")
        if rights:
            self.run(f"acl add --for {user} {rights} cluster")

    def apply(self, text, options, **how):
        (self.folder / "users.toml").write_text(text)
        return self.run(f"apply {self.folder / 'users.toml'} {options}", **how)

    def declare_password(self, name, password, options="", **how):
        (self.folder / "password").write_text(password)
        text = f'[users.{name}]\npassword = {{ file = "{self.folder / "password"}" }}\n'
        return self.apply(text, f"--set-passwords {options}", **how)

    def client(self, user):
        return Admin(self.broker.bootstrap, security=read_config(str(self.file(user))))

    @contextmanager
    def console(self, user="admin"):
        password = self.broker.client_settings()["sasl.password"] if user == "admin" else "first"
        access = ClusterAccess(self.broker.bootstrap, ClientSecurity(self.broker.client_settings()))
        with console_of(self.broker, access=access, needs_login=True) as login:
            yield login.press("Log in", user=user, password=password).go("/users")


@pytest.fixture
def cluster(tmp_path):
    with testing.broker(secure=True, settings={"super.users": "User:deputy"}) as broker:
        yield Cluster(broker, tmp_path)


def is_served(client):
    try:
        client.list_topics()
    except AuthenticationFailed:
        return False
    return True


def in_the_console(cluster, name, user="admin"):
    with cluster.console(user) as page:
        return page.press("Save", name=name, password="second", replace="on")


CHANGES = {
    "command": lambda cluster: cluster.run("user password ann --generate"),
    "own command": lambda cluster: cluster.run("user password ann --generate", user="ann"),
    "console": lambda cluster: in_the_console(cluster, "ann"),
    "own console": lambda cluster: in_the_console(cluster, "ann", user="ann"),
    "apply": lambda cluster: cluster.declare_password("ann", "second"),
}
HARMLESS = {
    "command": lambda cluster: cluster.run("user password ann --generate --keep-sessions"),
    "apply": lambda cluster: cluster.declare_password("ann", "second", "--keep-sessions"),
    "same password": lambda cluster: cluster.declare_password("ann", "first"),
    "same own password": lambda cluster: cluster.declare_password("ann", "first", user="ann"),
}


@contextmanager
def open_sessions(cluster):
    """Yield the connected clients of ann's password, and of a delegation token."""
    cluster.create("ann", "alter,alter-configs")
    cluster.run(f"user token create --output {cluster.file('job')}", user="ann")
    with cluster.client("ann") as by_password, cluster.client("job") as by_token:
        assert is_served(by_password)
        assert is_served(by_token)
        yield by_password, by_token


@pytest.mark.parametrize("way", CHANGES)
def test_a_new_password_ends_the_sessions_and_tokens_of_the_old_one(cluster, way):
    with open_sessions(cluster) as clients:
        CHANGES[way](cluster)
        until(lambda: not any(map(is_served, clients)), "the sessions have ended", 10)


@pytest.mark.parametrize("way", HARMLESS)
def test_sessions_go_on_if_that_is_asked_for_or_the_password_stays(cluster, way):
    with open_sessions(cluster) as clients:
        HARMLESS[way](cluster)
        assert all(map(is_served, clients))
        cluster.run("topic list", user="job")


def test_a_password_stays_if_its_sessions_cannot_be_ended(cluster):
    cluster.create("ann")
    cluster.create("helper", "alter,describe-configs")
    assert "add --keep-sessions" in cluster.run("user password ann --generate", user="helper", code=1)
    assert "--keep-sessions" in cluster.declare_password("ann", "second", user="helper", code=1)
    advice = re.search("`rafka (.*?)`", in_the_console(cluster, "ann", user="helper").text)[1]
    cluster.run("topic list", user="ann")
    cluster.run(f"{advice} --generate", user="helper")
    cluster.run("topic list", user="ann", code=1)


def test_apply_leaves_the_old_password_with_no_mechanism(cluster):
    cluster.create("ann")
    (cluster.folder / "password").write_text("second")
    password = f'{{ file = "{cluster.folder / "password"}" }}'
    cluster.apply(f'[users.ann]\nmechanisms = ["SCRAM-SHA-256"]\npassword = {password}\n', "--set-passwords")
    assert read_config(str(cluster.file("ann")))["sasl.mechanism"] == "SCRAM-SHA-512"
    cluster.run("topic list", user="ann", code=1)


def test_a_super_users_settings_do_not_stop_working_unnoticed(cluster):
    assert "admin.properties" in cluster.run("user password admin --generate", code=1)
    assert "rafka user password admin --output FILE" in cluster.declare_password("admin", "second", code=1)
    page = in_the_console(cluster, "admin")
    assert "admin.properties" in page.text
    before = cluster.file("admin").read_text()
    cluster.run(re.search("`rafka (.*?)`", page.text)[1].replace("FILE", str(cluster.file("admin"))))
    assert cluster.file("admin").read_text() != before
    cluster.run("user list")


def test_the_last_super_user_is_deleted_only_once_there_is_another(cluster):
    cluster.create("helper", "all")
    advice = "first create another user, and add it to super.users"
    assert advice in cluster.run("user delete admin", user="helper", code=1)
    for command in ("plan", "apply"):
        (cluster.folder / "none.toml").write_text(OTHER_USER)
        assert advice in cluster.run(
            f"{command} {cluster.folder / 'none.toml'} --prefix adm --prune", "helper", 1
        )
    for user in ("helper", "admin"):
        with cluster.console(user) as page:
            assert advice in page.go("/users", q="admin").press("Delete").text
    cluster.create("deputy")
    assert advice in cluster.run("user delete admin deputy", user="helper", code=1)
    cluster.run("user delete admin", user="helper")
    cluster.run("user list", user="deputy")
    cluster.run("user delete deputy --force", user="helper")


def test_a_user_who_cannot_see_the_super_users_deletes_nobody_by_accident(cluster):
    cluster.create("helper", "alter")
    assert "needs DescribeConfigs" in cluster.run("user delete admin", user="helper", code=1)
    cluster.run("user list")


def test_pruning_spares_the_nodes_user(cluster):
    assert "nodes' own user" in cluster.apply(OTHER_USER, "--prefix rafka- --prune", code=1)
    assert "rafka-node" in cluster.run("user list")


def test_the_console_creates_no_user_in_place_of_a_mistyped_one(cluster):
    assert "There is no user anne" in in_the_console(cluster, "anne").text
    assert "anne" not in cluster.run("user list")
