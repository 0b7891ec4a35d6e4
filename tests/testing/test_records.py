"""The helpers that write, read and wait, on a broker and on a cluster."""

import threading

import pytest
from confluent_kafka import Consumer, Producer

import rafka.testing
from rafka.core.errors import ConfigError, RafkaError
from rafka.testing import WaitTimeout


def test_records_come_from_all_partitions_with_details_on_request(kafka):
    kafka.create_topic("all", 3)
    producer = Producer({"bootstrap.servers": kafka.bootstrap, "compression.type": "zstd"})
    for n in range(6):
        producer.produce("all", b"%d" % n, b"k", partition=n % 3, headers={"h": None}, timestamp=1000 + n)
    assert producer.flush(30) == 0
    assert kafka.records("all") == [(b"k", b"%d" % n) for n in (0, 3, 1, 4, 2, 5)]
    assert kafka.records("all", 0) == [(b"k", b"0"), (b"k", b"3")]
    last = kafka.records("all", details=True)[-1]
    assert (last.topic, last.partition, last.offset, last.timestamp) == ("all", 2, 1, 1005)
    assert last.headers == (("h", None),)
    with pytest.raises(RafkaError, match="partitions: 0 to 2"):
        kafka.records("all", 3)


def test_a_consumer_reads_seeded_records_and_its_commits_are_seen(kafka):
    kafka.create_topic("seeded", 3)
    assert kafka.produce("seeded", "São", None, headers={"a": "ü"}, timestamp=7) == [(0, 0), (1, 0)]
    assert kafka.committed("g") == {}
    with pytest.raises(WaitTimeout, match=r"seeded-1 ends at 1, committed: nothing$"):
        kafka.wait_for_commit("g", "seeded", timeout_s=0)
    consumer = Consumer(
        {"bootstrap.servers": kafka.bootstrap, "group.id": "g", "auto.offset.reset": "earliest"}
    )
    consumer.subscribe(["seeded"])
    read = {one.value(): (one.headers(), one.timestamp()[1]) for one in consumer.consume(2, 30)}
    assert read == dict.fromkeys(["São".encode(), None], ([("a", "ü".encode())], 7))
    consumer.commit(asynchronous=True)
    kafka.wait_for_commit("g", "seeded")
    assert kafka.committed("g") == {("seeded", 0): 1, ("seeded", 1): 1}
    consumer.close()


def test_keys_are_partitioned_as_by_the_java_client(kafka):
    pairs = [(b"key-%d" % n, b"") for n in range(20)]
    kafka.create_topic("ours", 5)
    kafka.create_topic("theirs", 5)
    kafka.produce("ours", *pairs)
    producer = Producer({"bootstrap.servers": kafka.bootstrap, "partitioner": "murmur2"})
    for key, value in pairs:
        producer.produce("theirs", value, key)
    assert kafka.wait_for("theirs", 20) == kafka.records("ours")


def test_produce_splits_batches_to_fit_the_topic(kafka):
    kafka.create_topic("large", max_message_bytes=100_000)
    values = [b"%1000d" % n for n in range(1500)]
    assert kafka.produce("large", *values) == [(0, n) for n in range(1500)]
    assert [value for _, value in kafka.records("large")] == values
    with pytest.raises(RafkaError) as refused:
        kafka.produce("large", bytes(100_001))
    assert refused.value.code.name == "MESSAGE_TOO_LARGE"


def test_wait_for_waits_for_the_topic_and_reports_the_shortfall(kafka):
    with pytest.raises(WaitTimeout, match="UNKNOWN_TOPIC_OR_PARTITION"):
        kafka.wait_for("late", timeout_s=0)
    writer = threading.Timer(0.02, lambda: [kafka.produce("late", value) for value in "abc"])
    writer.start()
    assert [one.offset for one in kafka.wait_for("late", 3, details=True)] == [0, 1, 2]
    writer.join()
    with pytest.raises(AssertionError, match="found 3 of 4"):
        kafka.wait_for("late", 4, timeout_s=0.02)


def test_faults_spare_the_helpers_and_replication(kafka):
    kafka.create_topic("spared")
    kafka.close(optional=True)
    try:
        kafka.produce("spared", "x")
        assert kafka.records("spared") == [(None, b"x")]
    finally:
        kafka.heal()


def test_the_helpers_do_not_follow_advertised_listeners():
    with rafka.testing.broker(settings={"advertised.listeners": "PLAINTEXT://broker.invalid:1"}) as b:
        b.produce("t", "x")
        assert (b.records("t"), b.committed("g")) == ([(None, b"x")], {})


@pytest.mark.parametrize(("value", "hint"), [({"a": 1}, "serialize"), (5, "serialize"), (["a"], "unpack")])
def test_other_values_than_bytes_and_text_are_refused(value, hint):
    with pytest.raises(ConfigError, match=hint):
        rafka.testing.broker().produce("t", value)
