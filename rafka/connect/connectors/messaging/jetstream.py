"""The source and the sink `nats`, for streams of NATS JetStream.

A stored position has two parts: an "identity", by which a recreated stream is noticed, and the progress.
`resumed` returns the progress, or reports a recreated stream and returns None. A "gap" is such a report to the user.

A batch's `receipts` are the fetched messages, which are acknowledged after the batch is committed.
"""

import asyncio
import json
import re
from bisect import bisect_left
from collections.abc import Coroutine, Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from itertools import zip_longest
from typing import Any, Literal, TypeVar
from urllib.parse import quote

import attrs
from nats.aio.client import Client
from nats.aio.msg import Msg
from nats.aio.subscription import Subscription
from nats.errors import ConnectionClosedError, NoRespondersError, NoServersError, StaleConnectionError
from nats.errors import Error as NatsError
from nats.js.api import (
    AckPolicy,
    ConsumerConfig,
    DeliverPolicy,
    DiscardPolicy,
    RetentionPolicy,
    StreamConfig,
    StreamInfo,
)
from nats.js.errors import (
    APIError,
    BadRequestError,
    NoStreamResponseError,
    NotFoundError,
    ServiceUnavailableError,
)

from rafka.common.formats.address import join_address
from rafka.common.formats.units import counted
from rafka.connect import (
    ConnectRecord,
    FatalError,
    RejectedRecord,
    RetriableError,
    Secret,
    SettingError,
    SinkBatch,
    SinkConnector,
    SourceBatch,
    SourceConnector,
    SourcePositions,
    UnexplainedError,
    position_in,
    resumed,
)
from rafka.connect.connectors.endpoints import network_failure
from rafka.connect.connectors.messaging.event_loop import BackgroundLoop
from rafka.connect.connectors.messaging.messages import (
    BATCH_MESSAGES,
    PLACEHOLDER,
    TIMEOUT_S,
    AddressRule,
    MessageRefusal,
    MessageSender,
    MessagingServer,
    OutgoingMessage,
    fitting,
    header_name,
    inert_name,
    outgoing_messages,
    text_or_bytes,
    unfit_header,
)
from rafka.connect.errors import rebuild_advice
from rafka.connect.migrations import jetstream_position
from rafka.connect.positions import split_position

T = TypeVar("T")
SUBJECT_RULE = AddressRule(r"[ *>]|^[$.]|^_INBOX\.|\.\.|\.$|^$", ".", 2048)
RESERVED = re.compile(r"nats-.*|status|description", re.IGNORECASE)
"""The headers that would be commands to the server, or statuses to a client."""
NAME_MARKS = "!#$%&'*+^`|"
"""What a header's name may have, beside the characters that are never percent-encoded."""
FIRST_FETCH = 16
"""How many messages the first fetch asks for. Later fetches are sized by the messages seen so far."""
STREAM_INFO_TIMEOUT_S = 5.0
"""How long to wait for a stream's settings. The server does not answer a user who may not see them."""
BUFFER_BYTES = 256 << 20
TEMPORARY_ERRORS = (NoRespondersError, NotFoundError, ServiceUnavailableError, TimeoutError)
"""The errors that waiting may cure."""
LOST = (OSError, ConnectionClosedError, NoServersError, StaleConnectionError)
FULL = (10002, 10023, 10077)
"""JetStream's codes for an account, a server and a stream that have no room."""
FETCH_ENDS = ("404", "408")
"""The statuses of a fetch that has found no more messages in its time."""
FETCH_LIMIT = re.compile(r"MaxRequestBatch of (\d+)")
TOO_LARGE = (10054, 10097)
"""JetStream's codes for a message and a header beyond the stream's limits."""
ROUNDING_S = 0.001
"""The library rounds the same time of a message in different ways."""


@attrs.frozen(kw_only=True)
class NatsServer(MessagingServer):
    """The connection settings that the source and the sink share."""

    token: Secret | None = None
    domain: str | None = None
    """The JetStream domain."""


