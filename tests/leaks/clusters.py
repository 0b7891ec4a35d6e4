"""The clusters of one test, their users, and what the programs have printed."""

import json
from contextlib import ExitStack
from typing import NamedTuple

import rafka.testing
from tests.cli import process
from tests.cli.command import in_process
from tests.security.rights.scenes import Login
from tests.sql.running_views import SHORT_SESSIONS

PASSWORD = "made-up password"
USERS = ("admin", "owner", "outsider")
SETTINGS = SHORT_SESSIONS | {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:admin",
    "audit.log.enable": "true",
    "group.initial.rebalance.delay.ms": "0",
    "group.streams.initial.rebalance.delay.ms": "0",
    "metrics.listen": "127.0.0.1:0",
}


class Refused(Exception):
    """A command or a program has declined to go on."""


class Cluster(ExitStack):
    """A broker with logins, ACLs, encryption keys and an object store. All that it writes is below `folder`."""

    def __init__(self, site, name):
        super().__init__()
        self.site, self.name = site, name
        self.folder = site.folder / name
        self.store = self.folder / "store"
        self.store.mkdir(parents=True)
        settings = SETTINGS | {"remote.storage.url": str(self.store), "encryption.key.file": str(site.keys)}
        self.broker = self.enter_context(
            rafka.testing.broker(
                sasl=dict.fromkeys(USERS, PASSWORD), settings=settings, data_dir=str(self.folder / "data")
            )
        )
        self.logins = {user: self.enter_context(Login(self.broker, user, self.folder)) for user in USERS}
        self.owner = self.logins["admin"]
        """The user who runs the chain."""
        self.prefix = ""
        """What the stored names have before those that the owner sees."""

    def attempt(self, *words, user=None, is_process=False):
        """Run a command as a user, by default the owner."""
        login = self.logins[user] if user else self.owner
        run = process.rafka if is_process else in_process
        return run(*words, "--command-config", login.file)

    def run(self, *words, **how):
        """Like `attempt`, and return the output. Raises Refused."""
        done = self.attempt(*words, **how)
        if done.returncode:
            raise Refused(done.stderr)
        return done.stdout

    def records(self, topic):
        stored = self.prefix + topic
        return self.broker.records(stored, details=True) if stored in self.topics() else []

    def topics(self):
        """Return the stored names of all topics."""
        return self.logins["admin"].admin.list_topics(internal=True)


class Rows(NamedTuple):
    """A topic of JSON objects. Each has an `id`, and the secret, or what has become of it, in `column`."""

    cluster: Cluster
    topic: str
    column: str
    ids: tuple[int, ...]

    def has_all(self):
        values = (record.value for record in self.cluster.records(self.topic))
        return {json.loads(value)["id"] for value in values if value} >= set(self.ids)


class Site(ExitStack):
    """The clusters, and the folder of the workers' files."""

    def __init__(self, folder, *, may_type_secret):
        super().__init__()
        self.may_type_secret = may_type_secret
        self.on_new_cluster = lambda _cluster: None
        self.folder = folder
        self.workers = folder / "workers"
        self.workers.mkdir()
        self.keys = folder / "rafka.keys"
        assert in_process("key", "create", "main", "--key-file", self.keys).returncode == 0
        self.clusters = []
        self.outputs = {}
        """What each pipeline has printed, by its name."""

    def add_cluster(self):
        cluster = Cluster(self, f"cluster{len(self.clusters)}")
        self.clusters.append(self.enter_context(cluster))
        self.on_new_cluster(cluster)
        return cluster
