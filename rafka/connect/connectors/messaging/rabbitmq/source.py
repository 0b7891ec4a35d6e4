"""The source `rabbitmq`, which reads a queue or a stream. Only the server knows which of the two a name stands for.

A batch's `receipts` are the delivered messages, which are acknowledged after the batch is committed.
"""

from collections.abc import Mapping
from contextlib import suppress
from datetime import datetime
from typing import Any, Literal

import attrs
from aiormq.abc import DeliveredMessage
from aiormq.exceptions import (
    ChannelPreconditionFailed,
)

from rafka.connect import (
    ConnectRecord,
    RejectedRecord,
    SettingError,
    SourceBatch,
    SourceConnector,
    SourcePositions,
    to_bytes,
)
from rafka.connect.connectors.messaging.messages import (
    header_name,
    sent_bytes,
    text_or_bytes,
)
from rafka.connect.connectors.messaging.rabbitmq.link import TEXT_PROPERTIES, RabbitLink, RabbitServer
from rafka.connect.connectors.messaging.rabbitmq.stream_cursor import CursorState, StreamCursor
from rafka.connect.connectors.messaging.rabbitmq.stream_inspector import StreamInspector
from rafka.connect.connectors.messaging.rabbitmq.subscription import RabbitSubscription
from rafka.connect.settings import check_range

PREFETCH_BYTES = 64 << 20


@attrs.frozen(kw_only=True)
class RabbitSourceSettings(RabbitServer):
    """The settings of the source `rabbitmq`."""

    queue: str
    exchange: str | None = None
    """With it, the queue is created if it is missing, and bound to this exchange."""
    routing_keys: tuple[str, ...] = ("#",)
    """The keys of those bindings."""
    prefetch: int = 500
    """The maximum number of unacknowledged messages. They must fit in the pipeline's `memory`."""
    start: Literal["earliest", "latest"] = "earliest"
    """Where a new pipeline begins, if the queue is a stream."""
    stream_port: int | None = None
    """The port of the stream protocol, which explains a stream's missing offsets. By default 5552, or 5551 with TLS,
    if `port` is the usual one.
    """

    def __attrs_post_init__(self) -> None:
        super().__attrs_post_init__()
        if not 0 < len(self.queue.encode()) < 256:
            raise SettingError("queue", "a name has 1 to 255 bytes")
        check_range("prefetch", self.prefetch, 1, 65_535)
        check_range("stream_port", 1 if self.stream_port is None else self.stream_port, 1, 65_535)


def _header(content: object) -> bytes | None:
    if isinstance(content, str):
        return sent_bytes(content)
    try:
        return to_bytes(bytes(content) if isinstance(content, bytearray) else content)
    except RejectedRecord:
        return ascii(content).encode()


def _record(message: DeliveredMessage) -> ConnectRecord:
    sent = message.header.properties
    time_s = int(sent.timestamp.timestamp()) if isinstance(sent.timestamp, datetime) else sent.timestamp
    properties = {
        name: getattr(sent, "message_type" if name == "type" else name) or None
        for name in ("message_id", *TEXT_PROPERTIES, "user_id", "priority")
    } | {"timestamp": time_s, "redelivered": message.redelivered or None}
    all_headers = (sent.headers or {}) | {
        f"amqp.{name}": value for name, value in properties.items() if value is not None
    }
    headers = tuple((header_name(name), _header(value)) for name, value in all_headers.items())
    return ConnectRecord(message.body, text_or_bytes(message.routing_key or "") or None, headers=headers)


class _QueueReader:
    """Reads a queue, which forgets what is acknowledged, and may drop a message that is redelivered too often.

    So the reader takes one message at a time, until it has committed one that was not a redelivery. A bad message then
    cannot get others dropped along with it.
    """

    def __init__(self, subscription: RabbitSubscription, prefetch_max: int) -> None:
        self._subscription = subscription
        self._prefetch_max = prefetch_max
        self._takes_single_messages = True

    def poll(self, timeout_s: float) -> SourceBatch:
        messages = self._subscription.take(timeout_s)
        return SourceBatch(records=list(map(_record, messages)), receipts=list(messages))

    async def acknowledge(self, last: DeliveredMessage) -> None:
        if self._takes_single_messages and not last.redelivered:
            self._takes_single_messages = False
            fitting_count = PREFETCH_BYTES // (len(last.body) + 1)
            await self._subscription.raise_prefetch(max(1, min(self._prefetch_max, fitting_count)))
        await self._subscription.acknowledge(last)

    def lag(self) -> Mapping[str, int]:
        link = self._subscription.link
        source_queue = link.run(link.channel.get_queue(self._subscription.queue_name))
        return {"records": source_queue.declaration_result.message_count or 0}


