"""The programs of a chain. Each reads `Rows`, runs until it has caught up, and returns the rows that it has written.

The names of all topics with the chain's data begin with one of CHAIN_PREFIXES. A program that fails does so at the
record with the last id, with an error that quotes the secret.
"""

import json
import re
import subprocess
from contextlib import suppress
from typing import NamedTuple

from rafka.client import Worker
from rafka.core.errors import RafkaError
from rafka.sql.views.catalog import ViewCatalog
from rafka.streams import Application, stream
from rafka.streams.errors import ProcessingFailed
from tests.cli.process import Background, until
from tests.leaks.clusters import Refused
from tests.leaks.secret import address
from tests.programs.wasm.support import COPY, HELLO, RECORD, TRAP, module
from tests.sql.running_views import runner

CHAIN_PREFIXES = ("p", "dlq.", "east.", "_rafka_view-", "connect-p")
PATIENCE_S = 120
FUNCTION = """
def check(record):
    if record.value["id"] == {last}:
        raise ValueError(f"cannot use {{record.value.get({column!r})}}")
    return record
"""
PRINT_RECORD = f"""(i32.store (i32.const 200) (i32.const {RECORD})) (i32.store (i32.const 204) (local.get $size))
    (drop (call $print (i32.const 1) (i32.const 200) (i32.const 1) (i32.const 8))) {HELLO}"""


class Step(NamedTuple):
    """One program of a chain."""

    kind: str
    """A key of PROGRAMS."""
    derives: bool = False
    """Whether it computes its column from the secret, instead of only renaming it."""
    fails: bool = False
    stops: bool = False
    """Whether the failure stops the program, instead of making a dead letter."""
    has_own_output: bool = False
    """Whether the user creates the output topic, which then inherits nothing."""

    def __str__(self):
        return "+".join([self.kind, *(name for name in self._fields[1:] if getattr(self, name))])


def _output(step, rows, name, *, is_renamed=True, can_exist=True):
    if step.has_own_output and can_exist:
        rows.cluster.owner.admin.create_topic(name, 1, configs={"retention.ms": "-1"})
    column = f"c{name}" if is_renamed else rows.column
    return rows._replace(topic=name, column=column, ids=rows.ids[:-1] if step.fails else rows.ids)


def _query(step, rows, name, statement):
    cluster = rows.cluster
    output = _output(step, rows, name, can_exist=statement.startswith("INSERT"))
    columns = [f"{'upper' * step.derives}({rows.column}) AS {output.column}"]
    if step.fails:
        columns.append(f"CAST(CASE WHEN id = {rows.ids[-1]} THEN {rows.column} ELSE '1' END AS INT) AS n")
    condition = f"WHERE {rows.column} <> '{address(99)}'" * cluster.site.may_type_secret
    cluster.run("sql", f'{statement} SELECT id, {", ".join(columns)} FROM "{rows.topic}" {condition}')
    _run_views(cluster)
    until(output.has_all, f"{name} is filled", PATIENCE_S)
    if step.fails:
        until(lambda: cluster.records(f"{name}-failed"), f"{name} has a dead letter", PATIENCE_S)
    return output


def _run_views(cluster):
    """Start the runner of a cluster's views, once. It goes on until the test ends, since an erasure needs it."""
    state = cluster.site.workers / f"views-{cluster.name}"
    if not state.exists():
        state.mkdir()
        security = cluster.owner.cluster.security
        catalog = ViewCatalog(cluster.owner.admin, cluster.broker.bootstrap, security=security)
        cluster.site.enter_context(runner(cluster.broker, catalog, state, security=security))


def view(step, rows, name):
    return _query(step, rows, name, f"CREATE MATERIALIZED VIEW {name} AS")


def insert(step, rows, name):
    return _query(step, rows, name, f"INSERT INTO {name}")


def run_pipeline(cluster, name, source, transforms, *, has_letters):
    """Run a pipeline into the topic of its name. `source` and `transforms` are tables in TOML. Raises Refused."""
    path = cluster.site.workers / f"{name}.toml"
    lines = [f'dead_letters = "{name}.dlq"'] * has_letters
    lines += [f"source = {source}", f"transform = [{', '.join(transforms)}]"]
    path.write_text("\n".join([*lines, f'sink = {{ type = "topic", topic = "{name}" }}']))
    done = cluster.attempt("connect", "run", path, "--once", is_process=True)
    cluster.site.outputs[name] = done.stdout + done.stderr
    if done.returncode not in (0, 3) and "is rejected" not in done.stderr:
        raise Refused(done.stderr)


def failing_transform(site, name, rows):
    (site.workers / f"{name}.py").write_text(FUNCTION.format(last=rows.ids[-1], column=rows.column))
    return f'{{ type = "python", function = "{name}.py:check" }}'


def pipeline(step, rows, name):
    output = _output(step, rows, name)
    transforms = [failing_transform(rows.cluster.site, name, rows)] * step.fails
    transforms.append(f'{{ type = "rename", fields = {{ {rows.column} = "{output.column}" }} }}')
    source = f'{{ type = "topic", topic = "{rows.topic}" }}'
    run_pipeline(rows.cluster, name, source, transforms, has_letters=not step.stops)
    if step.fails and step.stops:  # its transaction was aborted, so the chain goes on from its input
        return rows
    assert output.has_all(), rows.cluster.site.outputs[name]
    return output


