"""Transactions of confluent-kafka and aiokafka."""

import asyncio
from contextlib import closing

import aiokafka
import pytest
from confluent_kafka import KafkaError, KafkaException, Producer, TopicPartition

from tests.clients.support import PATIENCE, consumer_of, create, offsets, producer_of, read, send, take


def started(bootstrap: str, name: str) -> Producer:
    producer = producer_of(bootstrap, transactional_id=name)
    producer.list_topics(name, PATIENCE)
    producer.init_transactions(PATIENCE)
    return producer


def committed(bootstrap: str, name: str) -> int:
    with closing(consumer_of(bootstrap, name)) as consumer:
        return consumer.committed([TopicPartition(name, 0)], PATIENCE)[0].offset


def test_confluent_commits_records_with_a_members_offsets(bootstrap: str, name: str) -> None:
    send(producer_of(bootstrap), create(bootstrap, name), [b"input"])
    producer = started(bootstrap, name)
    with closing(consumer_of(bootstrap, name)) as consumer:
        consumer.subscribe([name])
        take(consumer, 1)
        for offset in (1, 2, 3, 4):
            producer.begin_transaction()
            offsets(send(producer, name, [b"%d" % offset]))
            producer.send_offsets_to_transaction(
                [TopicPartition(name, 0, offset)], consumer.consumer_group_metadata(), PATIENCE
            )
            (producer.commit_transaction if offset % 2 else producer.abort_transaction)(PATIENCE)
        assert [one.value() for one in take(consumer, 2)] == [b"1", b"3"]
    assert committed(bootstrap, name) == 3


def test_confluent_is_fenced_by_its_successor(bootstrap: str, name: str) -> None:
    old = started(bootstrap, create(bootstrap, name))
    old.begin_transaction()
    offsets(send(old, name, [b"old"]))
    new = started(bootstrap, name)
    new.begin_transaction()
    new.produce(name, b"new")
    with pytest.raises(KafkaException) as refused:
        old.commit_transaction(PATIENCE)
    assert refused.value.args[0].code() == KafkaError._FENCED
    new.commit_transaction(PATIENCE)
    assert read(bootstrap, name, 1)[0].value() == b"new"


def test_aiokafka_commits_and_aborts(bootstrap: str, name: str) -> None:
    async def run() -> list[bytes]:
        async with aiokafka.AIOKafkaProducer(bootstrap_servers=bootstrap, transactional_id=name) as producer:
            for offset in (1, 2, 3, 4):
                await producer.begin_transaction()
                await producer.send_and_wait(name, b"%d" % offset)
                await producer.send_offsets_to_transaction({aiokafka.TopicPartition(name, 0): offset}, name)
                await (producer.commit_transaction() if offset % 2 else producer.abort_transaction())
        async with aiokafka.AIOKafkaConsumer(
            name, bootstrap_servers=bootstrap, auto_offset_reset="earliest", isolation_level="read_committed"
        ) as consumer:
            return [(await consumer.getone()).value for _ in range(2)]

    create(bootstrap, name)
    assert asyncio.run(asyncio.wait_for(run(), PATIENCE)) == [b"1", b"3"]
    assert committed(bootstrap, name) == 3
