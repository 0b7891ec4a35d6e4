"""`rafka restore --topic` on real nodes: the topic is closed while it is filled, and can keep its offsets."""

import json
import re
import subprocess
import sys
from contextlib import ExitStack

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition

from rafka.admin.backup import new_topic, topics, undelete
from rafka.cli.network import credentials
from rafka.client import Admin, ShareConsumer
from rafka.client import Producer as OwnProducer
from rafka.client.batches.produce import produce_request
from rafka.client.offsets import TopicPartition as Partition
from rafka.client.positions import Continuity, StoredPosition, look_up_histories, look_up_resumptions
from rafka.common.hosting.ports import steady_port
from rafka.core.errors import ErrorCode, RafkaError
from rafka.core.record.builder import build_batch
from rafka.io.storage.datadir import random_uuid, uuid_text
from rafka.sim.clients import requests
from tests.cli.command import in_process, output_of
from tests.clients.support import PATIENCE, until
from tests.io.observe.deployment import MonitoredNode
from tests.objects.tiered_records import QUICK, SMALL


class Site:
    """Running nodes with a backup."""

    def __init__(self, nodes, store, admin):
        self.nodes, self.store, self.admin = nodes, store, admin
        self.bootstrap = nodes[0].bootstrap
        self.run("backup", "enable", "--every", "100ms")

    def run(self, *words, code=0):
        return output_of(*words, "-b", self.bootstrap, code=code)

    def point(self):
        return json.loads(self.run("backup", "status", "--wait", PATIENCE, "--json"))["last_point"]

    def restore(self, name, *more, code=0):
        return self.run("restore", "--store", self.store, "--topic", f"{name}={name}", *more, code=code)

    def produce(self, name, values):
        with OwnProducer(self.bootstrap) as producer:
            for value in values:
                producer.enqueue(name, value, key=b"k", partition=0)

    def delete(self, name):
        self.point()
        self.admin.delete_topic(name)
        self.point()

    def records(self, name):
        words = ("consume", name, "--from-beginning", "--to-end", "--json", "-b", self.bootstrap)
        return [json.loads(line) for line in in_process(*words).stdout.splitlines()]

    def consumer(self, group_id):
        return Consumer(
            {"bootstrap.servers": self.bootstrap, "group.id": group_id, "enable.auto.commit": False}
        )

    @credentials.using(None)
    def refusals(self, name):
        """Return the errors with which another client's produce, fetch and look-up of an offset are answered."""
        node, topic_id = self.nodes[0], self.admin.describe_topic(name).topic_id
        batch = build_batch([b"new"], timestamp=1)
        produced = node.ask(produce_request({(name, 0): batch}, lambda _: topic_id, timeout_ms=1000))
        fetched = node.ask(requests.fetch(0, 999, name, topic_id=topic_id))
        listed = node.ask(requests.list_offset(name, -1))
        results = (
            produced.responses[0].partition_responses,
            fetched.responses[0].partitions,
            listed.topics[0].partitions,
        )
        return [result.error_code for (result,) in results]

    def resumption(self, name, position):
        def look_up(cluster):
            histories = yield from look_up_histories(cluster.topology, [name])
            positions = {Partition(name, 0): position}
            return (yield from look_up_resumptions(cluster.topology, histories, positions, bytes))

        return self.admin.perform(look_up, "a position")[name, 0]


RETRIABLE = [
    ErrorCode.NOT_LEADER_OR_FOLLOWER,
    ErrorCode.NOT_LEADER_OR_FOLLOWER,
    ErrorCode.LEADER_NOT_AVAILABLE,
]


def started(stack, nodes, store):
    for node in nodes:
        stack.callback(node.kill)
        node.start()
    output_of("health", "--wait", PATIENCE, "-b", nodes[0].bootstrap)
    return Site(nodes, store, stack.enter_context(Admin(nodes[0].bootstrap)))


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    directory = tmp_path_factory.mktemp("undelete")
    (store := directory / "store").mkdir()
    with ExitStack() as stack:
        yield started(
            stack, [MonitoredNode(directory / "node", QUICK | SMALL | {"remote.storage.url": store})], store
        )


def interrupt(*_):
    raise RafkaError("the network is down")


