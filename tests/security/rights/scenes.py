"""The resources that the rows of the table act on.

A *scene* is a set of topics, groups and programs whose names begin with one stem, which `@` stands for in every text.
Its owner, the administrator or a tenant's admin, creates it. The functions at the end each build one kind of scene.
"""

import json
import re
import shlex
from contextlib import ExitStack, suppress

from rafka.client import (
    Acl,
    AclOperation,
    Admin,
    ClientError,
    ClientSecurity,
    Producer,
    ResourceType,
    ShareConsumer,
)
from rafka.client.lineage.divergence import (
    DivergenceKind,
    ProgramDivergence,
    mark_diverged,
    read_divergences,
)
from rafka.client.lineage.record import PIPELINE, ProgramRecord, register_program
from rafka.client.offsets import TopicPartition
from rafka.connect import ConnectorContext
from rafka.connect.cluster import ConnectCluster
from rafka.connect.worker.runner import run_task
from rafka.connect.worker.task_run import TaskRun
from rafka.core.config.resource_types import GROUP
from rafka.sql.views.catalog import ViewCatalog
from tests.cli.command import in_process
from tests.cli.process import until
from tests.programs.results.shop import Shop, SqliteFile
from tests.programs.wasm.support import module
from tests.sql.running_views import runner

MASKED_ADDRESS = "ada@example.com"
TOTAL = "SELECT customer, sum(amount) AS amount FROM @orders GROUP BY customer"
_RANDOM_ID = re.compile(r"-[0-9a-f]{8}\b")


class Login(ExitStack):
    """One user's clients, and the file with which commands log in as that user."""

    def __init__(self, broker, user, folder):
        super().__init__()
        self.user = user
        settings = broker.client_settings(user)
        self.file = folder / f"{user}.properties"
        self.file.write_text("".join(f"{name}={text}\n" for name, text in settings.items()))
        self.cluster = ConnectCluster(settings.pop("bootstrap.servers"), ClientSecurity(settings))
        self.admin = self.enter_context(Admin(broker.bootstrap, security=self.cluster.security))
        self.producer = self.enter_context(Producer(broker.bootstrap, security=self.cluster.security))


class Scene(Shop):
    """A shop whose names begin with `stem`. `prefix` is what its tenant adds to them, if it has a tenant."""

    def __init__(self, site, folder, owner, stem, prefix):
        ExitStack.__init__(self)
        folder.mkdir()
        self.site, self.broker = site, site.broker
        self.folder, self.owner, self.stem, self.prefix = folder, owner, stem, prefix
        self.admin, self._producer = owner.admin, owner.producer
        self.team = stem.rstrip("_")
        self.catalog = self.catalog_of(owner)
        self.report = SqliteFile(folder / "report.db")
        self.pipelines = []
        self.files = {}
        self.values = {"folder": folder, "team": self.team, "user": owner.user}
        """What a row's action may name in braces."""

    def named(self, text):
        return text.replace("@", self.stem).replace(f"{self.stem}rafka-lineage", "@rafka-lineage")

    def catalog_of(self, login):
        security = login.cluster.security
        return ViewCatalog(login.admin, self.broker.bootstrap, team=self.team, security=security)

    def run(self, line):
        """Run a command as the owner."""
        self.write_files(self.stem)
        words = shlex.split(self.named(line).format_map(self.values))
        environment = {"RAFKA_CATALOG": self.team, "XDG_CONFIG_HOME": "/nonexistent"}
        result = in_process(*words, "--command-config", self.owner.file, env=environment)
        assert result.returncode == 0, result.stderr
        return result.stdout

    def fill(self, topic, *rows, headers=None, **settings):
        """Create a topic with some rows. Their field `id` is the key."""
        configs = {name.replace("_", "."): text for name, text in settings.items()}
        self.admin.create_topic(self.named(topic), 1, configs=configs)
        for row in rows:
            self.send(topic, row, headers)

    def send(self, topic, row, headers=None):
        self._producer.send(
            self.named(topic), json.dumps(row).encode(), key=row["id"].encode(), headers=headers
        )

    def write_files(self, stem):
        """Write the scene's files for a user to whom its names begin with `stem`."""
        for name, text in self.files.items():
            (self.folder / name.format_map(self.values)).write_text(text.replace("@", stem))

    def register(self, pipeline, source, output=None):
        """Register a pipeline that has run, between two topics or from a topic to a file."""
        record = ProgramRecord(
            kind=PIPELINE,
            state="finished",
            inputs=(self.named(source),),
            outputs=(self.named(output),) if output else (),
            sink="" if output else "file out.jsonl",
        )
        self.pipelines.append(self.named(pipeline))
        self.catalog.session.perform(register_program, self.named(f"connect-{pipeline}"), record)

    def sink(self, name, table):
        """Copy a new topic into a table of the scene's database."""
        self.fill(name, {"id": name[1:]}, cleanup_policy="compact")
        settings = self.report.access | {"table": table, "key": "id"}
        (task,) = self.pipeline(self.named(name), self.named(name), settings)
        self.pipelines.append(self.named(name))
        run = TaskRun(task, ConnectorContext(task.pipeline, self.owner.cluster))
        run.draining.set()
        run_task(run)

    def view_runner(self, login):
        security = login.cluster.security
        return runner(self.broker, self.catalog_of(login), self.folder / "state", security=security)

    def state(self, operator):
        """Return all that the scene has stored, as the brokers and the database tell it to a super user."""
        start = self.prefix + self.stem
        state = {}
        for topic in operator.list_topics(internal=True):
            if self._owns(topic):
                configs = operator.describe_configs(topic).items()
                state[f"topic {topic}"] = (
                    len(operator.describe_topic(topic).partitions),
                    {
                        name: entry.value
                        for name, entry in configs
                        if name in ("retention.ms", "cleanup.policy")
                    },
                    # The state of programs has times and random ids.
                    [record.value for record in self.broker.records(topic, details=True)]
                    if topic.startswith(start)
                    else None,
                )
        for group in (listed.group_id for listed in operator.list_groups()):
            if self._owns(group) and "@" not in group:
                offsets = operator.group_offsets(group).items()
                state[f"group {group}"] = sorted((*partition, offset) for partition, offset in offsets)
        state["marks"] = [
            bool(self.catalog.session.perform(read_divergences, f"connect-{name}")) for name in self.pipelines
        ]
        state["ACLs"] = [
            acl for acl in self.admin.describe_acls() if acl.principal.startswith(f"User:{self.stem}")
        ]
        state["rows"] = self.report.rows("stock")
        text = "\n".join(sorted(f"{name}: {content}" for name, content in state.items()))
        return _RANDOM_ID.sub("", text.replace(self.prefix, "").replace(self.team, "STEM")).splitlines()

    def _owns(self, name):
        return self.team in name and name.startswith("_tenant.") == bool(self.prefix)


