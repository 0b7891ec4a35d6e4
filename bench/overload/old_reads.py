"""The rows in which a client reads old records of many partitions, beside a quiet producer."""

import time

from confluent_kafka import Consumer, TopicPartition

from bench.overload.figures import Figure
from bench.overload.floods import QUIET_RATE, quiet_figures
from bench.overload.testbed import Testbed
from bench.side_by_side.loads import LOAD_S_MAX, LoadError

PARTITIONS = 200
QUIET_P99_MS_GOAL = 25
REPLAY_TIME_GOAL = 1.5
WARM_UP_RUNS = 3
"""Kafka must compile its code, and Rafka imports the group coordinator for its first consumer."""


def replay(testbed: Testbed) -> list[Figure]:
    filled = _fill(testbed)
    for _ in range(WARM_UP_RUNS):
        _consume(testbed, filled["topic"], filled["records"])
    testbed.age_records()
    with testbed.running("quiet", rate=QUIET_RATE) as quiet:
        cpu_before = testbed.cpu_seconds()
        seconds = _consume(testbed, filled["topic"], filled["records"])
        cpu_seconds = testbed.cpu_seconds() - cpu_before
    return [
        Figure(
            f"time to read {filled['records']:,} batches, s", seconds, times_kafka_at_most=REPLAY_TIME_GOAL
        ),
        Figure("broker's CPU time, s", cpu_seconds),
        *quiet_figures(quiet, QUIET_P99_MS_GOAL),
    ]


def search(testbed: Testbed) -> list[Figure]:
    filled = _fill(testbed)
    middle_ms = int(1000 * (time.time() - filled["secs"] / 2))
    for _ in range(WARM_UP_RUNS):
        testbed.run("search", topic=filled["topic"], timestamp=middle_ms)
    testbed.age_records()
    with testbed.running("quiet", rate=QUIET_RATE) as quiet:
        searched = testbed.run("search", topic=filled["topic"], timestamp=middle_ms)
    return [
        Figure(f"time to search {PARTITIONS} partitions, ms", 1000 * searched["secs"]),
        *quiet_figures(quiet, QUIET_P99_MS_GOAL),
    ]


def _fill(testbed: Testbed) -> dict:
    testbed.start()
    return testbed.run("fill", partitions=PARTITIONS, records=testbed.args.batches, inflight=20)


def _consume(testbed: Testbed, topic: str, records: int) -> float:
    """Read a topic from its start with librdkafka, and return the seconds that this took."""
    consumer = Consumer(
        {"bootstrap.servers": testbed.brokers.bootstrap, "group.id": "replay", "enable.auto.commit": False}
    )
    try:
        consumer.list_topics(topic, LOAD_S_MAX)
        began = time.monotonic()
        consumer.assign([TopicPartition(topic, partition, 0) for partition in range(PARTITIONS)])
        while records:
            if time.monotonic() > began + LOAD_S_MAX:
                raise LoadError(f"{records} records did not arrive")
            for message in consumer.consume(min(records, 10_000), 0.1):
                if message.error():
                    raise LoadError(str(message.error()))
                records -= 1
        return time.monotonic() - began
    finally:
        consumer.close()
