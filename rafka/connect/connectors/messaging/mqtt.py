"""The source and the sink `mqtt`, for MQTT 5 and 3.1.1. Both use quality of service 1 (at least once)."""

import queue
import re
import threading
import time
from contextlib import closing, suppress
from datetime import timedelta
from itertools import zip_longest
from typing import Any, Literal
from uuid import uuid4

import attrs
import paho.mqtt.properties
from paho.mqtt.client import Client, MQTTMessage, topic_matches_sub
from paho.mqtt.enums import CallbackAPIVersion, MQTTProtocolVersion
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties
from paho.mqtt.reasoncodes import ReasonCode
from paho.mqtt.subscribeoptions import SubscribeOptions

from rafka.common.formats.units import counted
from rafka.connect import (
    ConnectionBroken,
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
    UnexplainedError,
)
from rafka.connect.connectors.endpoints import network_failure
from rafka.connect.connectors.messaging.messages import (
    BATCH_BYTES,
    BATCH_MESSAGES,
    TIMEOUT_S,
    AddressRule,
    MessageRefusal,
    MessageSender,
    MessagingServer,
    OutgoingMessage,
    outgoing_messages,
)
from rafka.connect.connectors.messaging.mqtt_numbering import PACKET_IDS, PacketNumbering
from rafka.connect.settings import check_range

TOPIC_RULE = AddressRule(r"[+#]|^\$|^$", "/", 65_535)
FILTER = re.compile(r"((\+|[^/+#]*)/)*(\+|#|[^/+#]*)")
SHARED = ("$share/", "$queue/")
"""The prefixes of shared subscriptions, whose subscribers divide the messages among themselves."""
PACKET_BYTES_MAX = 268_435_455
IN_FLIGHT_MAX = 100
CLOSE_S = 5.0
BURST_MESSAGES, QUIET_S = 500, 2.0
"""A burst has at least this many messages, and has ended after this long without one."""
TEMPORARY_CODES = (0x88, 0x89, 0x8B, 0x96, 0x97, 0x9F)
"""The reason codes of a server that is unavailable, busy, shutting down, or at a limit."""
REFUSALS = (0x84, 0x85, 0x86, 0x87, 0x8A, 0x8C, 0x9A, 0x9B, 0x9D)
"""The reason codes of a wrong version, client id, login or right, a missing feature, or a server that has moved."""
PROPERTIES = {
    "mqtt.content_type": "ContentType",
    "mqtt.correlation_data": "CorrelationData",
    "mqtt.response_topic": "ResponseTopic",
}
"""The headers that stand for properties."""
TOO_LARGE = 0x95
INVALID_MESSAGE_CODES = (0x90, TOO_LARGE, 0x99)
"""The reason codes of a message with an invalid topic, size or payload."""


def _read_text(data: bytes, bytes_max: int) -> tuple[str, int]:
    """Read a text property. The library's own ends the connection at U+FEFF, which MQTT allows (1.5.4)."""
    content, size_bytes = paho.mqtt.properties.readBytes(data, bytes_max)  # type: ignore[no-untyped-call]
    return content.decode(), size_bytes


paho.mqtt.properties.readUTF = _read_text
# Mosquitto answers a message above its message_size_limit with this code. MQTT does not list it for a PUBACK, so the
# library would end the connection.
ReasonCode.names[TOO_LARGE]["Packet too large"].append(PacketTypes.PUBACK)


@attrs.frozen(kw_only=True)
class MqttServer(MessagingServer):
    """The connection settings that the source and the sink share."""

    version: Literal["5", "3.1.1"] = "5"
    """Headers need version 5."""

    def __attrs_post_init__(self) -> None:
        super().__attrs_post_init__()
        if self.password is not None and self.user is None:
            raise SettingError("user", "a password needs a user")


@attrs.frozen(kw_only=True)
class MqttSourceSettings(MqttServer):
    """The settings of the source `mqtt`."""

    topics: tuple[str, ...]
    """Topic filters, such as "sensors/+/temperature"."""
    client_id: str | None = None
    """The name of the session that the server keeps; by default rafka-PIPELINE."""
    session: timedelta = timedelta(days=7)
    """How long the server keeps messages for a connector that is away."""

    def __attrs_post_init__(self) -> None:
        super().__attrs_post_init__()
        if not self.topics or not all(
            topic_filter and topic_filter.isprintable() and FILTER.fullmatch(topic_filter)
            for topic_filter in self.topics
        ):
            raise SettingError("topics", "+ stands for one whole level, and # for all the last ones")
        if self.client_id == "":
            raise SettingError("client_id", "a session needs a name")
        check_range("session", self.session.total_seconds(), 1, (1 << 32) - 1)


