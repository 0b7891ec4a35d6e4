"""The option `like_kafka`. Each case shows Rafka's answer without the option, and Kafka's with it."""

import re
from contextlib import closing

import confluent_kafka
import pytest
from confluent_kafka.admin import AdminClient

import rafka.testing
from rafka.client import Consumer, Producer
from rafka.testing.simulation.plan import plan_of
from tests.cli.process import ROOT
from tests.clients.support import producer_of, take
from tests.jvm.differential.harness import Wire
from tests.testing.kafka_cases import QUICK_CASES, SETTINGS, SLOW_CASES, expected, results

FEW_PARTITIONS = {
    f"{topic}.num.partitions": 1
    for topic in ("offsets.topic", "transaction.state.log", "share.coordinator.state.topic")
}


@pytest.mark.parametrize("cases", [QUICK_CASES, pytest.param(SLOW_CASES, marks=pytest.mark.long)])
@pytest.mark.parametrize("like_kafka", [False, True])
def test_the_answers(like_kafka, cases, monkeypatch):
    monkeypatch.setattr("rafka.testing.like_kafka.producers.ENDING_MS", 60_000)  # for a machine that stalls
    with (
        rafka.testing.broker(like_kafka=like_kafka, settings=SETTINGS | FEW_PARTITIONS) as b,
        closing(Wire(b.bootstrap)) as wire,
    ):
        b.committed("g")  # a helper method creates the groups' topic, which clients must not notice
        assert results(wire, cases) == expected(cases, of_kafka=like_kafka)


def test_it_takes_back_each_numeric_default_that_the_manual_lists_as_different():
    manual = (ROOT / "docs/reference/differences.md").read_text("utf-8")
    of_kafka = dict(re.findall(r"^\| `([a-z.]+)` \| `(-?\d+)` \| `\d+` \|", manual, re.MULTILINE))
    del of_kafka["offsets.topic.replication.factor"]  # follows the number of nodes
    assert len(of_kafka) >= 3
    assert of_kafka.items() <= dict(plan_of(like_kafka=True).settings).items()


@pytest.mark.long
def test_clients_work_with_kafkas_answers_and_defaults(monkeypatch):
    monkeypatch.setattr("rafka.testing.like_kafka.topics.CREATION_MS", 3000)  # for a machine that stalls
    monkeypatch.setenv("RAFKA_TEST_LIKE_KAFKA", "1")
    with rafka.testing.broker() as b:
        admin = AdminClient({"bootstrap.servers": b.bootstrap, "allow.auto.create.topics": True})
        assert admin.list_topics("missing", timeout=60).topics["missing"].error is not None
        with Producer(b.bootstrap) as producer:
            producer.send("orders", b"pear")
        with Consumer(b.bootstrap, "orders", group_id="g", auto_offset_reset="earliest") as consumer:
            assert next(consumer).value == b"pear"
        assert len(admin.list_topics(timeout=60).topics["__consumer_offsets"].partitions) == 50


@pytest.mark.long
def test_librdkafka_commits_transactions_and_subscribes_to_a_pattern_in_a_cluster():
    with rafka.testing.cluster(like_kafka=True, topics={"orders": 1}, settings=FEW_PARTITIONS) as c:
        for value in (b"abandoned", b"pear"):
            producer = producer_of(c.bootstrap, transactional_id="shop")
            producer.init_transactions(60)
            producer.begin_transaction()
            producer.produce("orders", value)
            producer.flush(60)
        producer.commit_transaction(60)
        c.leader("orders").kill()
        producer.begin_transaction()
        producer.produce("orders", b"plum")
        producer.commit_transaction(60)
        settings = {"group.id": "g", "group.protocol": "consumer", "auto.offset.reset": "earliest"}
        with closing(confluent_kafka.Consumer({"bootstrap.servers": c.bootstrap, **settings})) as consumer:
            consumer.subscribe(["^ord.*"])
            assert [message.value() for message in take(consumer, 2)] == [b"pear", b"plum"]