def test_a_new_value_comes_after_the_restored_ones(site, monkeypatch):
    site.admin.create_topic("prices", configs={"cleanup.policy": "compact"})
    site.produce("prices", [b"old"])
    point = site.point()
    site.delete("prices")
    fill, application = topics._fill, Producer({"bootstrap.servers": site.bootstrap, "log_level": 0})

    def fill_beside_a_producer(*arguments):
        application.produce("prices", b"new", key=b"k")
        assert site.refusals("prices") == RETRIABLE
        fill(*arguments)
        assert site.refusals("prices") == RETRIABLE

    monkeypatch.setattr(topics, "_fill", fill_beside_a_producer)
    site.restore("prices", "--at", point)
    assert application.flush(PATIENCE) == 0
    assert [record["value"] for record in site.records("prices")] == ["old", "new"]


def test_other_writers_fail_the_restore_where_a_topic_cannot_be_closed(site, monkeypatch):
    site.admin.create_topic("open")
    site.produce("open", [b"old"])
    point = site.point()
    site.delete("open")
    fill = topics._fill
    monkeypatch.setattr(new_topic, "RESTORE_MARK", "unknown.to.this.cluster")
    assert "cannot restore a topic with --keep-offsets" in site.restore("open", "--keep-offsets", code=1)
    monkeypatch.setattr(
        topics, "_fill", lambda *arguments: (site.produce("open", [b"new"]), fill(*arguments))
    )
    assert "other producers have written 1 record to open" in site.restore("open", "--at", point, code=1)


def test_an_unfinished_restore_at_new_offsets_stays_closed_until_it_is_repeated(site, monkeypatch):
    site.admin.create_topic("half")
    site.produce("half", [b"old"])
    point = site.point()
    site.delete("half")
    with monkeypatch.context() as patches:
        patches.setattr(topics, "_fill", interrupt)
        assert "repeat the command to finish half" in site.restore("half", "--at", point, code=1)
    assert site.refusals("half") == RETRIABLE
    assert "half" in site.run("topic", "list")
    assert "waits for `rafka restore --topic`" in in_process("health", "-b", site.bootstrap).stdout
    mark = site.admin.describe_configs("half")["restore.in.progress"].value
    site.admin.create_topic("other")
    assert "Only a topic that" in site.run(
        "topic", "config", "other", f"--set=restore.in.progress={mark}", code=1
    )
    assert "`rafka topic delete half`" in site.restore("half", "--at", point, "--keep-offsets", code=1)
    assert "half has 1 record" in site.restore("half", "--at", point)


def advised_times(message):
    return re.findall(r"--at (\S+Z)", message)


def test_an_undelete_asks_which_topic_is_meant_if_a_client_has_created_it_again(site):
    for value in (b"original", b"accident"):
        site.admin.create_topic("twice")
        site.produce("twice", [value])
        site.delete("twice")
    earlier, later = advised_times(site.restore("twice", "--keep-offsets", code=1))
    assert advised_times(site.restore("twice", code=1)) == [later]
    site.restore("twice", "--keep-offsets", "--at", earlier)
    assert [record["value"] for record in site.records("twice")] == ["original"]


def test_an_undelete_of_several_topics_does_not_cut_the_one_that_was_deleted_last(site):
    for name in ("first", "last"):
        site.admin.create_topic(name)
    site.delete("first")
    site.produce("last", [b"after the first deletion"])
    site.delete("last")
    assert "one by one" in site.restore("first", "--topic", "last=last", "--keep-offsets", code=1)
    for _ in range(2):  # an undeleted topic continues the original, so the second deletion leaves no doubt
        assert "last has 1 record" in site.restore("last", "--keep-offsets")
        site.delete("last")


def test_two_nodes_that_are_restored_alone_get_different_cluster_ids(site, tmp_path):
    words = ("restore", "--store", site.store, "--at", site.point(), "--json", "--data-dir")
    first, second = (json.loads(in_process(*words, tmp_path / name).stdout) for name in "ab")
    assert first["cluster_id"] != second["cluster_id"]