def empty(scene):
    """Nothing but the files that some commands read."""
    scene.files["contents.toml"] = '[topics."@orders"]\npartitions = 2\n'
    scene.files["settings.toml"] = '[topics."@orders"]\nsettings."max.message.bytes" = 5000\n'
    prices = ("disk_gib_month", "store_gib_month", "thousand_puts", "thousand_gets", "cross_zone_gib")
    scene.files["prices.toml"] = "".join(f"{price} = 1\n" for price in prices)
    scene.files["password"] = "a made-up password"


def orders(scene):
    """A topic, and a group that has read its first record."""
    empty(scene)
    rows = {"id": "o1", "customer": "ada", "amount": 5}, {"id": "o2", "customer": "bea", "amount": 7}
    scene.fill("@orders", *rows, remote_storage_enable="true")
    scene.admin.alter_group_offsets(scene.named("@readers"), {TopicPartition(scene.named("@orders"), 0): 1})


def used_orders(scene):
    """Also a pipeline that reads the topic, and that the team may not see unless a row says so."""
    orders(scene)
    scene.register("@export", "@orders")


def diverged(scene):
    used_orders(scene)
    mark = ProgramDivergence(DivergenceKind.GAP, "it has missed records", 1)
    scene.catalog.session.perform(
        mark_diverged, scene.named("connect-@export"), [scene.named("@orders")], [mark]
    )


def people(scene):
    """A masked topic with three copies: a fork, a dead letter from the fork, and a pipeline's output."""
    person = {"id": "p1", "email": MASKED_ADDRESS}
    scene.fill("@people", person, remote_storage_enable="true")
    scene.run("topic fork @people @trial")
    origin = {"topic": scene.named("@trial"), "partition": "0", "offset": "0"}
    scene.fill(
        "@trial.dlq", person, headers={f"__connect.errors.{name}": text for name, text in origin.items()}
    )
    scene.fill("@copy", person)
    scene.register("@copier", "@people", "@copy")


def queue(scene):
    """A share group that has rejected a job."""
    scene.fill("@jobs", {"id": "j1"})
    scene.fill("@dlq", errors_deadletterqueue_group_enable="true")
    settings = {
        "share.auto.offset.reset": "earliest",
        "errors.deadletterqueue.topic.name": scene.named("@dlq"),
        "errors.deadletterqueue.copy.record.enable": "true",
    }
    scene.admin.alter_configs(scene.named("@workers"), settings, GROUP)
    options = {"group_id": scene.named("@workers"), "security": scene.owner.cluster.security}
    with ShareConsumer(scene.broker.bootstrap, scene.named("@jobs"), **options) as consumer:
        consumer.reject(next(consumer))
    scene.broker.wait_for(scene.prefix + scene.named("@dlq"), 1, timeout_s=60)


