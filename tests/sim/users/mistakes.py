"""Three typical mistakes with aiokafka. Each test takes `is_correct`, which mends its application."""

import asyncio
from collections import Counter

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, ConsumerRebalanceListener
from aiokafka.errors import KafkaError

TOPICS = {"orders": 2}
ORDERS = [b"%d" % number for number in range(20)]


def consumer_of(bootstrap):
    # aiokafka asks a former leader for its first offset until the metadata expires, by default after five minutes.
    return AIOKafkaConsumer(
        bootstrap_servers=bootstrap,
        group_id="shop",
        metadata_max_age_ms=10_000,
        enable_auto_commit=False,
        auto_offset_reset="earliest",
    )


async def place_orders(kafka):
    for at, order in enumerate(ORDERS):
        await kafka.produce("orders", order, partition=at % 2)
        await asyncio.sleep(0.5)


async def commit_before_the_work(kafka, is_correct):
    shipped = set()

    async def ship():
        async with consumer_of(kafka.bootstrap) as consumer:
            consumer.subscribe(["orders"])
            async for order in consumer:
                if not is_correct:
                    await consumer.commit()
                await asyncio.sleep(0.05)
                shipped.add(order.value)
                if is_correct:
                    await consumer.commit()

    kafka.start(ship, restart_on=KafkaError)
    await place_orders(kafka)
    await kafka.wait_for_commit("shop", "orders")
    await kafka.until(lambda: shipped == set(ORDERS), timeout_s=20)


async def retry_without_idempotence(kafka, is_correct):
    producer = AIOKafkaProducer(bootstrap_servers=kafka.bootstrap, acks="all", enable_idempotence=is_correct)
    while True:
        try:
            await producer.start()
            break
        except KafkaError:
            await asyncio.sleep(0.1)
    for order in ORDERS:
        await producer.send_and_wait("orders", order)
        await asyncio.sleep(0.2)
    await producer.stop()
    assert Counter(value for _, value in await kafka.records("orders")) == Counter(ORDERS), (
        "an order is doubled"
    )


async def state_kept_after_a_revocation(kafka, is_correct):
    database = {}  # by partition: the next offset, and the number of orders before it

    async def count():
        cache = {}

        class Listener(ConsumerRebalanceListener):
            def on_partitions_revoked(self, revoked):
                if is_correct:
                    cache.clear()

            def on_partitions_assigned(self, assigned):
                pass

        async with consumer_of(kafka.bootstrap) as consumer:
            consumer.subscribe(["orders"], listener=Listener())
            async for order in consumer:
                stored = database.get(order.partition, (0, 0))
                if order.offset < stored[0]:
                    cache.pop(order.partition, None)  # another instance has counted it
                else:
                    cache[order.partition] = cache.get(order.partition, stored[1]) + 1
                    database[order.partition] = order.offset + 1, cache[order.partition]
                await consumer.commit()

    for _ in range(2):
        kafka.start(count, restart_on=KafkaError)
    await place_orders(kafka)
    await kafka.wait_for_commit("shop", "orders")
    assert sum(total for _, total in database.values()) == len(ORDERS), "the count is wrong"
