"""The sink `rabbitmq`, which publishes records to an exchange."""

import asyncio
import re
import time
from datetime import UTC, datetime
from functools import partial
from typing import Any, TypeVar

import aio_pika
import attrs
from aiormq.exceptions import (
    DeliveryError,
    PublishError,
)

from rafka.connect import (
    ByteSize,
    RejectedRecord,
    RetriableError,
    SinkBatch,
    SinkConnector,
)
from rafka.connect.connectors.messaging.messages import (
    PLACEHOLDER,
    TIMEOUT_S,
    AddressRule,
    MessageRefusal,
    MessageSender,
    OutgoingMessage,
    inert_name,
    outgoing_messages,
    unfit_header,
)
from rafka.connect.connectors.messaging.rabbitmq.link import (
    BLOCKED_CHECK_S,
    TEXT_PROPERTIES,
    RabbitLink,
    RabbitServer,
)

T = TypeVar("T")
ROUTING_RULE = AddressRule(r"(?!)", ".", 255)
"""A routing key may contain anything: the pattern of forbidden text never matches."""
ROUTING_HEADERS = ("CC", "BCC")
"""RabbitMQ would route a message by them."""
NAME_BYTES_MAX = 128
TOO_LARGE = re.compile(r"message size \d+ is larger than (?:configured )?max size (\d+)")
CONFIRM_S = 2 * TIMEOUT_S
"""How long the sink waits for confirmations while the server is not blocked."""


@attrs.frozen(kw_only=True)
class RabbitSinkSettings(RabbitServer):
    """The settings of the sink `rabbitmq`."""

    exchange: str = ""
    """By default the routing key names a queue."""
    routing_key: str = "{topic}"
    """{topic} and {key} stand for a record's."""
    content_type: str | None = None
    max_message: ByteSize = ByteSize(16 << 20)
    """The server's max_message_size. A larger record is rejected."""
    ordered: bool = False
    """Whether a partition has only one message on its way, which keeps its order even if a queue is full."""

    def __attrs_post_init__(self) -> None:
        super().__attrs_post_init__()
        ROUTING_RULE.check("routing_key", self.routing_key)


async def _result_within(task: asyncio.Task[T], seconds: float) -> T | None:
    await asyncio.wait([task], timeout=seconds)
    return task.result() if task.done() else None


