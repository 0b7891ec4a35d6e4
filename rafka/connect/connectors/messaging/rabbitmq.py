"""Queues and exchanges of RabbitMQ, by AMQP 0-9-1."""

import asyncio
import logging
import queue
from collections.abc import Coroutine, Mapping
from contextlib import suppress
from typing import Any, TypeVar

import aio_pika
import attrs
from aio_pika.abc import AbstractConnection, AbstractIncomingMessage
from aiormq.exceptions import (
    AMQPError,
    AuthenticationError,
    ChannelAccessRefused,
    ChannelInvalidStateError,
    ChannelPreconditionFailed,
    DeliveryError,
    ProbableAuthenticationError,
    PublishError,
)

from rafka.connect import (
    ByteSize,
    ConnectRecord,
    FatalError,
    RejectedRecord,
    RetriableError,
    SettingError,
    SinkBatch,
    SinkConnector,
    SourceBatch,
    SourceConnector,
    SourcePositions,
    to_bytes,
)
from rafka.connect.connectors.messaging.event_loop import BackgroundLoop
from rafka.connect.connectors.messaging.messages import (
    BATCH_BYTES,
    TIMEOUT_S,
    AddressRule,
    MessagingServer,
    OutgoingMessage,
    outgoing_messages,
)
from rafka.connect.settings import check_range

T = TypeVar("T")
ROUTING_RULE = AddressRule(r"(?!)", ".", 255)
ROUTING_HEADERS = ("CC", "BCC")
"""RabbitMQ would route a message by them."""
NAME_BYTES_MAX = 128
REFUSALS = (AuthenticationError, ProbableAuthenticationError, ChannelAccessRefused)

for _library in ("aio_pika", "aiormq"):  # their errors reach the worker, which logs them without secrets
    logging.getLogger(_library).addHandler(logging.NullHandler())
    logging.getLogger(_library).propagate = False


@attrs.frozen(kw_only=True)
class RabbitServer(MessagingServer):
    virtual_host: str = "/"


@attrs.frozen(kw_only=True)
class RabbitSourceSettings(RabbitServer):
    queue: str
    exchange: str | None = None
    """With it, the queue is created if it is missing, and bound to this exchange."""
    routing_keys: tuple[str, ...] = ("#",)
    """The keys of those bindings."""
    prefetch: int = 500
    """The messages that may await their commit."""

    def __attrs_post_init__(self) -> None:
        super().__attrs_post_init__()
        if not 0 < len(self.queue.encode()) < 256:
            raise SettingError("queue", "a name has 1 to 255 bytes")
        check_range("prefetch", self.prefetch, 1, 65_535)


@attrs.frozen(kw_only=True)
class RabbitSinkSettings(RabbitServer):
    exchange: str = ""
    """By default the routing key names a queue."""
    routing_key: str = "{topic}"
    """{topic} and {key} stand for a record's."""
    content_type: str | None = None
    max_message: ByteSize = ByteSize(16 << 20)
    """The server's max_message_size. A larger record is rejected."""

    def __attrs_post_init__(self) -> None:
        super().__attrs_post_init__()
        ROUTING_RULE.check("routing_key", self.routing_key)


class _Link:
    """One connection with one channel. Neither is renewed."""

    def __init__(self, server: RabbitServer) -> None:
        self._server, self._loop = server, BackgroundLoop()
        self.connection: AbstractConnection | None = None

    def connect(self) -> None:
        self.run(self._connect())

    async def _connect(self) -> None:
        server = self._server
        self.connection = await aio_pika.connect(
            host=server.host,
            port=server.port or (5671 if server.tls else 5672),
            login=server.user or "guest",
            password=server.plain_password() or "guest",
            virtualhost=server.virtual_host,
            ssl=server.tls,
            ssl_context=server.client_tls(),
            timeout=TIMEOUT_S,
        )
        self.channel = await self.connection.channel(publisher_confirms=True, on_return_raises=True)

    def run(self, work: Coroutine[Any, Any, T]) -> T:
        """Return a coroutine's result. Raises FatalError and RetriableError."""
        try:
            return self._loop.run(work)
        except (AMQPError, ChannelInvalidStateError, OSError) as error:
            kind = FatalError if isinstance(error, REFUSALS) else RetriableError
            raise kind(f"RabbitMQ: {str(error) or type(error).__name__}") from error

    def close(self) -> None:
        with suppress(AMQPError, OSError):
            self._loop.close(None if self.connection is None else self.connection.close())


def _header(content: object) -> bytes | None:
    try:
        return to_bytes(bytes(content) if isinstance(content, bytearray) else content)
    except RejectedRecord:
        return ascii(content).encode()