@attrs.frozen(kw_only=True)
class MqttSinkSettings(MqttServer):
    """The settings of the sink `mqtt`."""

    topic: str = "{topic}"
    """The MQTT topic. {topic} and {key} stand for a record's."""
    retain: bool = False
    """Whether the server keeps each topic's last message. A tombstone deletes it."""
    client_id: str | None = None
    """The name by which the server knows the sink; by default rafka-PIPELINE-RANDOM. Each instance needs its own."""
    ordered: bool = False
    """Whether a partition has only one message on its way, which keeps its order even if the server is at a limit."""

    def __attrs_post_init__(self) -> None:
        super().__attrs_post_init__()
        TOPIC_RULE.check("topic", self.topic)
        if self.client_id == "":
            raise SettingError("client_id", "leave it out to get a generated one")


def _unique_id(beginning: str) -> str:
    """Return a client id that takes over no other connection. Servers may refuse an empty one."""
    return f"{beginning}-{uuid4().hex[:8]}"


def _properties(packet: int, **values: object) -> Properties:
    properties = Properties(packet)  # type: ignore[no-untyped-call]
    for name, content in values.items():
        setattr(properties, name, content)
    return properties


class _Link:
    """One connection to an MQTT server. It never reconnects.

    The library's network thread passes acknowledgements and messages to the worker through queues. That thread
    blocks while too many messages wait. A server drops what exceeds the subscriber's Receive Maximum and a short queue,
    so the link asks for the highest one, and the rest of a burst waits in the server.
    """

    def __init__(self, server: MqttServer, client_id: str, *, has_session: bool = False) -> None:
        self._server = server
        self._has_session = has_session
        self.is_v5 = server.version == "5"
        self._answers: queue.SimpleQueue[Any] = queue.SimpleQueue()
        """The arguments of paho's callback for each acknowledgement. None marks the end of the connection."""
        self.messages: queue.Queue[MQTTMessage] = queue.Queue(BATCH_MESSAGES)
        self._is_closed = threading.Event()
        self._loss = ""
        """Why the connection has ended, or empty while it has not."""
        self._put_bytes = self.taken_bytes = 0
        """Their difference is the size of the queued messages. Each has only one writing thread, so no lock is
        needed.
        """
        client = self.client = Client(
            CallbackAPIVersion.VERSION2,
            client_id,
            clean_session=None if self.is_v5 else not has_session,
            protocol=MQTTProtocolVersion.MQTTv5 if self.is_v5 else MQTTProtocolVersion.MQTTv311,
            reconnect_on_failure=False,
            manual_ack=True,
        )
        client.max_inflight_messages = IN_FLIGHT_MAX
        client.on_connect = client.on_subscribe = client.on_unsubscribe = client.on_publish = self._answered
        client.on_disconnect, client.on_message = self._disconnected, self._received

    def connect(self, session_s: int = 0) -> tuple[bool, Any]:
        """Return whether the server had the session, and its properties."""
        server = self._server
        client = self.client
        if server.user is not None:
            client.username_pw_set(server.user, server.plain_password())
        if server.uses_tls:
            client.tls_set_context(server.tls_context())
        options: dict[str, Any] = {}
        if self.is_v5:
            limits = _properties(
                PacketTypes.CONNECT, SessionExpiryInterval=session_s, ReceiveMaximum=PACKET_IDS
            )
            options = {"clean_start": not self._has_session, "properties": limits}
        with server.connecting():
            try:
                client.connect(server.host, server.port or (8883 if server.uses_tls else 1883), **options)
            except OSError as error:
                raise network_failure(f"the MQTT server cannot be reached: {error}") from error
        client.loop_start()
        flags, reason, properties = self.answer()
        _check(reason, "the connection")
        return flags.session_present, properties

    def answer(self) -> Any:
        """Return the arguments of the next acknowledgement. Raises RetriableError."""
        with suppress(queue.Empty):
            answer = self._answers.get(timeout=TIMEOUT_S)
            if answer is not None:
                return answer
        self.check_alive()
        raise RetriableError("the MQTT server does not answer")

    def check_alive(self) -> None:
        if self._loss:
            raise ConnectionBroken(self._loss)

    def _answered(self, _client: Client, _data: None, *arguments: Any) -> None:
        self._answers.put(arguments)

    def _disconnected(
        self, _client: Client, _data: None, _flags: object, reason: ReasonCode, _more: object
    ) -> None:
        self._loss = f"the connection to the MQTT server is lost: {reason}"
        self._answers.put(None)

    def _received(self, _client: Client, _data: None, message: MQTTMessage) -> None:
        while self._put_bytes - self.taken_bytes > 2 * BATCH_BYTES and not self._is_closed.wait(0.01):
            pass
        self._put_bytes += len(message.payload)
        while not self._is_closed.is_set():
            with suppress(queue.Full):
                return self.messages.put(message, timeout=0.1)
        return None

    def pop_answers(self) -> list[Any]:
        """Return the acknowledgements that have arrived."""
        return [answer for _ in range(self._answers.qsize()) if (answer := self._answers.get()) is not None]

    def close(self) -> None:
        self._is_closed.set()
        if self._has_session and self.client.is_connected():
            # Once this is answered, the server has seen all acknowledgements, so a restart repeats nothing.
            self.pop_answers()
            self.client.unsubscribe(f"rafka/{uuid4().hex}")
            with suppress(queue.Empty):
                self._answers.get(timeout=CLOSE_S)
        self.client.disconnect()
        self.client.loop_stop()
        self.client.reinitialise()  # the only call that also closes the socket pair of its thread