@attrs.frozen(kw_only=True)
class NatsSourceSettings(NatsServer):
    """The settings of the source `nats`."""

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
    """The settings of the sink `nats`."""

    subject: str = "{topic}"
    """A subject that a stream takes. {topic} and {key} stand for a record's."""
    ordered: bool = False
    """Whether a partition has only one message on its way. It is so anyway for a stream that discards new ones."""

    def __attrs_post_init__(self) -> None:
        super().__attrs_post_init__()
        SUBJECT_RULE.check("subject", self.subject)


class _Headers(dict[str, str]):
    """The headers as the library parses them, plus `pairs` with every header as it was sent."""

    pairs: tuple[tuple[str, bytes], ...] = ()


class _ExactClient(Client):
    """A client that preserves messages exactly.

    The library's own stops reading at a subject that is not UTF-8, and drops or changes unusual and repeated
    headers.
    """

    async def _process_headers(self, headers: bytes) -> _Headers | None:
        if not headers:
            return None
        parsed = _Headers(await super()._process_headers(headers) or {})
        lines = (line.partition(b":") for line in bytes(headers).split(b"\r\n")[1:] if line)
        parsed.pairs = tuple(
            (header_name(name.decode(errors="surrogateescape")), text.strip(b" \t"))
            for name, _, text in lines
        )
        return parsed

    def _build_message(
        self, sid: int, subject: bytes, reply: bytes, data: bytes, headers: dict[str, str] | None
    ) -> Msg:
        message: Msg = super()._build_message(sid, b"", reply, data, headers)
        message.subject = subject.decode(errors="surrogateescape")
        return message


class _Link:
    """One connection to NATS. It never reconnects: after a failure, the worker opens a new connector."""

    def __init__(self, server: NatsServer) -> None:
        self._server = server
        self._loop = BackgroundLoop()
        self.client = _ExactClient()
        self._error: Exception | None = None

    def connect(self) -> None:
        with self._server.connecting():
            self.run(self._connect())

    async def _connect(self) -> None:
        server = self._server

        async def note(error: Exception) -> None:
            self._error = error

        await self.client.connect(
            f"{'tls' if server.uses_tls else 'nats'}://{join_address(server.host, server.port or 4222)}",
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
                dict.fromkeys(str(cause) or type(cause).__name__ for cause in (error, self._error) if cause)
            )
            is_refusal = re.search("authorization violation|permissions violation", text, re.IGNORECASE)
            if is_refusal or isinstance(error, BadRequestError):
                raise FatalError(text) from error
            if isinstance(error, TEMPORARY_ERRORS + LOST):
                raise network_failure(text, is_timeout=isinstance(error, TEMPORARY_ERRORS)) from error
            raise UnexplainedError(text) from error

    async def stream_config(self, name: str) -> StreamConfig | None:
        """Return a stream's settings; None if this user may not see them, to which the server gives no answer."""
        try:
            return (await asyncio.wait_for(self.streams.stream_info(name), STREAM_INFO_TIMEOUT_S)).config
        except (NatsError, TimeoutError):
            self._error = None
            return None

    def close(self) -> None:
        with suppress(NatsError, OSError):
            self._loop.close(self.client.close())


def _overlap(first: str, second: str) -> bool:
    """Whether some subject matches two patterns."""
    for first_token, second_token in zip_longest(first.split("."), second.split(".")):
        if first_token is None or second_token is None:
            return False
        if ">" in (first_token, second_token):
            return True
        if first_token != second_token and "*" not in (first_token, second_token):
            return False
    return True


