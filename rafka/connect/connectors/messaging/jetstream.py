"""Streams of NATS JetStream."""

import asyncio
import json
import re
from collections.abc import Coroutine, Mapping
from contextlib import suppress
from typing import Any, Literal, TypeVar

import attrs
from nats.aio.client import Client
from nats.aio.msg import Msg
from nats.errors import Error as NatsError
from nats.js.api import AckPolicy, ConsumerConfig, DeliverPolicy, RetentionPolicy, StreamInfo
from nats.js.errors import APIError, BadRequestError, NoStreamResponseError, NotFoundError

from rafka.connect import (
    ConnectRecord,
    FatalError,
    RetriableError,
    Secret,
    SettingError,
    SinkBatch,
    SinkConnector,
    SourceBatch,
    SourceConnector,
    SourcePositions,
)
from rafka.connect.connectors.messaging.event_loop import BackgroundLoop
from rafka.connect.connectors.messaging.messages import (
    TIMEOUT_S,
    AddressRule,
    MessagingServer,
    OutgoingMessage,
    outgoing_messages,
)
from rafka.formats.address import join_address

T = TypeVar("T")
SUBJECT_RULE = AddressRule(r"[ *>]|^[$.]|^_INBOX\.|\.\.|\.$|^$", ".", 2048)
HEADER_NAME = re.compile(r"(?!nats-|status$|description$)[\w!#$%&'*+.^`|~-]+", re.ASCII | re.IGNORECASE)
"""The names that a message may have. The others would be commands to the server, or statuses to a client."""
FETCH_MESSAGES = 200
BUFFER_BYTES = 256 << 20
"""With the usual largest message of 1 MiB, a whole fetch fits."""
FETCH_ENDS = ("404", "408")
"""The statuses of a fetch that has found no more messages in its time."""
TOO_LARGE = (10054, 10097)
"""JetStream's codes for a message and a header beyond the stream's limits."""
ROUNDING_S = 0.001
"""The library rounds the same time of a message in different ways."""


@attrs.frozen(kw_only=True)
class NatsServer(MessagingServer):
    token: Secret | None = None
    domain: str | None = None
    """The JetStream domain."""


@attrs.frozen(kw_only=True)
class NatsSourceSettings(NatsServer):
    stream: str
    subject: str | None = None
    """Reads only these subjects of the stream, such as "orders.eu.>"."""
    start: Literal["earliest", "latest"] = "earliest"
    """Where a new pipeline begins."""

    def __attrs_post_init__(self) -> None:
        super().__attrs_post_init__()
        if not self.stream.isprintable() or not re.fullmatch(r"[^ .*>/\\]+", self.stream):
            raise SettingError(
                "stream", "expected the name of a stream, which has no dots, spaces or wildcards"
            )
        if self.subject is not None and not re.fullmatch(r"[^\s.]+(\.[^\s.]+)*", self.subject):
            raise SettingError("subject", "expected words with dots between them")


@attrs.frozen(kw_only=True)
class NatsSinkSettings(NatsServer):
    subject: str = "{topic}"
    """A subject that a stream takes. {topic} and {key} stand for a record's."""

    def __attrs_post_init__(self) -> None:
        super().__attrs_post_init__()
        SUBJECT_RULE.check("subject", self.subject)


class _Link:
    """One connection, which is not renewed."""

    def __init__(self, server: NatsServer) -> None:
        self._server, self._loop = server, BackgroundLoop()
        self.client = Client()
        self._error: Exception | None = None

    def connect(self) -> None:
        self.run(self._connect())

    async def _connect(self) -> None:
        server = self._server

        async def note(error: Exception) -> None:
            self._error = error

        await self.client.connect(
            f"{'tls' if server.tls else 'nats'}://{join_address(server.host, server.port or 4222)}",
            error_cb=note,
            name="rafka-connect",
            allow_reconnect=False,
            max_reconnect_attempts=1,
            reconnect_time_wait=0,
            connect_timeout=10,
            ping_interval=20,
            tls=server.client_tls(),
            user=server.user,
            password=server.plain_password(),
            token=None if server.token is None else server.token.reveal(),
        )
        self.streams = self.client.jetstream(timeout=TIMEOUT_S, domain=server.domain)
        await self.streams.account_info()

    def run(self, work: Coroutine[Any, Any, T]) -> T:
        """Return a coroutine's result. Raises FatalError and RetriableError."""
        try:
            return self._loop.run(work)
        except (NatsError, OSError) as error:
            text = "; ".join(
                dict.fromkeys(str(one) or type(one).__name__ for one in (error, self._error) if one)
            )
            is_refusal = re.search("authorization violation|permissions violation", text, re.IGNORECASE)
            raise (FatalError if is_refusal or isinstance(error, BadRequestError) else RetriableError)(
                text
            ) from error

    def close(self) -> None:
        with suppress(NatsError, OSError):
            self._loop.close(self.client.close())