def _check(reason: ReasonCode, about: str) -> None:
    if reason.is_failure:
        code = reason.value
        error_class: type[Exception] = UnexplainedError
        if code in REFUSALS:
            error_class = FatalError
        elif code in TEMPORARY_CODES:
            error_class = RetriableError
        raise error_class(f"the MQTT server refuses {about}: {reason}")


def _check_subscribed(reasons: list[ReasonCode]) -> None:
    if refused := [reason for reason in reasons if reason.is_failure]:
        raise FatalError(f"the MQTT server refuses one of the topics: {refused[0]}")


def _covers(wide: str, narrow: str) -> bool:
    """Whether a filter gets all that another gets. Wildcards do not match a first level that begins with $."""
    if wide.startswith("$") != narrow.startswith("$") or wide.startswith(SHARED):
        return False
    for wide_level, narrow_level in zip_longest(wide.split("/"), narrow.split("/")):
        if wide_level == "#":
            return True
        if wide_level != narrow_level and (wide_level != "+" or narrow_level in ("#", None)):
            return False
    return True


def _widest(filters: tuple[str, ...]) -> list[str]:
    """Leave out the filters that others cover: a server may send a message once for each filter that it matches."""
    kept: list[str] = []
    for topic_filter in dict.fromkeys(filters):
        if not any(_covers(other, topic_filter) for other in kept):
            kept = [*(other for other in kept if not _covers(topic_filter, other)), topic_filter]
    return kept


def _record(message: MQTTMessage) -> ConnectRecord:
    pairs = [*getattr(message.properties, "UserProperty", [])]
    pairs += [(header, getattr(message.properties, name, None)) for header, name in PROPERTIES.items()]
    headers = tuple(
        (name, value.encode() if isinstance(value, str) else value)
        for name, value in pairs
        if value is not None
    )
    return ConnectRecord(message.payload, message.topic, headers=headers)


def _publish_properties(message: OutgoingMessage) -> Properties | None:
    if not message.headers:
        return None
    texts = dict(message.headers)
    properties: dict[str, Any] = {
        name: texts[header] for header, name in PROPERTIES.items() if header in texts
    }
    if "CorrelationData" in properties:
        properties["CorrelationData"] = dict(message.record.headers)["mqtt.correlation_data"] or b""
    if "ResponseTopic" in properties:
        topic = (dict(message.record.headers)["mqtt.response_topic"] or b"").decode(errors="surrogateescape")
        properties["ResponseTopic"] = topic
        if not TOPIC_RULE.allows(topic):
            del properties["ResponseTopic"]
    if others := [pair for pair in message.headers if PROPERTIES.get(pair[0]) not in properties]:
        properties["UserProperty"] = others
    return _properties(PacketTypes.PUBLISH, **properties)


