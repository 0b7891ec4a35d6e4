"""The topics that Rafka creates for dead letters and jobs keep their records until somebody has dealt with them."""

import time
from contextlib import ExitStack
from functools import partial

import pytest

from rafka import streams, testing
from rafka.client import GROUP, Admin, Consumer, Producer, Worker
from rafka.client.dead_letters.topics import ensure_lasting_topic
from rafka.client.share.finished_jobs import trim_finished_jobs
from rafka.net.compression import Compression
from tests.cli.command import CommandLine, in_process
from tests.client.interfaces import QUICK_GROUPS, until

DAY_MS = 86_400_000


@pytest.fixture
def node():
    with testing.broker(settings=QUICK_GROUPS) as broker:
        yield broker


def retention_ms(node, topic):
    with Admin(node.bootstrap) as admin:
        return admin.describe_configs(topic)["retention.ms"].value


def create_as_rafka(node, topic):
    with Admin(node.bootstrap) as admin:
        admin.perform(lambda cluster: ensure_lasting_topic(cluster.topology, topic, ["orders"]), "creating")


def test_jobs_and_letters_outlast_the_default_retention(node):
    with Worker(
        node.bootstrap, "emails", group_id="mailers", handler=lambda job: int(job.value), reject_on=ValueError
    ):
        node.produce("emails", "no number")
        node.wait_for_jobs("mailers", "emails")
    node.produce("emails", "1")
    node.produce("ordinary", "a")
    node.advance(days=8)
    until(lambda: node.advance(minutes=10) or not node.records("ordinary"))
    assert [len(node.records(topic)) for topic in ("emails", "dlq.mailers", "dlq.mailers.tracebacks")] == [
        2,
        1,
        1,
    ]


@pytest.mark.parametrize(
    ("case", "left"),
    [
        ("finished", b"cd"),
        ("slow reader", b"bcd"),
        ("reader without a commit", b"abcd"),
        ("reader of another topic", b"cd"),
        ("new group", b"abcd"),
        ("own topic", b"abcd"),
    ],
)
def test_only_old_jobs_that_no_group_needs_are_deleted_and_only_from_rafkas_topics(node, case, left):
    now_ms = int(time.time() * 1000)
    if case == "own topic":
        node.create_topic("emails", 1, retention_ms=-1, retention_bytes=-1, cleanup_policy="delete")
    with (
        Worker(node.bootstrap, "emails", group_id="mailers", handler=repr),
        Producer(node.bootstrap) as producer,
    ):
        for value, days in [("a", 9), ("b", 9), ("c", 1), ("d", 9)]:
            producer.send("emails", value, timestamp=now_ms - days * DAY_MS)
        node.wait_for_jobs("mailers", "emails")
    group = "newcomers" if case == "new group" else "mailers"
    with Admin(node.bootstrap) as admin, ExitStack() as readers:
        if case == "slow reader":
            admin.alter_group_offsets("audit", {("emails", 0): 1})
        elif case.startswith("reader"):
            node.produce("orders", "a")
            topic = "orders" if case == "reader of another topic" else "emails"
            reader = Consumer(node.bootstrap, topic, group_id="audit", enable_auto_commit=False)
            assert readers.enter_context(reader).poll(30)
        admin.perform(
            lambda cluster: trim_finished_jobs(cluster.topology, group, ["emails"], Compression(), now_ms),
            "trimming",
        )
    assert b"".join(value for _, value in node.records("emails")) == left