def _record(message: AbstractIncomingMessage) -> ConnectRecord:
    properties = {
        "amqp.message_id": message.message_id,
        "amqp.correlation_id": message.correlation_id,
        "amqp.content_type": message.content_type,
        "amqp.redelivered": message.redelivered or None,
    }
    given = dict(message.headers) | {name: one for name, one in properties.items() if one is not None}
    headers = tuple((name, _header(one)) for name, one in given.items())
    return ConnectRecord(message.body, message.routing_key or None, headers=headers)


class RabbitSource(SourceConnector):
    settings: RabbitSourceSettings
    _link: _Link | None = None

    def check(self) -> None:
        self._link = link = _Link(self.settings)
        link.connect()
        if self.settings.exchange is None:
            link.run(link.channel.get_queue(self.settings.queue))
        else:
            link.run(link.channel.get_exchange(self.settings.exchange))

    def open(self, positions: SourcePositions) -> None:
        del positions
        self._messages: queue.SimpleQueue[AbstractIncomingMessage] = queue.SimpleQueue()
        self._link = link = _Link(self.settings)
        link.connect()
        link.run(self._consume(link))

    async def _consume(self, link: _Link) -> None:
        async def received(message: AbstractIncomingMessage) -> None:
            self._messages.put(message)

        settings = self.settings
        exchange = None if self.context.is_dry_run else settings.exchange
        if exchange is not None:
            assert link.connection is not None
            with suppress(ChannelPreconditionFailed):
                # It exists, with other arguments; that closes the channel.
                async with link.connection.channel() as spare:
                    await spare.declare_queue(settings.queue, durable=True)
        self._queue = await link.channel.get_queue(settings.queue)
        if exchange is not None:
            for key in settings.routing_keys:
                await self._queue.bind(exchange, key)
        await link.channel.set_qos(prefetch_count=settings.prefetch)
        self._tag = await self._queue.consume(received)
        self._channel = await link.channel.get_underlay_channel()

    def poll(self, timeout_s: float) -> SourceBatch | None:
        if self._channel.is_closed or self._tag not in getattr(self._channel, "consumers", ()):
            raise RetriableError("RabbitMQ has closed the connection, or the queue is gone")
        batch, size_bytes = SourceBatch(), 0
        with suppress(queue.Empty):
            while size_bytes < BATCH_BYTES:
                message = self._messages.get(timeout=0 if batch.records else timeout_s)
                batch.records.append(_record(message))
                batch.receipts.append(message)
                size_bytes += len(message.body)
        return batch if batch.records else None

    def acknowledge(self, batch: SourceBatch) -> None:
        assert self._link is not None
        self._link.run(batch.receipts[-1].ack(multiple=True))

    def lag(self) -> Mapping[str, int]:
        assert self._link is not None
        found = self._link.run(self._link.channel.get_queue(self.settings.queue))
        return {"records": found.declaration_result.message_count or 0}

    def close(self) -> None:
        if self._link is not None:
            self._link.close()


class RabbitSink(SinkConnector):
    """Messages are persistent and mandatory, and a batch is written when the server has confirmed each."""

    settings: RabbitSinkSettings
    format = "bytes"
    batch_records = 500
    _link: _Link | None = None

    def check(self) -> None:
        self.open()

    def open(self) -> None:
        self._link = link = _Link(self.settings)
        link.connect()
        name = self.settings.exchange
        self._exchange = link.run(link.channel.get_exchange(name)) if name else link.channel.default_exchange

    def write(self, batch: SinkBatch) -> None:
        assert self._link is not None
        key, bytes_max = self.settings.routing_key, self.settings.max_message
        messages = list(
            outgoing_messages(
                self.context.pipeline, batch, lambda one: ROUTING_RULE.filled(key, one), bytes_max
            )
        )

        async def publish_all() -> list[bool]:
            return await asyncio.gather(*map(self._publish, messages))

        for message, is_routed in zip(messages, self._link.run(publish_all()), strict=True):
            if not is_routed:
                batch.reject(message.record, f"no queue takes the routing key {message.address!r}")

    async def _publish(self, message: OutgoingMessage) -> bool:
        """Return whether a queue has taken it."""
        outgoing = aio_pika.Message(
            message.body,
            headers={
                n: v for n, v in message.headers if len(n) <= NAME_BYTES_MAX and n not in ROUTING_HEADERS
            },
            content_type=self.settings.content_type,
            delivery_mode=aio_pika.DeliveryMode.PERSISTENT,
            message_id=message.name,
        )
        try:
            await self._exchange.publish(outgoing, message.address, mandatory=True)
        except PublishError:
            return False
        except DeliveryError:
            raise RetriableError(
                f"RabbitMQ has not taken a message to {message.address!r}: a queue is full"
            ) from None
        return True

    def close(self) -> None:
        if self._link is not None:
            self._link.close()
