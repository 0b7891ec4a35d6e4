"""Every client reads the topics that erasure, mirroring, promotion, failover, forking and a restore leave behind.

The previous release makes each kind of topic and restores its backup. This version then takes over the data
directory, does the same, and serves the topics of both. Every client must get exactly the remaining records, and end
without a lag.
"""

from contextlib import ExitStack, closing

import pytest
from confluent_kafka import KafkaError, TopicPartition

from tests.cli.process import ROOT
from tests.clients.support import PATIENCE, consumer_of, create, producer_of, until
from tests.matrix.aged.agents import CLIENTS, KAFKA_GO_CONN, KAFKA_PYTHON_2
from tests.matrix.aged.logs import Log, Record
from tests.matrix.aged.readings import BEGINNING, Reading, read_all
from tests.matrix.aged.sites import Site, serve
from tests.matrix.support import MARKS
from tests.process.programs import command_of
from tests.process.restartable_broker import RestartableBroker
from tests.releases import PREVIOUS, source_of

pytestmark = MARKS
SETTINGS = {
    "offsets.topic.num.partitions": "1",
    "group.initial.rebalance.delay.ms": "0",
    "remote.log.manager.task.interval.ms": "200",
}
# Each word is a batch, and each letter is the key of a record. The key x is erased.
ERASED_LOGS = {"erased": "x x x a x x bx c x x", "erased-in-batch": "a bxx", "all-erased": "x x"}
MIXED_LOG = ERASED_LOGS["erased"]
IN_EVERY_RUN = {"java", "kafka-go-conn", "kafkajs"}


def rafka(broker, *words):
    return command_of(ROOT, *words, "-b", broker.address)


def write(broker, topic, log):
    """Append the batches of `log`. Return the records that an erasure of x leaves."""
    producer = producer_of(broker.address, linger_ms=1000)
    producer.list_topics(topic, PATIENCE)
    reports = []
    for batch in log.split():
        for key in batch:
            producer.produce(
                topic, key, key, partition=0, on_delivery=lambda _, message: reports.append(message)
            )
        assert producer.flush(PATIENCE) == 0
    records = [Record.of(message.offset(), message.key(), message.value()) for message in reports]
    return [record for record in records if record.key != b"x"]


def make_topics(origin, broker, prefix):
    """Make each kind of topic on `broker`, partly by mirroring `origin`. Return the records of each topic."""
    expected = {}
    for name, log in ERASED_LOGS.items():
        topic = create(broker.address, f"{prefix}-{name}")
        expected[topic] = write(broker, topic, log)
        rafka(broker, "erase", topic, "--key", "x")

    tiered, fork = create(broker.address, f"{prefix}-tiered", remote_storage_enable="true"), f"{prefix}-fork"
    expected[tiered] = expected[fork] = write(broker, tiered, MIXED_LOG)
    rafka(broker, "erase", tiered, "--key", "x")
    rafka(broker, "topic", "fork", tiered, fork)

    mirrored, promoted, failed_over = (f"{prefix}-{name}" for name in ("mirrored", "promoted", "failed-over"))
    for topic, log in ((mirrored, MIXED_LOG), (promoted, "a b"), (failed_over, "a b")):
        expected[topic] = write(origin, create(origin.address, topic), log)
    rafka(origin, "erase", mirrored, "--key", "x")
    rafka(broker, "mirror", "create", prefix, "--from", origin.address, "--topic", f"{prefix}-.*")
    for topic in (mirrored, promoted, failed_over):
        until(lambda topic=topic: end_of(broker, topic) == end_of(origin, topic), f"{topic} is copied")
    rafka(broker, "mirror", "verify", prefix)
    rafka(broker, "mirror", "promote", prefix, "--topic", promoted)
    rafka(broker, "mirror", "failover", prefix, "--newest", "--topic", failed_over)
    expected[promoted] += write(broker, promoted, "c")  # in the other topic, the marker stays the last batch
    return expected


def end_of(broker, topic):
    consumer = consumer_of(broker.address, "ends")
    try:
        if topic not in consumer.list_topics(timeout=PATIENCE).topics:
            return None
        return consumer.get_watermark_offsets(TopicPartition(topic, 0), PATIENCE)[1]
    finally:
        consumer.close()


@pytest.fixture(scope="module")
def sites(tmp_path_factory):
    """The broker that made the topics and the two that were restored from it, all in this version."""
    released = source_of(PREVIOUS, tmp_path_factory.getbasetemp())
    store = tmp_path_factory.mktemp("store")
    with ExitStack() as stack:

        def new_broker(name):
            broker = RestartableBroker(
                tmp_path_factory.mktemp(name), SETTINGS | {"remote.storage.url": str(store)}
            )
            stack.callback(broker.end)
            return broker

        def site_of(broker, topics):
            site = stack.enter_context(Site(broker.address))
            site.logs = {
                topic: Log(topic, records, end=site.end_of(topic)) for topic, records in topics.items()
            }
            return site

        origin, main = RestartableBroker(tmp_path_factory.mktemp("origin"), SETTINGS), new_broker("main")
        stack.callback(origin.end)
        origin.serve("auto")
        on_main, sites = {}, []
        for prefix, source in (("released", released), ("current", ROOT)):
            main.end()
            serve(main, source)
            topics = make_topics(origin, main, prefix)
            on_main |= topics
            rafka(main, "backup", "enable", "--every", "1s")
            rafka(main, "backup", "status", "--wait", "60")
            restored = new_broker(f"restored-{prefix}")
            command_of(
                source, "restore", "--store", str(store), "--data-dir", str(restored.directory / "data")
            )
            restored.serve("auto")
            sites.append(site_of(restored, topics))
        yield [*sites, site_of(main, on_main)]


@pytest.mark.parametrize(
    "client",
    [
        client.as_parameter(*([] if client.name in IN_EVERY_RUN else [pytest.mark.long]))
        for client in [*CLIENTS, KAFKA_GO_CONN, KAFKA_PYTHON_2]
    ],
)
def test_a_client_reads(sites, client):
    for site in sites:
        readings = [Reading(topic, BEGINNING, "read_committed", 1 << 20) for topic in site.logs]
        assert read_all(client, site, readings) == {}


def test_librdkafka_commits_the_end_of_each_log(sites):
    for site in sites:
        for log in site.logs.values():
            settings = {"enable_partition_eof": True, "fetch_wait_max_ms": 20}
            with closing(consumer_of(site.bootstrap, "librdkafka", **settings)) as consumer:
                consumer.assign([TopicPartition(log.topic, 0)])
                offsets = []
                while not (message := consumer.poll(PATIENCE)).error():
                    offsets.append(message.offset())
                assert message.error().code() == KafkaError._PARTITION_EOF
                assert offsets == [record.offset for record in log.records], log.topic
                assert consumer.commit(asynchronous=False)[0].offset == log.end, log.topic