def jobs(scene):
    """An application of `rafka.jobs` with a queued job and a dead one."""
    scene.fill("@shop-jobs", {"id": "j2", "task": "bill"})
    scene.fill("@shop-jobs-high")
    scene.fill("@shop-jobs-low")
    scene.fill("@shop-jobs-states", {"id": "j1", "state": "dead", "task": "refund"}, cleanup_policy="compact")


def shared_table(scene):
    """Two sinks that write one table. The second belongs to another team."""
    scene.sink("@east", "stock")
    scene.sink("@west", "stock")


def shared_table_of_0_4(scene):
    """The same as release 0.4.0 leaves it, where the database does not say which table a pipeline writes."""
    shared_table(scene)
    scene.report.run("DELETE FROM rafka_offsets WHERE part < 0")


def shared_database(scene):
    """Two teams' sinks with a table each, of which the first has a row too many."""
    scene.sink("@east", "stock")
    scene.sink("@west", "other")
    scene.report.run("INSERT INTO stock (id) VALUES ('stray')")


def shared_database_of_0_4(scene):
    """The same without notes of tables, and with a row too few."""
    shared_database(scene)
    scene.report.run("DELETE FROM rafka_offsets WHERE part < 0; DELETE FROM stock")


def renamed_sink(scene):
    """A sink whose table has a row of its predecessor, which was forgotten."""
    scene.sink("@east-old", "stock")
    scene.sink("@east", "stock")
    scene.admin.delete_group(scene.named("connect-@east-old@rafka-lineage"))


def view(scene):
    """A view in the team's own catalogue that has never run, and another team's pipeline that reads it."""
    orders(scene)
    scene.run(f"sql 'CREATE MATERIALIZED VIEW @total AS {TOTAL}'")
    scene.register("@export", "@total")


def filled_view(scene):
    """A view whose row for ada has changed from 5 to 12."""
    view(scene)
    topic = scene.prefix + scene.named("@total")
    with scene.view_runner(scene.owner):
        scene.broker.wait_for(topic, 2, timeout_s=90)
        scene.send("@orders", {"id": "o3", "customer": "ada", "amount": 7})
        scene.broker.wait_for(topic, 3, timeout_s=90)


def transform(scene):
    orders(scene)
    scene.fill("@clean")
    (scene.folder / "copy.wat").write_bytes(module())
    scene.run("transform deploy {folder}/copy.wat --name @copier --input-topic @orders --output-topic @clean")


def application(scene):
    orders(scene)
    # Python imports a module only once, so each run needs a file with a name of its own.
    scene.files["{team}_{user}.py"] = (
        'from rafka.streams import stream\ntopology = stream("@orders").count().to("@counts")\n'
    )
    scene.fill("@counts")


def transaction(scene):
    """An open transaction."""
    orders(scene)
    scene.enter_context(suppress(ClientError))  # the transaction may have been aborted
    producer = scene.enter_context(scene.owner.cluster.producer(transactional_id=scene.named("@billing")))
    scene.enter_context(producer.transaction())
    producer.send(scene.named("@orders"), b"{}")


def granted(scene):
    """An ACL for a user other than those of the table."""
    acl = Acl(scene.named("User:@ann"), AclOperation.READ, ResourceType.TOPIC, scene.named("@orders"))
    scene.admin.create_acls([acl])


def limited(scene):
    scene.run("quota set --user @ann producer_byte_rate=1024")


def user(scene):
    empty(scene)
    scene.run("user create @ann --password-file {folder}/password")


def tenant(scene):
    scene.run("tenant create {team}")


def source(scene):
    """A topic in another cluster."""
    cluster = scene.site.source_cluster
    cluster.create_topic(scene.named("@remote"))
    cluster.produce(scene.named("@remote"), "r1")
    scene.values["source"] = cluster.bootstrap


def mirror(scene):
    source(scene)
    scene.run("mirror create @link --from {source} --topic @remote --set refresh.interval.ms=200")
    until(lambda: scene.named("@remote") in scene.admin.list_topics(), "the copy")
    scene.broker.wait_for(scene.named("@remote"), 1, timeout_s=60)
    scene.callback(in_process, "mirror", "pause", scene.named("@link"), "--command-config", scene.owner.file)


def promoted_mirror(scene):
    mirror(scene)
    scene.run("mirror failover @link")


def token(scene):
    """A delegation token that the administrator and the team may renew."""
    user(scene)
    created = scene.run("user token create --owner @ann --renewer admin --renewer team --json")
    scene.values["token"] = json.loads(created)["id"]


def schema(scene):
    orders(scene)
    text = json.dumps({"type": "fixed", "name": "Amount", "size": 1})
    scene.site.registry.post(scene.named("/subjects/@orders-value/versions"), json={"schema": text})