def test_a_topic_is_undeleted_with_its_offsets_and_groups(site):
    site.admin.create_topic("orders", 2, configs={"retention.ms": "999999999", "max.message.bytes": "9000"})
    site.produce("orders", [b"trimmed", b"a"])
    producer = Producer({"bootstrap.servers": site.bootstrap, "transactional.id": "writer"})
    producer.init_transactions(PATIENCE)
    for value, end in ((b"aborted", producer.abort_transaction), (b"b", producer.commit_transaction)):
        producer.begin_transaction()
        producer.produce("orders", value, partition=0, headers={"h": b"1"})
        assert producer.flush(PATIENCE) == 0
        end(PATIENCE)
    site.admin.delete_records({Partition("orders", 0): 1})
    site.run("group", "config", "workers", "--set", "share.auto.offset.reset=earliest")
    with ShareConsumer(site.bootstrap, "orders", group_id="workers") as worker:
        until(lambda: worker.poll(0.1, 1), "a record is delivered")
    (start,) = (offset for (_, index), offset in site.admin.group_offsets("workers").items() if index == 0)
    billing, audit = site.consumer("billing"), site.consumer("audit")
    billing.commit(offsets=[TopicPartition("orders", 0, 1)], asynchronous=False)
    point = site.point()
    site.produce("orders", [b"lost"])
    billing.commit(offsets=[TopicPartition("orders", 0, 2, metadata="state")], asynchronous=False)
    audit.commit(offsets=[TopicPartition("orders", 0, 7)], asynchronous=False)
    before = [record for record in site.records("orders") if record["value"] in ("a", "b")]
    old_id = site.admin.describe_topic("orders").topic_id
    site.delete("orders")

    site.admin.create_topic("elsewhere")
    audit.subscribe(["elsewhere"])
    until(lambda: audit.poll(0.05) or audit.assignment(), "the group has a member")
    told = site.restore("orders", "--keep-offsets", "--at", point, code=1)
    assert "cannot be restored: audit. Stop the members" in told
    assert site.refusals("orders") == RETRIABLE
    audit.close()
    site.point()
    told = site.restore("orders", "--keep-offsets")
    assert "these groups have their positions in orders: audit, billing, workers" in told
    assert "the group audit had read 1 offset beyond the restore point" in told

    assert site.records("orders") == before
    assert [record["offset"] for record in before] == [1, 4]
    assert site.admin.list_offsets({Partition("orders", 0): -2})["orders", 0].offset == 1
    (committed,) = billing.committed([TopicPartition("orders", 0)], PATIENCE)
    billing.close()
    assert (committed.offset, committed.metadata) == (2, "state")
    assert site.admin.group_offsets("audit") == {("orders", 0): 6}
    assert site.admin.group_offsets("workers")["orders", 0] == start > 0
    own = {
        name: entry.value
        for name, entry in site.admin.describe_configs("orders").items()
        if entry.source == 1
    }
    assert own == {"retention.ms": "999999999", "max.message.bytes": "9000"}

    site.produce("orders", [b"c", b"d"])
    assert [record["offset"] for record in site.records("orders")] == [1, 4, 6, 7]
    intact, cut = (site.resumption("orders", StoredPosition(offset, old_id, old_id, 0)) for offset in (5, 7))
    assert (intact.continuity, intact.position.offset) == (Continuity.INTACT, 5)
    assert (cut.continuity, cut.lost) == (Continuity.CUT, range(6, 7))


@pytest.mark.parametrize(
    "setting",
    [
        "remote.storage.enable=true",
        *(
            pytest.param(setting, marks=pytest.mark.long)
            for setting in (
                "diskless.enable=true",
                "receipts=on",
                "cleanup.policy=compact",
                "legal.hold=no-erasure",
            )
        ),
    ],
)
def test_an_interrupted_undelete_goes_on_where_it_stopped(site, monkeypatch, setting):
    name, (key, text) = setting.partition(".")[0].partition("=")[0], setting.split("=")
    site.admin.create_topic(name, configs={key: text, "min.compaction.lag.ms": "999999"})
    site.produce(name, [b"%d" % number * 100_000 for number in range(6)])
    before = site.records(name)
    site.point()
    source, name = name, f"{name}-again"
    words = ("restore", "--store", site.store, "--topic", f"{source}={name}", "--keep-offsets")
    append, sent = undelete._append, []

    def append_twice_then_fail(partition, batch, cluster):
        sent.append(batch)
        if len(sent) == 2:
            interrupt()
        yield from append(partition, batch, cluster)
        yield from append(partition, batch, cluster)  # as after a lost response

    monkeypatch.setattr(undelete, "_append", append_twice_then_fail)
    assert f"repeat the command to finish {name}" in site.run(*words, code=1)
    assert f"{name} has 6 records" in site.run(*words)
    assert len(sent) == 4
    assert site.records(name) == [record | {"topic": name} for record in before]
    key = "remote.storage.enable" if key == "diskless.enable" else key
    shown = "true" if text == "no-erasure" else text
    assert site.admin.describe_configs(name)[key].value == shown
    if key == "remote.storage.enable":
        site.admin.alter_configs(name, {"local.retention.ms": "100"})
        first_file = site.nodes[0].directory / f"{name}-0" / f"{0:020d}.log"
        until(lambda: not first_file.exists(), "the records are only in the store")
    site.produce(name, [b"new"])
    assert [record["offset"] for record in site.records(name)] == list(range(7))