class NatsSource(SourceConnector):
    """Reads a JetStream stream through a pull consumer.

    The stored position has two stream sequence numbers. "sequence" is that of the last message read. "seen" is the
    one up to which all messages were either read or filtered out; messages that the stream removes after it are
    reported as a gap. While the source reads what the stream had at its first start, "began" is the end of that,
    since the holes in it are older than the pipeline. The position also has the server's time of the last message
    read, which shows whether the stream has been recreated since.

    For a stream with limits retention (`_can_replay`), the consumer is recreated just after the position at each
    start. With work queue or interest retention, that would make the stream drop messages. There the consumer is
    kept, and it redelivers whatever a crash has left unacknowledged.
    """

    settings: NatsSourceSettings
    _link: _Link | None = None

    # `open` sets the other fields. These are the position:
    _last_sequence: int
    _seen_sequence: int
    _began_sequence: int
    _position_time: datetime
    """The position's identity: a time on the server's clock at which the stream had all messages read so far."""
    _is_position_unsaved: bool
    """Whether the position has moved without a message, so that even an empty batch must store it."""

    # These are the consumer:
    _can_replay: bool
    _deleted: tuple[tuple[int, int], Sequence[int]] = ((0, 0), ())
    """The stream's holes in ascending order, after the first sequence and the count for which they are valid."""
    _consumer: str
    _inbox: Subscription
    _delivered: int
    """The number of messages received. The consumer numbers its deliveries too, so a difference shows a loss."""
    _fetch_count: int
    """How many messages the next fetch asks for. It follows their sizes, up to what the server allows."""
    _fetch_count_max: int

    @classmethod
    def record_names(cls, _settings: NatsSourceSettings) -> list[str]:
        return [""]

    def check(self) -> None:
        self._link = link = _Link(self.settings)
        link.connect()
        stream = self.settings.stream
        subject = self.settings.subject or ">"
        config = link.run(link.streams.stream_info(stream)).config
        if (
            config.subjects
            and not config.sources
            and not any(_overlap(subject, pattern) for pattern in config.subjects)
        ):
            raise FatalError(
                f"the stream {stream} has no subject {subject}, only {', '.join(config.subjects)}"
            )
        if config.retention == RetentionPolicy.WORK_QUEUE:
            for other in link.run(link.streams.consumers_info(stream)):
                filters = other.config.filter_subjects or [other.config.filter_subject or ">"]
                if other.name != self._name and any(_overlap(subject, pattern) for pattern in filters):
                    raise FatalError(
                        f"the work queue {stream} gives these subjects to the consumer {other.name}"
                    )

    @property
    def _name(self) -> str:
        return "rafka-" + self.context.pipeline.replace(".", "~")

    @property
    def _api(self) -> str:
        return "$JS.API" if self.settings.domain is None else f"$JS.{self.settings.domain}.API"

    def open_for_rebuild(self, positions: SourcePositions) -> None:
        del positions
        self.settings = attrs.evolve(self.settings, start="earliest")
        self.open({})

    def open(self, positions: SourcePositions) -> None:
        self._link = link = _Link(self.settings)
        link.connect()
        self._is_position_unsaved = False
        self._fetch_count = FIRST_FETCH
        self._fetch_count_max = BATCH_MESSAGES
        link.run(self._bind(link, positions.get(self.settings.stream)))

    async def _bind(self, link: _Link, stored: Any) -> None:
        """Work out where to resume, report any gap, and create the consumer."""
        stream = self.settings.stream
        streams = link.streams
        try:
            info = await streams.stream_info(stream)
        except NotFoundError:
            raise RetriableError(f"the stream {stream} does not exist yet") from None
        self._can_replay = info.config.retention in (None, RetentionPolicy.LIMITS)
        position = await self._valid_progress(link, info, stored)
        if position is None:
            starts_at_end = stored is None and self.settings.start == "latest"
            last = info.state.last_seq if starts_at_end else 0
            self._seen_sequence = max(last, info.state.first_seq - 1)
            self._began_sequence = info.state.last_seq
            self._is_position_unsaved = True
        else:
            last = position["sequence"]
            self._seen_sequence = position["seen"]
            self._began_sequence = position.get("began", 0)
        if self._can_replay and last > info.state.last_seq:
            raise FatalError(
                f"the stream {stream} ends at {info.state.last_seq}, but was read up to {last}:"
                f" to read what is left of it again, {rebuild_advice(self.context.pipeline, '--allow-loss')}"
            )
        self._last_sequence = last
        self._delivered = 0
        if self._can_replay:
            await self._report_removed(link, info.state.first_seq, [], 0)
        await self._add_consumer(link, info.config.retention)

    async def _valid_progress(self, link: _Link, info: StreamInfo, stored: Any) -> Any:
        """Return the progress of a stored position; None if there is none, or if the stream was recreated."""
        position = jetstream_position(stored)
        position_time, progress = split_position(position)
        if progress is None or not self._can_replay:
            return progress
        is_new = await self._was_recreated(link, info, progress["sequence"], position_time)
        return resumed(
            position,
            lambda _: not is_new,
            f"the stream {self.settings.stream}",
            self.context.report_gap,
        )

    async def _add_consumer(self, link: _Link, retention: RetentionPolicy | None) -> None:
        stream = self.settings.stream
        streams = link.streams
        name = self._name
        config = ConsumerConfig(ack_policy=AckPolicy.EXPLICIT, filter_subject=self.settings.subject)
        if self._can_replay:
            config.deliver_policy = DeliverPolicy.BY_START_SEQUENCE
            config.opt_start_seq = self._last_sequence + 1
        if not self.context.is_dry_run:
            config.durable_name = name
            with suppress(NotFoundError):
                must_recreate = self._can_replay
                if not must_recreate and retention == RetentionPolicy.WORK_QUEUE:
                    # With a new filter, a consumer would not go back to what it has passed over in a work queue.
                    existing = await streams.consumer_info(stream, name)
                    must_recreate = existing.config.filter_subject != config.filter_subject
                if must_recreate:
                    await streams.delete_consumer(stream, name)
        elif not self._can_replay:
            raise FatalError(
                f"a look at {stream} would take messages from its consumers: give a file of samples"
            )
        consumer = await streams.add_consumer(stream, config)
        self._consumer = consumer.name
        self._position_time = consumer.created
        self._inbox = await link.client.subscribe(link.client.new_inbox(), pending_bytes_limit=BUFFER_BYTES)

    async def _was_recreated(
        self, link: _Link, info: StreamInfo, sequence: int, position_time: float
    ) -> bool:
        """Return whether the position belongs to an earlier stream of the same name.

        The creation time alone does not tell, because some servers update it when a stream is changed after a
        restart.
        """
        state = info.state
        position_time = position_time + ROUNDING_S
        if info.created is not None and info.created.timestamp() <= position_time:
            return False
        if not state.messages:
            return bool(state.last_seq < sequence)
        if state.first_seq > sequence:
            return False  # either way, nothing lies before the position
        first = await link.streams.get_msg(self.settings.stream, state.first_seq)
        return first.time is not None and bool(first.time.timestamp() > position_time)

    async def _fetch(self, link: _Link, timeout_s: float) -> list[Msg]:
        """Pull messages. The library's `fetch` is not used: it mistakes a message with a Status header for a server
        notice.
        """
        await link.client.publish(
            f"{self._api}.CONSUMER.MSG.NEXT.{self.settings.stream}.{self._consumer}",
            json.dumps({"batch": self._fetch_count, "expires": int(timeout_s * 1e9)}).encode(),
            self._inbox.subject,
        )
        messages: list[Msg] = []
        with suppress(TimeoutError):
            while len(messages) < self._fetch_count:
                message = await self._inbox.next_msg(timeout_s + 1)
                # A real message has a reply subject for its acknowledgement. A status notice of the server has
                # none.
                if message.reply:
                    messages.append(message)
                elif (status := (message.headers or {}).get("Status")) in FETCH_ENDS:
                    break
                elif limit := FETCH_LIMIT.search((message.headers or {}).get("Description", "")):
                    self._fetch_count = self._fetch_count_max = int(limit[1])
                    break
                else:
                    raise RetriableError(f"the consumer in NATS is gone or has moved: status {status}")
        if not link.client.is_connected:
            raise ConnectionError("the connection to NATS is lost")
        if messages:
            self._fetch_count = min(
                self._fetch_count_max, fitting(sum(len(message.data) for message in messages), len(messages))
            )
        return messages

    def poll(self, timeout_s: float) -> SourceBatch | None:
        assert self._link is not None
        batch = SourceBatch(receipts=self._link.run(self._fetch(self._link, timeout_s)))
        sequences = []
        for message in batch.receipts:
            sequence = message.metadata.sequence
            if self._can_replay:
                self._delivered += 1
                if sequence.consumer != self._delivered:
                    raise RetriableError("a delivery of NATS has gone missing")
                if sequence.stream <= self._last_sequence:
                    continue
            self._last_sequence = sequence.stream
            self._position_time = message.metadata.timestamp
            sequences.append(sequence.stream)
            sent_headers = message.headers.pairs if message.headers is not None else ()
            headers = (*sent_headers, ("nats.sequence", b"%d" % sequence.stream))
            batch.records.append(ConnectRecord(message.data, text_or_bytes(message.subject), headers=headers))
        if self._can_replay and sequences:
            # Some sequence numbers were skipped. Check whether the stream has removed those messages unread.
            if sequences[-1] - self._seen_sequence > len(sequences):
                unread_count = len(sequences) + batch.receipts[-1].metadata.num_pending
                self._link.run(self._report_removed(self._link, sequences[-1], sequences, unread_count))
            self._seen_sequence = max(self._seen_sequence, sequences[-1])
        if not batch.receipts and not self._is_position_unsaved:
            return None
        progress = {"sequence": self._last_sequence, "seen": self._seen_sequence}
        if self._began_sequence > self._seen_sequence:
            progress["began"] = self._began_sequence
        batch.positions[self.settings.stream] = position_in(self._position_time.timestamp(), progress)
        self._is_position_unsaved = False
        return batch

    async def _report_removed(self, link: _Link, end: int, read: list[int], unread_count: int) -> None:
        """Report as a gap the messages after "seen" and before `end` that the stream has removed unread.

        `read` has the sequences of the current batch, and `unread_count` counts them and the messages that wait.
        """
        info = await link.streams.stream_info(self.settings.stream)
        start, first = self._seen_sequence + 1, min(info.state.first_seq, end)
        count = max(0, first - start) - bisect_left(read, first)
        if info.state.num_deleted and self._may_lose_in_the_middle(info.config, unread_count):
            deleted = await self._deleted_sequences(link, info)
            lowest = max(start, first, self._began_sequence + 1)
            count += len(set(deleted[bisect_left(deleted, lowest) : bisect_left(deleted, end)]) - set(read))
        if count > 0:
            qualifier = "" if self.settings.subject is None else ", whatever their subjects"
            self.context.report_gap(
                f"the stream {self.settings.stream} removed {counted(count, 'message')} before they were read"
                + qualifier
            )
            self._seen_sequence = end - 1
            self._is_position_unsaved = True

    def _may_lose_in_the_middle(self, config: StreamConfig, unread_count: int) -> bool:
        """Whether a hole behind the stream's first message can have been a message for this source.

        A mirror has holes for what it filters out. The limit for each subject makes holes among the subjects that
        the source does not read, but cannot have hit one that it reads unless that many messages are waiting.
        """
        limit = max(0, config.max_msgs_per_subject or 0)
        has_other_holes = config.mirror is not None or (limit and self.settings.subject is not None)
        has_other_removals = config.allow_rollup_hdrs or getattr(config, "allow_msg_ttl", False)
        return bool(not has_other_holes or has_other_removals or 0 < limit <= unread_count)

    async def _deleted_sequences(self, link: _Link, info: StreamInfo) -> Sequence[int]:
        """Ask for the stream's holes, unless they are unchanged. The library cannot."""
        version = (info.state.first_seq, info.state.num_deleted or 0)
        if self._deleted[0] != version:
            subject = f"{self._api}.STREAM.INFO.{self.settings.stream}"
            answer = json.loads(
                (await link.client.request(subject, b'{"deleted_details":true}', TIMEOUT_S)).data
            )
            if "error" in answer:
                raise APIError.from_error(answer["error"])
            self._deleted = version, sorted(answer["state"].get("deleted", ()))
        return self._deleted[1]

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
        link = self._link
        stream = self.settings.stream
        end = link.run(link.streams.stream_info(stream)).state.last_seq if self._can_replay else 0
        info = link.run(link.streams.consumer_info(stream, self._consumer))
        if end > self._seen_sequence and not info.num_pending and not info.num_ack_pending:
            link.run(self._report_removed(link, end + 1, [], 0))
            self._seen_sequence = end  # the remaining messages have other subjects
            self._is_position_unsaved = True
        return {"records": info.num_pending or 0}

    def close(self) -> None:
        if self._link is not None:
            self._link.close()