@pytest.mark.parametrize("copies", ["true", "false"])
def test_a_job_stays_while_its_letter_waits_so_that_a_redrive_has_its_headers(node, copies):
    now_ms = int(time.time() * 1000)

    def trim():
        admin.perform(
            lambda cluster: trim_finished_jobs(
                cluster.topology, "mailers", ["emails"], Compression(), now_ms
            ),
            "trimming",
        )

    def stored():
        with Consumer(node.bootstrap, "emails", auto_offset_reset="earliest") as consumer:
            return [(job.offset, list(job.headers)) for job in consumer.poll(30)]

    with Admin(node.bootstrap) as admin, Producer(node.bootstrap) as producer:
        admin.alter_configs("mailers", {"errors.deadletterqueue.copy.record.enable": copies}, GROUP)
        with Worker(
            node.bootstrap,
            "emails",
            group_id="mailers",
            handler=lambda job: int(job.value),
            reject_on=ValueError,
        ):
            for value in ("0", "no number", "2"):
                producer.send("emails", value, headers={"task": value}, timestamp=now_ms - 9 * DAY_MS)
            node.wait_for_jobs("mailers", "emails")
        trim()
        assert [value for _, value in node.records("emails")] == [b"no number", b"2"]
        CommandLine(node.bootstrap)("dead-letters redrive dlq.mailers --yes")
        trim()
        assert stored() == [(3, [("task", b"no number")])]


def test_a_worker_deletes_its_old_finished_jobs(node):
    worker = partial(Worker, node.bootstrap, "emails", group_id="mailers", handler=repr)
    with worker(), Producer(node.bootstrap) as producer:
        producer.send("emails", "old", timestamp=int(time.time() * 1000) - 9 * DAY_MS)
        node.wait_for_jobs("mailers", "emails")
    with worker():
        until(lambda: not node.records("emails"))


def test_a_topic_policy_decides_over_the_retention():
    with testing.broker(settings={"topic.ceilings": f"retention.ms:{DAY_MS}"}) as node:
        create_as_rafka(node, "dlq.orders")
        assert retention_ms(node, "dlq.orders") == str(DAY_MS)


@pytest.mark.parametrize("creator", ["rafka", "user"])
def test_only_old_letters_that_no_longer_wait_are_deleted_and_only_from_rafkas_topics(node, creator):
    def remaining():
        return b"".join(value for _, value in node.records("dlq.orders"))

    node.create_topic("orders", 1)
    if creator == "rafka":
        create_as_rafka(node, "dlq.orders")
    else:
        node.create_topic("dlq.orders", 1, retention_ms=-1)
    now_ms = int(time.time() * 1000)
    with Producer(node.bootstrap) as producer:
        for offset, (value, topic, days) in enumerate(
            [("a", "orders", 9), ("b", "gone", 9), ("c", "orders", 9), ("d", "orders", 1)]
        ):
            origin = {"topic": topic, "partition": "0", "offset": str(offset)}
            headers = {f"__connect.errors.{name}": text for name, text in origin.items()}
            producer.send("dlq.orders", value, headers=headers, timestamp=now_ms - days * DAY_MS)
    cli = CommandLine(node.bootstrap)
    cli("dead-letters redrive dlq.orders --yes", 3)
    assert remaining() == (b"bcd" if creator == "rafka" else b"abcd")
    cli("dead-letters dismiss dlq.orders --skipped --yes")
    assert remaining() == (b"d" if creator == "rafka" else b"abcd")


def test_the_letters_of_a_view_do_not_expire(node):
    node.produce("orders", '{"amount": 1}')
    query = "CREATE MATERIALIZED VIEW total AS SELECT sum(amount) AS amount FROM orders"
    in_process("sql", query, "-b", node.bootstrap)
    assert retention_ms(node, "total-failed") == "-1"


def test_the_letters_of_a_pipeline_do_not_expire(node, tmp_path):
    node.produce("orders", '{"amount": "none"}')
    (tmp_path / "copy.toml").write_text(
        """
        dead_letters = "orders.dlq"
        source = { type = "topic", topic = "orders" }
        transform = [{ type = "cast", fields = { amount = "int" } }]
        sink = { type = "topic", topic = "clean" }
        """
    )
    CommandLine(node.bootstrap)(f"connect run --once {tmp_path / 'copy.toml'}", code=3)
    assert retention_ms(node, "orders.dlq") == "-1"


def test_the_letters_of_an_application_do_not_expire(node, tmp_path):
    node.produce("orders", "not JSON")
    topology = streams.stream("orders", dead_letters="orders-dead").to("clean")
    with streams.Application(topology, node.bootstrap, name="cleaner", state_dir=tmp_path):
        node.wait_for("orders-dead", 1, timeout_s=60)
    assert retention_ms(node, "orders-dead") == "-1"