class NatsSource(SourceConnector):
    """Its position is a stream's last sequence, and the server's time by which that message was stored.

    At each start the consumer is made anew, just behind the position.

    A work queue, or a stream that keeps messages for its consumers' interest, would forget messages then. There the
    consumer stays, and delivers again what a crash has left unacknowledged.
    """

    settings: NatsSourceSettings
    _link: _Link | None = None

    def check(self) -> None:
        self._link = link = _Link(self.settings)
        link.connect()
        link.run(link.streams.stream_info(self.settings.stream))

    def open(self, positions: SourcePositions) -> None:
        self._link = link = _Link(self.settings)
        link.connect()
        self._unsaved = self.settings.stream not in positions
        link.run(self._bind(link, positions.get(self.settings.stream)))

    async def _bind(self, link: _Link, position: Mapping[str, Any] | None) -> None:
        stream, streams = self.settings.stream, link.streams
        try:
            info = await streams.stream_info(stream)
        except NotFoundError:
            raise RetriableError(f"the stream {stream} does not exist yet") from None
        self._can_replay = info.config.retention in (None, RetentionPolicy.LIMITS)
        if position is None:
            last = info.state.last_seq if self.settings.start == "latest" else 0
        elif self._can_replay and await self._is_made_anew(link, info, position):
            self.context.log(f"the stream {stream} was made anew, and is read from its beginning")
            last, self._unsaved = 0, True
        else:
            last = position["sequence"]
        if self._can_replay and last > info.state.last_seq:
            raise FatalError(
                f"the stream {stream} ends at {info.state.last_seq}, but was read up to {last}:"
                " to read what is left of it again, give the pipeline a new name"
            )
        self._last, self._delivered = last, 0
        name = "rafka-" + self.context.pipeline.replace(".", "~")
        config = ConsumerConfig(ack_policy=AckPolicy.EXPLICIT, filter_subject=self.settings.subject)
        if self._can_replay:
            config.deliver_policy, config.opt_start_seq = DeliverPolicy.BY_START_SEQUENCE, last + 1
        if not self.context.is_dry_run:
            config.durable_name = name
            if self._can_replay:
                with suppress(NotFoundError):
                    await streams.delete_consumer(stream, name)
        elif not self._can_replay:
            raise FatalError(
                f"a look at {stream} would take messages from its consumers: give a file of samples"
            )
        consumer = await streams.add_consumer(stream, config)
        self._consumer, self._stored_by = consumer.name, consumer.created
        self._inbox = await link.client.subscribe(link.client.new_inbox(), pending_bytes_limit=BUFFER_BYTES)

    async def _is_made_anew(self, link: _Link, info: StreamInfo, position: Mapping[str, Any]) -> bool:
        """Whether the position's sequence belongs to an earlier stream of the same name.

        The time of creation does not tell alone: some servers move it when a stream is changed after a restart.
        """
        state, stored_by = info.state, position["time"] + ROUNDING_S
        if info.created is not None and info.created.timestamp() <= stored_by:
            return False
        if not state.messages:
            return bool(state.last_seq < position["sequence"])
        if state.first_seq > position["sequence"]:
            return False  # either way, nothing lies before the position
        first = await link.streams.get_msg(self.settings.stream, state.first_seq)
        return first.time is not None and bool(first.time.timestamp() > stored_by)

    async def _fetch(self, link: _Link, timeout_s: float) -> list[Msg]:
        """Pull without the library's `fetch`, which takes any message with a header Status for the server's."""
        api = "$JS.API" if self.settings.domain is None else f"$JS.{self.settings.domain}.API"
        await link.client.publish(
            f"{api}.CONSUMER.MSG.NEXT.{self.settings.stream}.{self._consumer}",
            json.dumps({"batch": FETCH_MESSAGES, "expires": int(timeout_s * 1e9)}).encode(),
            self._inbox.subject,
        )
        messages: list[Msg] = []
        with suppress(TimeoutError):
            while len(messages) < FETCH_MESSAGES:
                message = await self._inbox.next_msg(timeout_s + 1)
                if message.reply:
                    messages.append(message)
                elif (status := (message.headers or {}).get("Status")) in FETCH_ENDS:
                    break
                else:
                    raise RetriableError(f"the consumer in NATS is gone or has moved: status {status}")
        if not link.client.is_connected:
            raise ConnectionError("the connection to NATS is lost")
        return messages

    def poll(self, timeout_s: float) -> SourceBatch | None:
        assert self._link is not None
        batch = SourceBatch(receipts=self._link.run(self._fetch(self._link, timeout_s)))
        for message in batch.receipts:
            sequence = message.metadata.sequence
            if self._can_replay:
                self._delivered += 1
                if sequence.consumer != self._delivered:
                    raise RetriableError("a delivery of NATS has gone missing")
                if sequence.stream <= self._last:
                    continue
            self._last, self._stored_by = sequence.stream, message.metadata.timestamp
            given = ((name, text.encode(errors="replace")) for name, text in (message.headers or {}).items())
            headers = (*given, ("nats.sequence", b"%d" % sequence.stream))
            batch.records.append(ConnectRecord(message.data, message.subject, headers=headers))
        if not batch.receipts and not self._unsaved:
            return None
        batch.positions[self.settings.stream] = {"sequence": self._last, "time": self._stored_by.timestamp()}
        self._unsaved = False
        return batch

    def acknowledge(self, batch: SourceBatch) -> None:
        async def confirm() -> None:
            for message in batch.receipts[:-1]:
                await message.ack()
            await batch.receipts[-1].ack_sync(TIMEOUT_S)

        assert self._link is not None
        if batch.receipts:
            self._link.run(confirm())

    def lag(self) -> Mapping[str, int]:
        assert self._link is not None
        info = self._link.run(self._link.streams.consumer_info(self.settings.stream, self._consumer))
        return {"records": info.num_pending or 0}

    def close(self) -> None:
        if self._link is not None:
            self._link.close()