class NatsSink(SinkConnector):
    """Publishes records to JetStream, each with a Nats-Msg-Id.

    The stream uses that id to drop a repeated message within its duplicate window.
    """

    settings: NatsSinkSettings
    format = "bytes"
    batch_records = 500
    _link: _Link | None = None

    def check(self) -> None:
        self.open()
        assert self._link is not None
        if not PLACEHOLDER.search(self.settings.subject):
            self._link.run(self._check_stream(self._link, self.settings.subject))

    @staticmethod
    async def _check_stream(link: _Link, subject: str) -> None:
        try:
            name = await link.streams.find_stream_name_by_subject(subject)
        except NotFoundError:
            raise FatalError(f"no stream takes the subject {subject}") from None
        config = await link.stream_config(name)
        if config is not None and (config.sealed or config.no_ack):
            raise FatalError(f"the stream {name} is sealed, or confirms no messages")

    def open(self) -> None:
        self._link = link = _Link(self.settings)
        link.connect()
        self._streams: dict[str, StreamConfig | None] = {}
        # Send one message per partition at a time, until an answer names the stream and its settings are known.
        self._sender = MessageSender(
            self.context, lambda messages: link.run(self._publish_all(link, messages)), is_ordered=True
        )

    def write(self, batch: SinkBatch) -> None:
        assert self._link is not None
        subject = self.settings.subject
        bytes_max = self._link.client.max_payload
        messages = outgoing_messages(
            self.context.pipeline, batch, lambda record: SUBJECT_RULE.filled(subject, record), bytes_max
        )
        self._sender.send(messages, batch)

    async def _publish_all(self, link: _Link, messages: list[OutgoingMessage]) -> list[MessageRefusal]:
        names: set[str] = set()
        refusals = await asyncio.gather(*(self._publish(link, message, names) for message in messages))
        for name in names - self._streams.keys():
            self._streams[name] = await link.stream_config(name)
            self._sender.is_ordered = self.settings.ordered or any(
                config is not None and config.discard == DiscardPolicy.NEW
                for config in self._streams.values()
            )
        return refusals

    async def _publish(self, link: _Link, message: OutgoingMessage, streams: set[str]) -> MessageRefusal:
        """Publish, and add the stream that has taken the message to `streams`."""
        headers: dict[str, str] = {}
        for name, texts in message.headers_by_name().items():
            if not name:
                return unfit_header("NATS has no headers without a name")
            sent_name = quote(inert_name(name) if RESERVED.fullmatch(name) else name, NAME_MARKS)
            # The library strips names, so spaces let a dict hold one several times.
            headers |= {sent_name + " " * index: text for index, text in enumerate(texts)}
        try:
            answer = await link.streams.publish(
                message.address, message.body, headers=headers | {"Nats-Msg-Id": message.name}
            )
        except NoStreamResponseError:
            return RetriableError(f"no stream takes the subject {message.address} yet")
        except APIError as error:
            if error.err_code in TOO_LARGE or self._exceeds_stream(message, error):
                return RejectedRecord(f"the stream refuses it: {error.description}")
            if error.err_code not in FULL:
                raise
            return RetriableError(f"the stream of {message.address} is full: {error.description}")
        streams.add(answer.stream)
        return None

    def _exceeds_stream(self, message: OutgoingMessage, error: APIError) -> bool:
        """Whether even an empty stream would have no room for a message."""
        return error.err_code in FULL and any(
            0 < (config.max_bytes or 0) <= message.size_bytes
            and any(_overlap(message.address, pattern) for pattern in config.subjects or ())
            for config in self._streams.values()
            if config is not None
        )

    def close(self) -> None:
        if self._link is not None:
            self._link.close()
