"""A consumer of a RabbitMQ queue or stream, whose messages wait in memory for the source's next poll."""

import queue
from contextlib import suppress
from typing import Any

from aiormq.abc import AbstractChannel, DeliveredMessage

from rafka.connect import (
    ConnectionBroken,
)
from rafka.connect.connectors.messaging.messages import (
    BATCH_BYTES,
)
from rafka.connect.connectors.messaging.rabbitmq.link import RabbitLink


class RabbitSubscription:
    """The deliveries of one queue over one connection."""

    def __init__(self, link: RabbitLink, queue_name: str) -> None:
        self.link = link
        self.queue_name = queue_name
        self._delivered: queue.SimpleQueue[DeliveredMessage] = queue.SimpleQueue()
        self._channel: AbstractChannel | None = None
        """The channel below aio-pika, which drops a delivery whose properties it dislikes, and never settles it."""
        self._consumer_tag = ""

    async def consume(self, prefetch: int, arguments: dict[str, Any]) -> None:
        """Start a consumer. Raises ChannelPreconditionFailed if the kind of queue does not take the arguments."""

        async def received(message: DeliveredMessage) -> None:
            self._delivered.put(message)

        await self.link.channel.set_qos(prefetch_count=prefetch)
        self._channel = await self.link.channel.get_underlay_channel()
        consumer = await self._channel.basic_consume(self.queue_name, received, arguments=arguments)
        self._consumer_tag = str(consumer.consumer_tag)

    async def raise_prefetch(self, prefetch: int) -> None:
        """Replace the consumer, which must be at its limit so that it gets no more messages.

        It is cancelled last, because a queue without consumers might be deleted automatically.
        """
        assert self._channel is not None
        previous_tag = self._consumer_tag
        await self.consume(prefetch, {})
        await self._channel.basic_cancel(previous_tag)

    def take(self, timeout_s: float) -> list[DeliveredMessage]:
        """Return the next messages, after waiting for the first. Raises ConnectionBroken."""
        assert self._channel is not None
        if self._channel.is_closed or self._consumer_tag not in getattr(self._channel, "consumers", ()):
            raise ConnectionBroken("RabbitMQ has closed the connection, or the queue is gone")
        messages: list[DeliveredMessage] = []
        size_bytes = 0
        with suppress(queue.Empty):
            while size_bytes < BATCH_BYTES:
                messages.append(self._delivered.get(timeout=0 if messages else timeout_s))
                size_bytes += len(messages[-1].body)
        return messages

    async def acknowledge(self, last: DeliveredMessage) -> None:
        """Acknowledge a message, and all that came before it."""
        assert self._channel is not None
        assert last.delivery_tag is not None
        await self._channel.basic_ack(last.delivery_tag, multiple=True)
