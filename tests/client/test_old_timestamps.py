"""No client gets an acknowledgement for a record that its topic's retention deletes as soon as it arrives."""

import time

import pytest

import rafka.native
import rafka.testing
from rafka.client import Admin, Producer
from rafka.client.errors import BrokerError, ClientError
from rafka.native import NewRecord

DAY_MS = 86_400_000


@pytest.fixture
def broker():
    with rafka.testing.broker(native=True) as running:
        running.create_topic("week", 1)
        yield running


def days_ago(days):
    return time.time_ns() // 1_000_000 - days * DAY_MS


def values(broker, topic="week"):
    return [value for _, value in broker.records(topic)]


def test_a_producer_refuses_only_the_old_records_until_the_retention_is_raised(interface, broker):
    async def steps():
        async with interface.Producer(broker.bootstrap, linger_ms=60_000) as producer:
            ages = [0, 0, 6, 8, 5, 0]
            await producer.enqueue("week", b"first")
            await producer.flush()  # with the metadata, later records join an open batch
            sent = [await producer.enqueue("week", b"%d" % age, timestamp=days_ago(age)) for age in ages]
            with pytest.raises(BrokerError, match=r"topic config week --set retention\.ms=-1"):
                await producer.confirmed(sent[3])
            with pytest.raises(BrokerError, match="Timestamps are in ms"):
                await producer.send_batch("week", [b"ms", b"s"], timestamps=[days_ago(0), int(time.time())])
            with pytest.raises(BrokerError, match="would soon delete"):
                await producer.send("created", b"8", timestamp=days_ago(8))
            with Admin(broker.bootstrap) as admin:
                admin.alter_configs("week", {"retention.ms": "-1"})
            await producer.enqueue("week", b"900", timestamp=days_ago(900))

    interface.run(steps)
    assert values(broker) == [b"first", b"0", b"0", b"6", b"5", b"0", b"900"]


@pytest.mark.parametrize(
    "settings",
    [{"retention_ms": "-1"}, {"cleanup_policy": "compact"}, {"message_timestamp_type": "LogAppendTime"}],
)
def test_a_topic_that_keeps_an_old_record_takes_it(broker, settings):
    broker.create_topic("kept", 1, **settings)
    with Producer(broker.bootstrap) as producer:
        producer.send("kept", b"Kafka's", key=b"a", timestamp=1)
    with rafka.native.Client(broker.native) as client:
        client.append("kept", NewRecord(b"native", b"b", time=1))
    assert values(broker, "kept") == [b"Kafka's", b"native"]


def test_a_producer_sends_an_old_record_with_consent_and_one_without_a_time(broker):
    with Producer(broker.bootstrap, allow_loss=True) as producer:
        producer.send("week", b"old", timestamp=days_ago(8))
    with Producer(broker.bootstrap) as producer:
        producer.send("week", b"none", timestamp=-1)
    assert values(broker) == [b"old", b"none"]


def test_an_old_record_fails_its_transaction(broker):
    with Producer(broker.bootstrap, transactional_id="copier") as producer:
        with pytest.raises(ClientError, match="would soon delete"), producer.transaction():
            producer.enqueue("week", b"0")
            producer.enqueue("week", b"8", timestamp=days_ago(8))
        with producer.transaction():
            producer.enqueue("week", b"6", timestamp=days_ago(6))
    assert values(broker) == [b"6"]


def test_a_native_append_with_an_old_record_is_refused_whole(broker):
    with rafka.native.Client(broker.native) as client:
        with pytest.raises(ClientError, match=r"raise retention\.ms"):
            client.append("week", NewRecord(b"0"), NewRecord(b"8", time=days_ago(8)))
        client.append("week", NewRecord(b"6", time=days_ago(6)))
    assert values(broker) == [b"6"]