class MqttSource(SourceConnector):
    """Subscribes to topic filters in a persistent session, and acknowledges messages after their commit.

    Its positions are the list of its filters, so that it can unsubscribe from those removed from the settings, and the
    state of the packet ids, which show dropped messages.

    Mosquitto also discards packets for which the connection has no room, and sends those again on the next one. So the
    source connects again at a hole in the ids, and after a burst. Only a hole that remains is a gap.
    """

    settings: MqttSourceSettings
    _link: _Link | None = None
    _answers_due: int
    """How many of the requests that `open` has sent, UNSUBSCRIBE and SUBSCRIBE, are still unanswered."""
    _numbering: PacketNumbering
    _must_reconnect = False
    _spare_ids = 0
    """How many more filters than one the last message has matched."""
    _burst_messages = 0
    """How many messages have come since the last quiet time."""
    _last_message_at = 0.0

    @classmethod
    def record_names(cls, _settings: MqttSourceSettings) -> list[str]:
        return [""]

    @property
    def _session_name(self) -> str:
        return self.settings.client_id or f"rafka-{self.context.pipeline}"

    def _connect(self, numbering: Any, *, expects_session: bool) -> bool:
        """Return whether the server had the session."""
        has_session = not self.context.is_dry_run
        client_id = self._session_name if has_session else _unique_id(self._session_name)
        link = self._link = _Link(self.settings, client_id, has_session=has_session)
        had_session, _ = link.connect(int(self.settings.session.total_seconds()) if has_session else 0)
        if expects_session and not had_session:
            self.context.report_gap(
                "the MQTT server has lost the session, and with it the messages that were waiting"
            )
        self._numbering = PacketNumbering(numbering if had_session else None)
        self._burst_messages = 0
        self._must_reconnect = False
        self._answers_due = 0
        return had_session

    def check(self) -> None:
        with closing(_Link(self.settings, _unique_id(self._session_name))) as link:
            link.connect()
            # A shared subscription would take messages from the other subscribers.
            filters = [
                (topic_filter, 0)
                for topic_filter in self.settings.topics
                if not topic_filter.startswith(SHARED)
            ]
            if filters:
                link.client.subscribe(filters)
                _, reasons, _ = link.answer()
                _check_subscribed(reasons)

    def open(self, positions: SourcePositions) -> None:
        self._filters = _widest(self.settings.topics)
        self._earlier_filters = positions.get("filters", [])
        self._connect(positions.get("packets"), expects_session=bool(positions))
        self._subscribe()

    def _subscribe(self) -> None:
        assert self._link is not None
        link, filters = self._link, self._filters
        if stale := [topic_filter for topic_filter in self._earlier_filters if topic_filter not in filters]:
            link.client.unsubscribe(stale)
        # It subscribes at each start, since a crash may have left a session without its filters.
        # Quality 2 would not do: the library confirms such a message before handing it over.
        options = SubscribeOptions(qos=1, retainHandling=SubscribeOptions.RETAIN_SEND_IF_NEW_SUB)
        wanted: Any = [(topic_filter, options if link.is_v5 else 1) for topic_filter in filters]
        link.client.subscribe(wanted)
        # The answers come behind the session's backlog, so `poll` looks at them.
        self._answers_due = 2 if stale else 1

    def _reconnect(self) -> None:
        is_subscribed = not self._answers_due
        self.close()
        if not (self._connect(self._numbering.saved(), expects_session=True) and is_subscribed):
            self._subscribe()

    def poll(self, timeout_s: float) -> SourceBatch | None:
        if self._must_reconnect:
            self._reconnect()
        assert self._link is not None
        link = self._link
        batch = SourceBatch()
        size_bytes = 0
        link.check_alive()
        for _, reasons, _ in link.pop_answers():
            _check_subscribed(reasons)
            self._answers_due -= 1
            if not self._answers_due:
                filters = batch.positions["filters"] = self._filters
                self.context.log(f"subscribed to {', '.join(filters)}")
                # The reason code of a subscription is the granted quality of service, so 0 means at most once.
                if not all(reason.value for reason in reasons):
                    self.context.log(
                        "the MQTT server grants no quality of service 1, so a crash or a stop loses messages"
                    )
        with suppress(queue.Empty):
            while len(batch.records) < BATCH_MESSAGES and size_bytes < BATCH_BYTES:
                message = link.messages.get(timeout=0 if batch.records else timeout_s)
                if message.qos and not self._may_take(message):
                    self._must_reconnect = True
                    break
                batch.records.append(_record(message))
                batch.receipts.append((message.mid, message.qos))
                size_bytes += len(message.payload)
        link.taken_bytes += size_bytes
        if self._must_reconnect or any(quality for _, quality in batch.receipts):
            batch.positions["packets"] = self._numbering.saved()
        if batch.records:
            self._burst_messages += len(batch.records)
            self._last_message_at = time.monotonic()
        elif time.monotonic() > self._last_message_at + QUIET_S:
            self._must_reconnect |= self._burst_messages >= BURST_MESSAGES and not self.context.is_dry_run
            self._burst_messages = 0
        return batch if batch.records or batch.positions else None

    def _may_take(self, message: MQTTMessage) -> bool:
        """Check a message's packet id, and return False if a new connection may bring messages that precede it."""
        numbering = self._numbering
        if count := numbering.skipped_before(message.mid, is_repeat=message.dup, spare_ids=self._spare_ids):
            if message.mid != numbering.id_after_hole and not self.context.is_dry_run:
                numbering.id_after_hole = message.mid
                return False
            self.context.report_gap(
                f"the MQTT server has dropped {counted(count, 'message')}, by expiry or because its queue for the"
                " source was full: in Mosquitto, raise max_queued_messages"
            )
            numbering.move_to(message.mid)
        if len(self._filters) > 1:
            self._spare_ids = max(
                0, sum(topic_matches_sub(each, message.topic) for each in self._filters) - 1
            )
        return True

    def acknowledge(self, batch: SourceBatch) -> None:
        assert self._link is not None
        for packet_id, quality in batch.receipts:
            self._link.client.ack(packet_id, quality)

    def close(self) -> None:
        link, self._link = self._link, None
        if link is not None:
            link.close()


