"""MQTT 5 and 3.1.1, at quality of service 1 in both directions."""

import queue
import re
import threading
from contextlib import suppress
from datetime import timedelta
from typing import Any, Literal
from uuid import uuid4

import attrs
from paho.mqtt.client import Client, MQTTMessage
from paho.mqtt.enums import CallbackAPIVersion, MQTTProtocolVersion
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties
from paho.mqtt.reasoncodes import ReasonCode
from paho.mqtt.subscribeoptions import SubscribeOptions

from rafka.connect import (
    ConnectRecord,
    FatalError,
    RetriableError,
    SettingError,
    SinkBatch,
    SinkConnector,
    SourceBatch,
    SourceConnector,
    SourcePositions,
)
from rafka.connect.connectors.messaging.messages import (
    BATCH_BYTES,
    BATCH_MESSAGES,
    TIMEOUT_S,
    AddressRule,
    MessagingServer,
    OutgoingMessage,
    outgoing_messages,
)
from rafka.connect.settings import check_range

TOPIC_RULE = AddressRule(r"[+#]|^\$|^$", "/", 65_535)
FILTER = re.compile(r"((\+|[^/+#]*)/)*(\+|#|[^/+#]*)")
PACKET_BYTES_MAX = 268_435_455
IN_FLIGHT_MAX = 100
CLOSE_S = 5.0
PASSING: tuple[type[Exception], ...] = (OSError,)
REFUSALS = (0x84, 0x85, 0x86, 0x87, 0x8A, 0x8C)
"""The reason codes of a wrong protocol version, client id, login or right."""
UNFIT = (0x90, 0x99)
"""Those of a message's invalid topic or payload."""


@attrs.frozen(kw_only=True)
class MqttServer(MessagingServer):
    version: Literal["5", "3.1.1"] = "5"
    """Headers need version 5."""

    def __attrs_post_init__(self) -> None:
        super().__attrs_post_init__()
        if self.password is not None and self.user is None:
            raise SettingError("user", "a password needs a user")


@attrs.frozen(kw_only=True)
class MqttSourceSettings(MqttServer):
    topics: tuple[str, ...]
    """Topic filters, such as "sensors/+/temperature"."""
    client_id: str | None = None
    """The name of the session that the server keeps; by default rafka-PIPELINE."""
    session: timedelta = timedelta(days=7)
    """How long the server keeps messages for a connector that is away."""

    def __attrs_post_init__(self) -> None:
        super().__attrs_post_init__()
        if not self.topics or not all(
            one and one.isprintable() and FILTER.fullmatch(one) for one in self.topics
        ):
            raise SettingError("topics", "+ stands for one whole level, and # for all the last ones")
        if self.client_id == "":
            raise SettingError("client_id", "a session needs a name")
        check_range("session", self.session.total_seconds(), 1, (1 << 32) - 1)


@attrs.frozen(kw_only=True)
class MqttSinkSettings(MqttServer):
    topic: str = "{topic}"
    """The MQTT topic. {topic} and {key} stand for a record's."""
    retain: bool = False
    """Whether the server keeps each topic's last message. A tombstone deletes it."""

    def __attrs_post_init__(self) -> None:
        super().__attrs_post_init__()
        TOPIC_RULE.check("topic", self.topic)


def _properties(packet: int, **given: object) -> Properties:
    properties = Properties(packet)  # type: ignore[no-untyped-call]
    for name, content in given.items():
        setattr(properties, name, content)
    return properties


class _Link:
    """One connection. The library's thread hands over answers and messages, and waits while messages pile up."""

    def __init__(self, server: MqttServer, session: str = "") -> None:
        self._server, self._has_session, self.is_v5 = server, bool(session), server.version == "5"
        self._answers: queue.SimpleQueue[Any] = queue.SimpleQueue()
        self.messages: queue.Queue[MQTTMessage] = queue.Queue(BATCH_MESSAGES)
        self._is_closed = threading.Event()
        self._loss = ""
        client = self.client = Client(
            CallbackAPIVersion.VERSION2,
            session,
            clean_session=None if self.is_v5 else not session,
            protocol=MQTTProtocolVersion.MQTTv5 if self.is_v5 else MQTTProtocolVersion.MQTTv311,
            reconnect_on_failure=False,
            manual_ack=True,
        )
        client.max_inflight_messages = IN_FLIGHT_MAX
        client.on_connect = client.on_subscribe = client.on_unsubscribe = client.on_publish = self._answered
        client.on_disconnect, client.on_message = self._disconnected, self._received

    def connect(self, session_s: int = 0) -> tuple[bool, Any]:
        """Return whether the server had the session, and its properties."""
        server, client = self._server, self.client
        if server.user is not None:
            client.username_pw_set(server.user, server.plain_password())
        if server.tls:
            client.tls_set_context(server.tls_context())
        options: dict[str, Any] = {}
        if self.is_v5:
            limits = _properties(
                PacketTypes.CONNECT, SessionExpiryInterval=session_s, ReceiveMaximum=BATCH_MESSAGES
            )
            options = {"clean_start": not self._has_session, "properties": limits}
        client.connect(server.host, server.port or (8883 if server.tls else 1883), **options)
        client.loop_start()
        flags, reason, properties = self.answer()
        _check(reason, "the connection")
        return flags.session_present, properties

    def answer(self) -> Any:
        """Return the arguments of the next acknowledgement. Raises RetriableError."""
        with suppress(queue.Empty):
            if (answer := self._answers.get(timeout=TIMEOUT_S)) is not None:
                return answer
        raise RetriableError(self._loss or "the MQTT server does not answer")

    def check_alive(self) -> None:
        if self._loss:
            raise RetriableError(self._loss)

    def _answered(self, _client: Client, _data: None, *arguments: Any) -> None:
        self._answers.put(arguments)

    def _disconnected(
        self, _client: Client, _data: None, _flags: object, reason: ReasonCode, _more: object
    ) -> None:
        self._loss = f"the connection to the MQTT server is lost: {reason}"
        self._answers.put(None)

    def _received(self, _client: Client, _data: None, message: MQTTMessage) -> None:
        while not self._is_closed.is_set():
            with suppress(queue.Full):
                return self.messages.put(message, timeout=0.1)
        return None

    def pop_answers(self) -> list[Any]:
        """Return the acknowledgements that have arrived."""
        return [one for _ in range(self._answers.qsize()) if (one := self._answers.get()) is not None]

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
        if (sock := self.client.socket()) is not None:
            sock.close()