class NatsSink(SinkConnector):
    """Each message has a Nats-Msg-Id, by which the stream drops a repetition within its duplicate window."""

    settings: NatsSinkSettings
    format = "bytes"
    batch_records = 500
    _link: _Link | None = None

    def check(self) -> None:
        self.open()

    def open(self) -> None:
        self._link = _Link(self.settings)
        self._link.connect()

    def write(self, batch: SinkBatch) -> None:
        assert self._link is not None
        link, subject = self._link, self.settings.subject
        messages = list(
            outgoing_messages(
                self.context.pipeline,
                batch,
                lambda one: SUBJECT_RULE.filled(subject, one),
                link.client.max_payload,
            )
        )

        async def publish_all() -> list[str]:
            return await asyncio.gather(*(self._publish(link, one) for one in messages))

        for message, problem in zip(messages, link.run(publish_all()), strict=True):
            if problem:
                batch.reject(message.record, problem)

    @staticmethod
    async def _publish(link: _Link, message: OutgoingMessage) -> str:
        """Return why the stream will never take a message, if so."""
        headers = {name: text for name, text in message.headers if HEADER_NAME.fullmatch(name)}
        try:
            await link.streams.publish(
                message.address, message.body, headers=headers | {"Nats-Msg-Id": message.name}
            )
        except NoStreamResponseError:
            raise RetriableError(f"no stream takes the subject {message.address} yet") from None
        except APIError as error:
            if error.err_code not in TOO_LARGE:
                raise
            return f"the stream refuses it: {error.description}"
        return ""

    def close(self) -> None:
        if self._link is not None:
            self._link.close()