class _StreamReader:
    """Reads a stream, and adds the cursor's position to each batch that has moved it."""

    def __init__(self, subscription: RabbitSubscription, cursor: StreamCursor) -> None:
        self._subscription = subscription
        self.cursor = cursor
        cursor.begin()

    def poll(self, timeout_s: float) -> SourceBatch:
        if self.cursor.state is CursorState.UNSAVED_START:
            self.cursor.state = CursorState.READING
            return SourceBatch(positions={self._subscription.queue_name: self.cursor.position})
        messages = self._subscription.take(timeout_s)
        batch = SourceBatch(
            records=list(map(_record, self.cursor.advance(messages))), receipts=list(messages)
        )
        if batch.records:
            batch.positions[self._subscription.queue_name] = self.cursor.position
        return batch

    async def acknowledge(self, last: DeliveredMessage) -> None:
        await self._subscription.acknowledge(last)

    def lag(self) -> Mapping[str, int]:
        return {}


class RabbitSource(SourceConnector):
    """Consumes a RabbitMQ queue or stream."""

    settings: RabbitSourceSettings
    counts_deliveries = True
    _link: RabbitLink | None = None
    _inspector: StreamInspector | None = None
    _reader: _QueueReader | _StreamReader
    """Set by `open`."""

    @classmethod
    def record_names(cls, _settings: RabbitSourceSettings) -> list[str]:
        return [""]

    def check(self) -> None:
        self._link = link = RabbitLink(self.settings)
        link.connect()
        if self.settings.exchange is None:
            link.run(link.channel.get_queue(self.settings.queue))
        else:
            link.run(link.channel.get_exchange(self.settings.exchange))

    def open(self, positions: SourcePositions) -> None:
        position = positions.get(self.settings.queue)
        self._connect(position, starts_now=position is None and self.settings.start == "latest")

    def _connect(self, position: Any, *, starts_now: bool) -> None:
        name = self.settings.queue
        inspector = self._inspector = StreamInspector(self.settings, self.settings.stream_port, name)
        cursor = StreamCursor(name, position, self.context.report_gap, inspector, starts_now=starts_now)
        self._link = link = RabbitLink(self.settings)
        link.connect()
        link.run(self._bind(link))
        self._reader = link.run(self._subscribe(link, cursor))

    async def _bind(self, link: RabbitLink) -> None:
        settings = self.settings
        exchange = None if self.context.is_dry_run else settings.exchange
        if exchange is not None:
            assert link.connection is not None
            with suppress(ChannelPreconditionFailed):
                # It exists, with other arguments; that closes the channel.
                async with link.connection.channel() as spare:
                    await spare.declare_queue(settings.queue, durable=True)
        source_queue = await link.channel.get_queue(settings.queue)
        if exchange is not None:
            for key in settings.routing_keys:
                await source_queue.bind(exchange, key)

    async def _subscribe(self, link: RabbitLink, cursor: StreamCursor) -> _QueueReader | _StreamReader:
        """Start consuming. First try as for a stream; an ordinary queue refuses that, which shows what it is."""
        subscription = RabbitSubscription(link, self.settings.queue)
        try:
            await subscription.consume(self.settings.prefetch, cursor.consumer_arguments())
        except ChannelPreconditionFailed:
            await link.open_channel()
            await subscription.consume(1, {})
            return _QueueReader(subscription, self.settings.prefetch)
        return _StreamReader(subscription, cursor)

    def poll(self, timeout_s: float) -> SourceBatch | None:
        batch = self._reader.poll(timeout_s)
        if isinstance(self._reader, _StreamReader) and self._reader.cursor.state is CursorState.REPLACED:
            self.close()
            self._connect(None, starts_now=False)
            return SourceBatch(positions={self.settings.queue: None})
        return batch if batch.receipts or batch.positions else None

    def acknowledge(self, batch: SourceBatch) -> None:
        assert self._link is not None
        if batch.receipts:
            self._link.run(self._reader.acknowledge(batch.receipts[-1]))

    def lag(self) -> Mapping[str, int]:
        return self._reader.lag()

    def close(self) -> None:
        if self._inspector is not None:
            self._inspector.close()
        if self._link is not None:
            self._link.close()
