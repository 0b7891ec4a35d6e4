"""A FastStream application, and its simulated test."""

from aiokafka.errors import KafkaError
from faststream import AckPolicy, FastStream
from faststream.kafka import KafkaBroker

TOPICS = {"orders": 2, "invoices": 1}


async def billing():
    broker = KafkaBroker("localhost:9092", acks="all")

    @broker.subscriber(
        "orders", group_id="billing", auto_offset_reset="earliest", ack_policy=AckPolicy.NACK_ON_ERROR
    )
    @broker.publisher("invoices")
    def bill(order: int) -> int:  # not async, so FastStream gives it to a thread
        return 10 * order

    await FastStream(broker).run()


async def every_order_is_billed(kafka):
    kafka.start(billing, restart_on=KafkaError)
    for order in range(8):
        await kafka.produce("orders", (str(order), str(order)))
        await kafka.wait_for_commit("billing", "orders")
    assert {int(value) for _, value in await kafka.records("invoices")} == set(range(0, 80, 10))
