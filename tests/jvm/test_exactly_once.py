"""Kafka Streams and Kafka Connect deliver exactly once, although they and the broker are killed at random points."""

import random
from collections import Counter, defaultdict
from contextlib import closing

import pytest
from confluent_kafka import TopicPartition

from tests.clients.support import consumer_of, create, producer_of, until
from tests.jvm.conftest import SETTINGS
from tests.jvm.programs import connect_worker, is_accepted, until_killed
from tests.jvm.support import HERE, MARKS, tool
from tests.process.restartable_broker import RestartableBroker

pytestmark = MARKS
START_SECONDS = 180
QUICK = {
    "group.streams.session.timeout.ms": "6000",
    "group.streams.heartbeat.interval.ms": "300",
    "group.streams.num.standby.replicas": "1",
    "transaction.state.log.num.partitions": "2",
}


@pytest.fixture
def broker(java, tmp_path):
    lives = RestartableBroker(tmp_path, SETTINGS | QUICK)
    try:
        lives.serve("auto")
        yield lives
        lives.stop()
    finally:
        lives.end()


class Pipeline:
    """Keeps feeding a program's input, so that every kill finds work in flight, and reads its committed output."""

    def __init__(self, bootstrap, source, sink, partitions):
        self.sent, self.received = [], []
        self._source = create(bootstrap, source, partitions)
        self._producer = producer_of(bootstrap, enable_idempotence=True, sticky_partitioning_linger_ms=0)
        self._consumer = consumer_of(bootstrap, "reader", isolation_level="read_committed")
        self._consumer.assign([TopicPartition(create(bootstrap, sink), 0, 0)])

    def advance(self):
        """Go on until the output has a random number of records that were not due when this began."""
        goal = len(self.sent) + random.randint(20, 100)
        until(lambda: self._step(3) >= goal, "the output grows", START_SECONDS)

    def drain(self):
        assert self._producer.flush(START_SECONDS) == 0
        until(lambda: self._step(0) >= len(self.sent), "the output is complete", START_SECONDS)

    def _step(self, count):
        for _ in range(count):
            self.sent.append(b"word-%d" % random.randrange(50))
            self._producer.produce(self._source, self.sent[-1])
        self.received += [one for one in self._consumer.consume(10_000, 0.01) if not one.error()]
        return len(self.received)

    def close(self):
        self._consumer.close()


@pytest.mark.long_cases("streams")
@pytest.mark.parametrize("protocol", [pytest.param("classic", marks=pytest.mark.long), "streams"])
def test_a_word_count_counts_every_word_once(broker, tmp_path, protocol):
    settings = [f"group.protocol={protocol}", "processing.guarantee=exactly_once_v2", "num.stream.threads=2"]
    settings += ["session.timeout.ms=6000", "heartbeat.interval.ms=300"] if protocol == "classic" else []

    def instance(number):
        own = [tmp_path / f"state-{number}", f"application.server=127.0.0.1:{number}", *settings]
        return until_killed(
            tmp_path / f"log-{number}", HERE / "streams" / "WordCount.java", broker.address, "app", *own
        )

    with closing(Pipeline(broker.address, "app", "app-counts", 4)) as pipeline:
        with instance(1):
            pipeline.advance()
        with instance(1):
            with instance(2):
                pipeline.advance()
                broker.kill()
                broker.serve("auto")
                pipeline.advance()
            pipeline.advance()
            pipeline.drain()
            if protocol == "streams":
                check_the_streams_tool(broker.address)
    counts = defaultdict(list)
    for one in pipeline.received:
        counts[one.key()].append(int(one.value()))
    assert counts == {word: list(range(1, total + 1)) for word, total in Counter(pipeline.sent).items()}


def check_the_streams_tool(bootstrap):
    command = ["streams.StreamsGroupCommand", "--bootstrap-server", bootstrap]
    assert tool(*command, "--list").split() == ["app"]
    assert "ACTIVE: 0:[" in tool(*command, "--describe", "--group", "app", "--members")
    assert "-repartition" in tool(*command, "--describe", "--group", "app", "--offsets")


@pytest.mark.long
def test_a_source_connector_of_a_distributed_worker_copies_every_record_once(broker, tmp_path):
    url, worker = connect_worker(broker.address, tmp_path)
    connector = {
        "connector.class": "org.apache.kafka.connect.mirror.MirrorSourceConnector",
        "exactly.once.support": "required",
        "transaction.boundary": "interval",
        "transaction.boundary.interval.ms": "200",
        "consumer.isolation.level": "read_committed",
        "topics": "in",
        "source.cluster.alias": "a",
        "source.cluster.bootstrap.servers": broker.address,
        "target.cluster.bootstrap.servers": broker.address,
        "emit.offset-syncs.enabled": "false",
    }
    with closing(Pipeline(broker.address, "in", "a.in", 1)) as pipeline:
        with until_killed(*worker):
            until(
                lambda: is_accepted(f"{url}/connectors/copy/config", connector),
                "the worker serves",
                START_SECONDS,
            )
            pipeline.advance()
        with until_killed(*worker):
            pipeline.advance()
            broker.kill()
            broker.serve("auto")
            pipeline.advance()
            pipeline.drain()
    assert [one.value() for one in pipeline.received] == pipeline.sent