class MqttSink(SinkConnector):
    """Publishes each record as a message, and waits for the server to acknowledge it."""

    settings: MqttSinkSettings
    format = "bytes"
    _link: _Link | None = None

    # `open` sets the other fields.
    _sender: MessageSender
    _window: int
    """The most messages that may be unacknowledged. Only a server of MQTT 5 states its limit."""
    _bytes_max: int

    def check(self) -> None:
        self.open()

    def open(self) -> None:
        client_id = self.settings.client_id
        if client_id is None or self.context.is_dry_run:
            client_id = _unique_id(client_id or f"rafka-{self.context.pipeline}")
        self._link = _Link(self.settings, client_id)
        _, limits = self._link.connect()
        if getattr(limits, "MaximumQoS", 1) < 1:
            raise FatalError(
                "the MQTT server has no quality of service 1, by which it would confirm a message"
            )
        if self.settings.retain and not getattr(limits, "RetainAvailable", 1):
            raise FatalError("the MQTT server keeps no retained messages: set retain = false")
        self._sender = MessageSender(self.context, self._publish_all, is_ordered=self.settings.ordered)
        self._window = min(
            IN_FLIGHT_MAX, getattr(limits, "ReceiveMaximum", IN_FLIGHT_MAX if self._link.is_v5 else 20)
        )
        self._bytes_max = getattr(limits, "MaximumPacketSize", PACKET_BYTES_MAX)

    def write(self, batch: SinkBatch) -> None:
        topic = self.settings.topic
        messages = outgoing_messages(
            self.context.pipeline, batch, lambda record: TOPIC_RULE.filled(topic, record), self._bytes_max
        )
        self._sender.send(messages, batch)

    def _publish_all(self, messages: list[OutgoingMessage]) -> list[MessageRefusal]:
        assert self._link is not None
        link = self._link
        retain = self.settings.retain
        link.check_alive()
        # For each unacknowledged packet id, the index of its message.
        in_flight: dict[int, int] = {}
        refusals: list[MessageRefusal] = [None] * len(messages)

        def settle() -> None:
            """Wait for one acknowledgement, and record the server's refusal if it is one."""
            packet_id, reason, _ = link.answer()
            index = in_flight.pop(packet_id)
            if reason.value in INVALID_MESSAGE_CODES:
                refusals[index] = RejectedRecord(f"the MQTT server refuses it: {reason}")
            elif reason.value in TEMPORARY_CODES:
                refusals[index] = RetriableError(f"the MQTT server refuses a message: {reason}")
            else:
                _check(reason, f"a message to {messages[index].address}")

        for index, message in enumerate(messages):
            if len(in_flight) == self._window:
                settle()
            properties = _publish_properties(message) if link.is_v5 else None
            in_flight[link.client.publish(message.address, message.body, 1, retain, properties).mid] = index
        while in_flight:
            settle()
        return refusals

    def close(self) -> None:
        if self._link is not None:
            self._link.close()
