"""The recipes of docs/streams/engines.md write what its topology writes, into the same partitions."""

import json
import random
import runpy
import sys
import time
from collections import defaultdict
from contextlib import ExitStack, closing

import pytest
from confluent_kafka import TopicPartition

from rafka.streams import TestDriver
from tests.clients.support import PATIENCE, consumer_of, create, producer_of
from tests.jvm.engines.recipes import environment_of, save, shown, until_killed
from tests.jvm.support import MARKS, jars

pytestmark = MARKS
PARTITIONS = {"orders": 3, "totals": 5}
CUSTOMERS = [f"{name}-{number}" for name in ("ann", "zoë", "李") for number in range(5)]
STEP_MS = 5000
"""The span of one transaction's orders. Two are within the grace, so no order is late for any engine."""
MINUTE = len(CUSTOMERS)
"""The most results that one window has."""


class Shop:
    """Gives the same orders to the broker and to the page's topology, and collects what each side makes of them."""

    def __init__(self, bootstrap, topology, resources):
        for topic, count in PARTITIONS.items():
            create(bootstrap, topic, count)
        self.bootstrap = bootstrap
        self.expected, self.committed, self.written = [], [], []
        self._driver = TestDriver(topology, partitions=PARTITIONS)
        self._random = random.Random(1)
        self._time = (int(time.time()) - 86_400) * 1000
        self._producer = producer_of(bootstrap, transactional_id="shop", partitioner="murmur2_random")
        self._producer.init_transactions(PATIENCE)
        self._readers = []
        for level, results in (("read_committed", self.committed), ("read_uncommitted", self.written)):
            reader = consumer_of(bootstrap, level, isolation_level=level, fetch_wait_max_ms=100)
            reader.assign([TopicPartition("totals", one, 0) for one in range(PARTITIONS["totals"])])
            self._readers.append((resources.enter_context(closing(reader)), results))

    def _sell(self, customers, least=-20, is_aborted=False):
        self._producer.begin_transaction()
        for customer in customers:
            order = json.dumps({"customer": customer, "amount": self._random.randrange(least, 100)}).encode()
            placed = self._time + self._random.randrange(STEP_MS)
            self._producer.produce("orders", order, customer, timestamp=placed)
            if not is_aborted:
                self._driver.send("orders", order, key=customer, time=placed)
        assert self._producer.flush(PATIENCE) == 0
        (self._producer.abort_transaction if is_aborted else self._producer.commit_transaction)(PATIENCE)
        self._time += STEP_MS
        self.expected += [
            (one.partition, one.key, one.value) for one in self._driver.records("totals", "bytes")
        ]

    def _read(self):
        for reader, results in self._readers:
            for one in reader.consume(10_000, 0.005):
                assert one.error() is None
                results.append((one.partition(), one.key().decode(), one.value()))

    def _trade(self):
        """Stay some minutes ahead of the engine, so that it always has work."""
        if len(self.expected) < len(self.written) + 5 * MINUTE:
            self._sell(self._random.choices(CUSTOMERS, k=8), is_aborted=self._random.random() < 0.15)
        self._read()

    def advance(self, engine):
        """Trade until the engine has committed results that were not due when this began."""
        goal = len(self.expected) + 2 * MINUTE
        engine.until(lambda: self._trade() or len(self.committed) >= goal, "results are committed")

    def get_ahead_of_the_commits(self, engine):
        def is_ahead():
            before = len(self.written)
            self._trade()
            return len(self.written) > max(before, len(self.committed))

        engine.until(is_ahead, "a transaction has results")

    def close_and_compare(self, engine, arranged=list):
        """Close all windows by later orders in every partition, and compare each customer's results."""
        self._time += 600_000
        self._sell(CUSTOMERS, least=1)
        engine.until(
            lambda: self._read() or set(self.committed) >= set(self.expected) or self._is_wrong(), "the end"
        )
        assert {partition for partition, _, _ in self.expected} == set(range(PARTITIONS["totals"]))
        assert by_place(arranged(self.committed)) == by_place(arranged(self.expected))

    def _is_wrong(self):
        return not set(self.committed) <= set(self.expected)


def by_place(results):
    values = defaultdict(list)
    for partition, key, value in results:
        values[partition, key].append(value)
    return values


@pytest.fixture
def shop(broker, tmp_path):
    places = {"127.0.0.1:9092": broker.address, "/var/lib/totals": tmp_path / "checkpoints"}
    save(shown("streams/engines.md", places), tmp_path)
    with ExitStack() as resources:
        yield Shop(broker.address, runpy.run_path(str(tmp_path / "topology.py"))["topology"], resources)


def test_rafka_streams_writes_the_results_that_the_others_are_held_to(shop, tmp_path):
    command = [sys.executable, "-m", "rafka", "streams", "run", "topology.py:topology", "-b", shop.bootstrap]
    with until_killed(tmp_path, *command) as streams:
        shop.advance(streams)
        shop.close_and_compare(streams)


def kill_and_resume_flink(shop, folder, *command, **environment):
    def configure(*lines):
        with (folder / "config.yaml").open("a") as config:
            config.writelines(f"{line}\n" for line in lines)

    configure("rest.bind-address: 127.0.0.1", "jobmanager.bind-host: 127.0.0.1")
    with until_killed(folder, *command, **environment) as flink:
        shop.advance(flink)
        shop.get_ahead_of_the_commits(flink)
    complete = [path.parent for path in folder.glob("checkpoints/*/chk-*/_metadata")]
    newest = max(complete, key=lambda path: int(path.name.removeprefix("chk-")))
    configure(f"execution.state-recovery.path: {newest.as_uri()}")
    with until_killed(folder, *command, **environment) as flink:
        shop.advance(flink)
        shop.close_and_compare(flink)


@pytest.mark.long
def test_flink_sql_commits_each_result_once_although_it_is_killed(shop, tmp_path):
    client = ["java", "-cp", f"{jars('engines/flink')}/*", "org.apache.flink.table.client.SqlClient"]
    options = ["-i", "tables.sql", "-f", "totals.sql", "--history", tmp_path / "history"]
    kill_and_resume_flink(shop, tmp_path, *client, *options, FLINK_CONF_DIR=tmp_path)


@pytest.mark.long
def test_kafka_streams_writes_the_same_results(shop, tmp_path):
    with until_killed(tmp_path, "java", "-cp", f"{jars('applications')}/*", "Totals.java") as streams:
        shop.advance(streams)
        shop.close_and_compare(streams)


@pytest.mark.engines
@pytest.mark.timeout(1800)
def test_pyflink_commits_each_result_once_although_it_is_killed(shop, tmp_path):
    (connector,) = jars("engines/flink").glob("flink-sql-connector-kafka-*.jar")
    kill_and_resume_flink(shop, tmp_path, environment_of("apache-flink==2.2.1"), "totals_flink.py", connector)


@pytest.mark.engines
@pytest.mark.timeout(1800)
def test_spark_writes_the_same_results(shop, tmp_path):
    python = environment_of("pyspark==4.2.1")
    connector = ",".join(map(str, jars("engines/spark").glob("*.jar")))
    command = [python.with_name("spark-submit"), "--master", "local[2]", "--jars", connector]
    command += ["--driver-memory", "600m", "--conf", "spark.ui.enabled=false", "totals_spark.py"]
    with until_killed(tmp_path, *command, PYSPARK_PYTHON=python, SPARK_LOCAL_IP="127.0.0.1") as spark:
        shop.advance(spark)
        shop.close_and_compare(spark, sorted)  # a batch has its windows in no order