def _check(reason: ReasonCode, about: str) -> None:
    if reason.is_failure:
        kind = FatalError if reason.value in REFUSALS else RetriableError
        raise kind(f"the MQTT server refuses {about}: {reason}")


def _try_connection(server: MqttServer) -> None:
    link = _Link(server)
    try:
        link.connect()
    finally:
        link.close()


class MqttSource(SourceConnector):
    """Its one position is the list of its filters, so that it can cancel those that are no longer wanted."""

    settings: MqttSourceSettings
    retriable = PASSING
    _link: _Link | None = None

    def check(self) -> None:
        _try_connection(self.settings)

    def open(self, positions: SourcePositions) -> None:
        settings, filters = self.settings, list(self.settings.topics)
        session = "" if self.context.is_dry_run else settings.client_id or f"rafka-{self.context.pipeline}"
        link = self._link = _Link(settings, session)
        had_session, _ = link.connect(int(settings.session.total_seconds()) if session else 0)
        if positions and not had_session:
            self.context.log(
                "the MQTT server has lost the session, and with it the messages that were waiting"
            )
        before = positions.get("filters", [])
        if stale := [one for one in before if one not in filters]:
            link.client.unsubscribe(stale)
        # It subscribes at each start, since a crash may have left a session without its filters.
        # Quality 2 would not do: the library confirms such a message before handing it over.
        options = SubscribeOptions(qos=1, retainHandling=SubscribeOptions.RETAIN_SEND_IF_NEW_SUB)
        wanted: Any = [(one, options if link.is_v5 else 1) for one in filters]
        link.client.subscribe(wanted)
        # The answers come behind the session's backlog, so `poll` looks at them.
        self._answers_due = 1 + bool(stale)

    def poll(self, timeout_s: float) -> SourceBatch | None:
        assert self._link is not None
        link, batch, size_bytes = self._link, SourceBatch(), 0
        link.check_alive()
        for _, reasons, _ in link.pop_answers():
            if refused := [one for one in reasons if one.is_failure]:
                raise FatalError(f"the MQTT server refuses one of the topics: {refused[0]}")
            self._answers_due -= 1
            if not self._answers_due:
                batch.positions["filters"] = list(self.settings.topics)
                self.context.log(f"subscribed to {', '.join(self.settings.topics)}")
        with suppress(queue.Empty):
            while len(batch.records) < BATCH_MESSAGES and size_bytes < BATCH_BYTES:
                message = link.messages.get(timeout=0 if batch.records else timeout_s)
                pairs = getattr(message.properties, "UserProperty", [])
                headers = tuple((name, text.encode()) for name, text in pairs)
                batch.records.append(ConnectRecord(message.payload, message.topic, headers=headers))
                batch.receipts.append((message.mid, message.qos))
                size_bytes += len(message.payload)
        return batch if batch.records or batch.positions else None

    def acknowledge(self, batch: SourceBatch) -> None:
        assert self._link is not None
        for packet_id, quality in batch.receipts:
            self._link.client.ack(packet_id, quality)

    def close(self) -> None:
        if self._link is not None:
            self._link.close()


class MqttSink(SinkConnector):
    settings: MqttSinkSettings
    format = "bytes"
    retriable = PASSING
    _link: _Link | None = None

    def check(self) -> None:
        _try_connection(self.settings)

    def open(self) -> None:
        self._link = _Link(self.settings)
        _, limits = self._link.connect()
        self._window = min(
            IN_FLIGHT_MAX, getattr(limits, "ReceiveMaximum", IN_FLIGHT_MAX if self._link.is_v5 else 20)
        )
        self._bytes_max = getattr(limits, "MaximumPacketSize", PACKET_BYTES_MAX)

    def write(self, batch: SinkBatch) -> None:
        assert self._link is not None
        link, settings = self._link, self.settings
        link.check_alive()
        in_flight: dict[int, OutgoingMessage] = {}
        for message in outgoing_messages(
            self.context.pipeline,
            batch,
            lambda record: TOPIC_RULE.filled(settings.topic, record),
            self._bytes_max,
        ):
            if len(in_flight) == self._window:
                self._settle(link, in_flight, batch)
            has_headers = link.is_v5 and message.headers
            properties = (
                _properties(PacketTypes.PUBLISH, UserProperty=message.headers) if has_headers else None
            )
            in_flight[
                link.client.publish(message.address, message.body, 1, settings.retain, properties).mid
            ] = message
        while in_flight:
            self._settle(link, in_flight, batch)

    @staticmethod
    def _settle(link: _Link, in_flight: dict[int, OutgoingMessage], batch: SinkBatch) -> None:
        packet_id, reason, _ = link.answer()
        message = in_flight.pop(packet_id)
        if reason.value in UNFIT:
            batch.reject(message.record, f"the MQTT server refuses it: {reason}")
        else:
            _check(reason, f"a message to {message.address}")

    def close(self) -> None:
        if self._link is not None:
            self._link.close()