class RabbitSink(SinkConnector):
    """Publishes records as persistent, mandatory messages, and waits for the server to confirm each.

    If one of several queues refuses a message, the others receive it again with every retry.
    """

    settings: RabbitSinkSettings
    format = "bytes"
    batch_records = 500
    _link: RabbitLink | None = None

    def check(self) -> None:
        self.open()
        assert self._link is not None
        self._link.run(self._rehearse(self._link))

    async def _rehearse(self, link: RabbitLink) -> None:
        """Publish in a transaction that is rolled back: the server checks the rights, and delivers nothing."""
        name = self.settings.exchange
        key = self.settings.routing_key
        is_fixed = not PLACEHOLDER.search(key)
        if is_fixed and not name:
            await link.channel.get_queue(key)
        assert link.connection is not None
        channel = await link.connection.channel(publisher_confirms=False)
        underlay = await channel.get_underlay_channel()
        await underlay.tx_select()
        if is_fixed or not name:  # the rights on a topic exchange may depend on the key
            await underlay.basic_publish(b"", exchange=name, routing_key=key)
        await underlay.tx_rollback()

    def open(self) -> None:
        self._link = link = RabbitLink(self.settings)
        link.connect()
        link.run(self._find_exchange(link))
        self._body_max: int = self.settings.max_message
        """The size limit of a body. It becomes the server's own, once that has refused a larger message."""
        self._sender = MessageSender(
            self.context, partial(self._send, link), is_ordered=self.settings.ordered
        )

    async def _find_exchange(self, link: RabbitLink) -> None:
        name = self.settings.exchange
        self._exchange = await link.channel.get_exchange(name) if name else link.channel.default_exchange

    def write(self, batch: SinkBatch) -> None:
        key = self.settings.routing_key
        bytes_max = self.settings.max_message
        messages = outgoing_messages(
            self.context.pipeline, batch, lambda record: ROUTING_RULE.filled(key, record), bytes_max
        )
        self._sender.send(messages, batch)

    def _send(self, link: RabbitLink, messages: list[OutgoingMessage]) -> list[MessageRefusal]:
        """Publish messages, and keep waiting for as long as the server is blocked by an alarm.

        Giving up would cause duplicates: the server later also reads what an abandoned connection had sent.
        """

        async def start() -> asyncio.Task[list[MessageRefusal]]:
            return asyncio.create_task(self._publish_all(link, messages))

        publishing = link.run(start())
        deadline = time.monotonic() + CONFIRM_S
        while (refusals := link.run(_result_within(publishing, BLOCKED_CHECK_S))) is None:
            if link.run(link.is_blocked()):
                self.context.wait("RabbitMQ takes no messages, since it is short of memory or disk space", 0)
                deadline = time.monotonic() + CONFIRM_S
            elif time.monotonic() > deadline:
                raise RetriableError("RabbitMQ does not confirm the messages")
        return refusals

    async def _publish_all(self, link: RabbitLink, messages: list[OutgoingMessage]) -> list[MessageRefusal]:
        """Publish. The server tells its limit only by closing the channel at a larger message."""
        answers = await asyncio.gather(*map(self._publish, messages), return_exceptions=True)
        failures = [answer for answer in answers if not isinstance(answer, MessageRefusal)]
        if failures:
            limit = TOO_LARGE.search(" ".join(map(str, failures)))
            if not limit:
                raise failures[0]
            self._body_max = int(limit[1])
            await link.open_channel()
            await self._find_exchange(link)
        again = RetriableError("RabbitMQ has closed the channel at a message that is too large")
        return [answer if isinstance(answer, MessageRefusal) else again for answer in answers]

    async def _publish(self, message: OutgoingMessage) -> MessageRefusal:
        if len(message.body) > self._body_max:
            return RejectedRecord(f"it is too large for the server, which takes {self._body_max:,} bytes")
        headers: dict[str, Any] = {}
        for name, texts in message.headers_by_name().items():
            if len(name) > NAME_BYTES_MAX:
                return unfit_header(f"the name of its header {name[:40]!r}… has over {NAME_BYTES_MAX} bytes")
            sent_name = inert_name(name) if name in ROUTING_HEADERS else name
            headers[sent_name] = texts[0] if len(texts) == 1 else texts
        last_values = dict(message.headers)
        candidates = ((name, last_values.get(f"amqp.{name}", "")) for name in TEXT_PROPERTIES)
        properties: dict[str, Any] = {name: text for name, text in candidates if 0 < len(text) < 256}
        if self.settings.content_type is not None:
            properties["content_type"] = self.settings.content_type
        # Only a time in seconds below 4 billion is passed on.
        if re.fullmatch(r"\d{1,9}|[0-3]\d{9}", seconds := last_values.get("amqp.timestamp", "")):
            properties["timestamp"] = datetime.fromtimestamp(int(seconds), UTC)
        outgoing = aio_pika.Message(
            message.body,
            headers=headers,
            delivery_mode=aio_pika.DeliveryMode.PERSISTENT,
            message_id=message.name,
            **properties,
        )
        try:
            await self._exchange.publish(outgoing, message.address, mandatory=True)
        except PublishError:
            return RejectedRecord(f"no queue takes the routing key {message.address!r}")
        except DeliveryError:
            return RetriableError(f"RabbitMQ has not taken a message to {message.address!r}: a queue is full")
        return None

    def close(self) -> None:
        if self._link is not None:
            self._link.close()
