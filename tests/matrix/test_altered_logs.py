"""Five clients read the topics that erasure, mirroring, promotion, failover, forking and a restore leave behind.

Release 0.2.0 makes each kind of topic and restores its backup. This version then takes over the data directory, does
the same, and serves the topics of both. Every client must get exactly the remaining records, and end without a lag.
"""

import json
import os
import subprocess
import sys
from contextlib import ExitStack, chdir
from pathlib import Path

import pytest
from confluent_kafka import KafkaError, TopicPartition

from tests.cli.process import ROOT
from tests.clients.support import PATIENCE, consumer_of, create, producer_of, until
from tests.jvm.support import FLAGS, LOGGING, compiled, jars, made
from tests.matrix.support import CACHE, HERE, MARKS, go_program, js_program, make, needs
from tests.process.restartable_broker import RestartableBroker
from tests.process.test_released_version import command_of
from tests.releases import THIRD, source_of

pytestmark = MARKS
SETTINGS = {
    "offsets.topic.num.partitions": "1",
    "group.initial.rebalance.delay.ms": "0",
    "remote.log.manager.task.interval.ms": "200",
}
# Each word is a batch, and each letter is the key of a record. The key x is erased.
ERASED_LOGS = {"erased": "x x x a x x bx c x x", "erased-in-batch": "a bxx", "all-erased": "x x"}
MIXED_LOG = ERASED_LOGS["erased"]


def rafka(broker, *words):
    return command_of(ROOT, *words, "-b", broker.address)


def write(broker, topic, log):
    """Append the batches of `log`. Return the values that an erasure of x leaves."""
    producer = producer_of(broker.address, linger_ms=1000)
    producer.list_topics(topic, PATIENCE)
    for batch in log.split():
        for key in batch:
            producer.produce(topic, key=key, value=key, partition=0)
        assert producer.flush(PATIENCE) == 0
    return [key for key in log if key not in "x "]


def make_topics(origin, broker, prefix):
    """Make each kind of topic on `broker`, partly by mirroring `origin`. Return the values of each topic."""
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
    rafka(broker, "mirror", "failover", prefix, "--topic", failed_over)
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
def expected(tmp_path_factory):
    """The values of each BOOTSTRAP/TOPIC, while this version serves them all."""
    released = source_of(THIRD, tmp_path_factory.getbasetemp())
    store = tmp_path_factory.mktemp("store")
    with ExitStack() as stack:

        def new_broker(name):
            broker = RestartableBroker(
                tmp_path_factory.mktemp(name), SETTINGS | {"remote.storage.url": str(store)}
            )
            stack.callback(broker.end)
            return broker

        origin, main = RestartableBroker(tmp_path_factory.mktemp("origin"), SETTINGS), new_broker("main")
        stack.callback(origin.end)
        origin.serve("auto")
        on_main, targets = {}, {}
        for prefix, source in (("released", released), ("current", ROOT)):
            main.end()
            with chdir(source), pytest.MonkeyPatch.context() as patch:
                patch.setenv("PYTHONPATH", str(source))
                main.serve("auto")
            topics = make_topics(origin, main, prefix)
            on_main |= topics
            rafka(main, "backup", "enable", "--every", "1s")
            rafka(main, "backup", "status", "--wait", "60")
            restored = new_broker(f"restored-{prefix}")
            command_of(
                source, "restore", "--store", str(store), "--data-dir", str(restored.directory / "data")
            )
            restored.serve("auto")
            targets |= {f"{restored.address}/{topic}": values for topic, values in topics.items()}
        yield targets | {f"{main.address}/{topic}": values for topic, values in on_main.items()}


def assert_reads(expected, command, **environment):
    """Run a program that reads the topics to their ends, and compare what it has seen."""
    done = subprocess.run(
        [*command, *expected],
        capture_output=True,
        text=True,
        env=os.environ | environment,
        timeout=500,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    seen = {line["fact"]: line["seen"] for line in map(json.loads, done.stdout.splitlines())}
    assert seen == {target: {"values": values, "lag": 0} for target, values in expected.items()}


@needs("go")
def test_kafka_go(expected):
    assert_reads(expected, [go_program(), "kafka-go-read-to-end"])


@needs("node", "npm")
def test_kafkajs(expected):
    assert_reads(expected, ["node", Path(js_program()).with_name("read_to_end.js")])


@pytest.mark.long
def test_kafka_python_2(expected):
    requirements = HERE / "python" / "requirements.txt"
    with made("python", requirements, cache=CACHE) as (directory, empty):
        if empty:
            install = [
                sys.executable,
                "-m",
                "pip",
                "install",
                "--no-deps",
                "--upgrade",
                "--target",
                str(directory),
            ]
            make([*install, "-r", str(requirements)], directory)
    assert_reads(expected, [sys.executable, HERE / "python" / "read_to_end.py"], PYTHONPATH=str(directory))


@needs("java", "javac", "mvn")
def test_java(expected):
    class_path = f"{compiled('server', HERE / 'java' / 'ReadToEnd.java')}{os.pathsep}{jars('server')}/*"
    assert_reads(expected, ["java", *FLAGS, LOGGING, "-cp", class_path, "ReadToEnd"])


def test_librdkafka_commits_the_end_of_each_log(expected):
    seen = {}
    for target in expected:
        bootstrap, topic = target.split("/")
        consumer = consumer_of(bootstrap, "librdkafka", enable_partition_eof=True, fetch_wait_max_ms=20)
        try:
            partition, values = TopicPartition(topic, 0), []
            consumer.assign([partition])
            while not (message := consumer.poll(PATIENCE)).error():
                values.append(message.value().decode())
            assert message.error().code() == KafkaError._PARTITION_EOF
            (committed,) = consumer.commit(asynchronous=False)
            end = consumer.get_watermark_offsets(partition, PATIENCE)[1]
            seen[target] = {"values": values, "lag": end - committed.offset}
        finally:
            consumer.close()
    assert seen == {target: {"values": values, "lag": 0} for target, values in expected.items()}