@pytest.mark.long
def test_a_sink_and_a_view_count_each_record_once_across_an_undelete(site, tmp_path):
    def write(numbers):
        site.produce("readings", [b'{"n":%d,"site":"a"}' % number for number in numbers])

    def run_programs(total, code=0):
        site.run("connect", "run", "--once", pipeline, code=code)
        words = ("sql", "--run", "--gaps", "skip", "--state-dir", tmp_path / "state", "-b", site.bootstrap)
        with subprocess.Popen([sys.executable, "-m", "rafka", *words]) as views:
            try:
                until(lambda: totals() and totals()[0] >= total, "the view has all records")
            finally:
                views.terminate()
        assert totals() == [total]

    def totals():
        return [json.loads(record["value"])["total"] for record in site.records("totals")[-1:]]

    pipeline, output = tmp_path / "sink.toml", tmp_path / "out.jsonl"
    pipeline.write_text(
        f'gaps = "skip"\n[source]\ntype = "topic"\ntopic = "readings"\n[sink]\ntype = "file"\npath = "{output}"\n'
    )
    site.admin.create_topic("readings")
    write([1, 2])
    site.run(
        "sql", "CREATE MATERIALIZED VIEW totals AS SELECT site, sum(n) AS total FROM readings GROUP BY ALL"
    )
    point = site.point()
    write([4])
    run_programs(total=7)
    site.delete("readings")
    until(lambda: not site.admin.describe_group("connect-sink").members, "the session expires", seconds=90)
    site.restore("readings", "--keep-offsets", "--at", point)
    write([8, 16])
    run_programs(total=31, code=3)  # the sink keeps a record that the restored topic lacks
    assert re.findall(r'"n": ?(\d+)', output.read_text()) == ["1", "2", "4", "8", "16"]


def three_nodes(directory, store):
    controller, cluster_id, nodes = f"127.0.0.1:{steady_port()}", uuid_text(random_uuid()), []
    for number in (1, 2, 3):
        settings = {
            "node.id": number,
            "process.roles": "broker" + ",controller" * (number == 1),
            "listeners": f"PLAINTEXT://127.0.0.1:{steady_port()}"
            + f",CONTROLLER://{controller}" * (number == 1),
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.bootstrap.servers": controller,
            "remote.storage.url": store,
        }
        words = ("--cluster-id", cluster_id, *["--standalone"] * (number == 1))
        nodes.append(MonitoredNode(directory / f"node-{number}", SMALL | settings, *words))
    return nodes


@pytest.mark.long
def test_an_undelete_in_three_nodes_survives_a_new_leader_and_its_backup_is_served(tmp_path, monkeypatch):
    (store := tmp_path / "store").mkdir()
    with ExitStack() as stack:
        site = started(stack, three_nodes(tmp_path, store), store)
        site.admin.create_topic("t", 1, 3, {"min.insync.replicas": "2"})
        site.produce("t", [b"%d" % number * 100_000 for number in range(6)])
        site.admin.alter_group_offsets("readers", {Partition("t", 0): 3})
        before = site.records("t")
        site.delete("t")
        append, sent = undelete._append, []

        def append_once(partition, batch, cluster):
            sent.append(batch)
            yield from append(partition, batch, cluster) if batch == sent[0] else interrupt()

        with monkeypatch.context() as patches:
            patches.setattr(undelete, "_append", append_once)
            site.restore("t", "--keep-offsets", code=1)
        leader = site.nodes[site.admin.describe_topic("t").partitions[0].leader - 1]
        leader.process.terminate()
        leader.process.wait()
        leader.start()
        until(lambda: len(site.admin.describe_topic("t").partitions[0].isr) == 3, "the old leader is back")
        site.restore("t", "--keep-offsets")
        site.produce("t", [b"new"])
        assert site.records("t")[:-1] == before
        assert site.admin.group_offsets("readers") == {("t", 0): 3}
        logs = [node.directory / "t-0" / f"{0:020d}.log" for node in site.nodes]
        until(lambda: len({log.read_bytes() for log in logs}) == 1, "the replicas are the same")
        site.point()
    report = json.loads(output_of("backup", "verify", "--store", store, "--start", "--json"))
    assert report["groups"] == 1
    assert report["records"] >= 8