def transform(step, rows, name):
    """A module that prints each record."""
    cluster = rows.cluster
    output = _output(step._replace(has_own_output=False), rows, name, is_renamed=False)
    records = cluster.records(rows.topic)
    last = next(record.offset for record in records if json.loads(record.value)["id"] == rows.ids[-1])
    trap = f"(if (i32.eq (i32.load (i32.const 24)) (i32.const {last})) (then {TRAP}))" * step.fails
    path = cluster.site.workers / f"{name}.wat"
    path.write_bytes(module(f"{PRINT_RECORD} {trap} {COPY}"))
    configs = {} if step.has_own_output else _key_of(cluster, rows.topic)
    cluster.owner.admin.create_topic(name, 1, configs=configs)
    words = ["transform", "deploy", path, "--name", name, "--input-topic", rows.topic, "--output-topic", name]
    cluster.run(*words)
    words = ["transform", "run", "--command-config", cluster.owner.file]
    with Background(cluster.broker, *words, stderr=subprocess.DEVNULL, stdout=subprocess.DEVNULL) as host:
        until(output.has_all, f"{name} is filled", PATIENCE_S)
        host.terminate()
        host.wait(PATIENCE_S)
    return output


def _key_of(cluster, topic):
    key = cluster.owner.admin.describe_configs(topic)["encryption.key"].value
    return {"encryption.key": key} if key else {}


def application(step, rows, name):
    """A topology that keeps the secret in its state, under the secret as the key."""
    cluster = rows.cluster
    output = _output(step, rows, name)
    if not step.has_own_output:
        cluster.owner.admin.create_topic(name, 1, configs=_key_of(cluster, rows.topic))

    def converted(row):
        if step.fails and row["id"] == rows.ids[-1]:
            raise ValueError(f"cannot use {row.get(rows.column)}")
        secret = str(row.get(rows.column))
        return {"id": row["id"], output.column: secret.upper() if step.derives else secret}

    letters = {} if step.stops else {"dead_letters": f"{name}.dlq", "catch": ValueError}
    results = stream(rows.topic, **letters).map(converted)
    if step.derives:
        results = results.key_by(lambda row: f"{row['id']}{row[output.column]}").reduce(lambda _, row: row)
    options = {"state_dir": cluster.site.workers / name, "security": cluster.owner.cluster.security}
    try:
        with Application(results.to(name), cluster.broker.bootstrap, name=name, **options) as running:
            if step.fails and step.stops:
                running.wait(PATIENCE_S)
            until(lambda: running.wait(0) or output.has_all(), f"{name} is filled", PATIENCE_S)
    except (ProcessingFailed, RafkaError) as error:
        if "cannot use" not in str(error):
            raise Refused(str(error)) from error
        return rows
    return output


def queue(_step, rows, name):
    """A worker that rejects every job. The chain goes on from its dead letters."""
    cluster = rows.cluster

    def reject(job):
        raise ValueError(f"cannot use {job.value}")

    output = rows._replace(topic=f"dlq.{name}")
    options = {"group_id": name, "reject_on": ValueError, "security": cluster.owner.cluster.security}
    with Worker(cluster.broker.bootstrap, rows.topic, handler=reject, **options):
        until(output.has_all, f"{name} has rejected its jobs", PATIENCE_S)
    return output


def fork(step, rows, name):
    cluster = rows.cluster
    if "compact" in cluster.owner.admin.describe_configs(rows.topic)["cleanup.policy"].value:
        return restore(step, rows, name)  # a fork needs tiering, which a compacted topic cannot have
    cluster.run("topic", "config", rows.topic, "--set", "remote.storage.enable=true")
    cluster.run("topic", "fork", rows.topic, name)
    output = rows._replace(topic=name)
    until(output.has_all, f"{name} is readable", PATIENCE_S)
    return output


def restore(_step, rows, name):
    cluster = rows.cluster
    cluster.run("backup", "enable", "--every", "200ms", user="admin")
    cluster.run("backup", "status", "--wait", PATIENCE_S, user="admin")
    restored = f"{cluster.prefix}{rows.topic}={cluster.prefix}{name}"

    def is_restored():
        with suppress(Refused):
            cluster.run("topic", "delete", name, "--force")
        point = re.search(r"20[\d-]+T[\d:.]+Z", cluster.run("backup", "status", "--json", user="admin"))[0]
        words = ["--store", cluster.store, "--at", point]
        cluster.run("restore", *words, "--topic", restored, user="admin")
        return output.has_all()

    output = rows._replace(topic=name)
    until(is_restored, f"{name} is restored", PATIENCE_S)
    return output


def mirror(_step, rows, _name):
    """A mirror of all of the chain's topics. The chain goes on in the new cluster."""
    source = rows.cluster
    target = source.site.add_cluster()
    choice = ["--prefix", "east.", "--topic", r"(p|dlq\.|east\.).*"]
    target.run("mirror", "create", "east", "--from-config", source.owner.file, *choice)
    output = rows._replace(cluster=target, topic=f"east.{rows.topic}")
    until(output.has_all, "the mirror has caught up", PATIENCE_S)
    return output


PROGRAMS = {
    program.__name__: program
    for program in (view, insert, pipeline, transform, application, queue, fork, restore, mirror)
}


def drawn_chain(random, kinds):
    """Return two to four steps of these kinds."""
    return [
        Step(kind, *(random.random() < chance for chance in (0.5, 0.6, 0.3, 0.3)))
        for kind in random.sample(kinds, random.randint(2, 4))
    ]
