"""Forwards clients' requests to the active controller, and returns its responses (KIP-590).

    client ──request───▶ broker ──Envelope(request, principal, client's address)──▶ active controller
    client ◀──response── broker ◀──Envelope(response)──────────────────────────────

The request is encoded with its header and in the client's version, and so is the response. The controller handles it
like any other request, on a virtual connection whose `Reply` is intercepted when the effects leave the node
(`wrapped`). NOT_CONTROLLER anywhere in the response becomes the envelope's error, and the broker retries with the
current controller until the request times out. A request without a response is also retried, as in Kafka, although it
may have been applied. No envelope may therefore crash a controller: the broker would send it to the next one. A
response that its version cannot encode becomes UNKNOWN_SERVER_ERROR.
Source: Kafka's `ForwardingManager`, `EnvelopeUtils`, `RequestChannel.Request.buildResponseSend` and
`AutoTopicCreationManager`.
"""

from collections import deque
from collections.abc import Iterator, Mapping
from typing import Final

from rafka.core.api import APIS, request_header_version, response_header_version
from rafka.core.api.allocate_producer_ids_request import AllocateProducerIdsRequest
from rafka.core.api.create_topics_request import CreateTopicsRequest
from rafka.core.api.envelope_request import EnvelopeRequest
from rafka.core.api.envelope_response import EnvelopeResponse
from rafka.core.api.request_header import RequestHeader
from rafka.core.api.response_header import ResponseHeader
from rafka.core.api_rules import CONCURRENT, FORWARDED, RULES
from rafka.core.client_identity import ClientIdentity
from rafka.core.effects import Effect, Reply
from rafka.core.errors import ErrorCode, LocalProtocolError, RemoteProtocolError, code_of
from rafka.core.events import Answered, PeerEvent, Requested
from rafka.core.machine import Address, Outbox
from rafka.core.message import Message, codec, decode, encode
from rafka.core.node import channels
from rafka.core.node.cluster.barrier import Barrier
from rafka.core.node.cluster.envelope_sender import envelope_from
from rafka.core.node.reporter import ControllerLocator
from rafka.core.node.routing.forward_errors import unanswered
from rafka.core.shape import field, mutable
from rafka.core.time_units import MS
from rafka.core.types import ConnId, MonoNs, Now, Token, request_id
from rafka.speedups import hot

TIMEOUT_MS: Final = channels.ENVELOPES.timeout_ms
FIRST_CONN: Final = ConnId(-(1 << 62))
"""Ids of virtual connections count up from here; those of outgoing connections count down from -1."""


@mutable
class _Forwarded:
    """A client's request that this broker is forwarding."""

    event: Requested
    request: Message
    """What is sent to the controller: an Envelope, or the request itself if it needs none."""
    until: MonoNs
    """The deadline, after which the client gets REQUEST_TIMED_OUT."""


@mutable
class _Enveloped:
    """What the controller needs to answer a request that arrived in an envelope."""

    outer: Requested
    """The Envelope request. The other fields are from the header of the request inside it."""
    key: int
    version: int
    correlation: int


@hot
@mutable(repr=False)
class Forwarder:
    """Both sides of forwarding: a broker sends envelopes, and a controller unwraps and answers them."""

    out: Outbox
    controllers: ControllerLocator
    served: Mapping[int, tuple[int, int]]
    """The lowest and highest version that this node serves, by API key."""
    barrier: Barrier | None = None
    """Delays the responses to writes; None: they leave at once."""
    granted: list[Message] = field(factory=list)
    """Responses to the broker's own requests. The caller of `send_own` removes them."""
    _asked: dict[Token, _Forwarded] = field(factory=dict)
    """The clients' requests that are in flight to the controller."""
    _waiting: deque[_Forwarded] = field(factory=deque)
    """Requests to retry at `_again_at`."""
    _again_at: MonoNs = MonoNs(0)
    _own: dict[Token, Message] = field(factory=dict)
    """The broker's own requests in flight, which create topics or allocate producer ids."""
    _own_to: Address | None = None
    """The controller that received the broker's own requests."""
    _creating: dict[str, None] = field(factory=dict)
    """Topics whose automatic creation is in flight."""
    _enveloped: dict[ConnId, _Enveloped] = field(factory=dict)
    """At a controller: the unanswered requests that came in envelopes, by their virtual connection."""
    _conns: int = 0
    """The number of virtual connections that have been used."""

    # ---- at the broker -----------------------------------------------------------------------------

    def forward(self, event: Requested, client: ClientIdentity | None, now: Now) -> None:
        """Forward a request to the active controller. The client gets a response or an error within its timeout.

        If `client` is None, the request is the node's own. It is sent without an envelope, so that it has the
        principal of the connection.
        """
        assert isinstance(event.body, Message)
        assert RULES[event.api_key].has(FORWARDED)
        timeout_ms = getattr(event.body, "timeout_ms", TIMEOUT_MS)
        if not 0 < timeout_ms <= TIMEOUT_MS:
            timeout_ms = TIMEOUT_MS
        try:
            envelope = event.body if client is None else _envelope(event, client)
        except LocalProtocolError as error:
            self.out.note(
                "error",
                "request cannot be forwarded",
                api=APIS[event.api_key].name,
                reason=str(error),
                request=request_id(event.conn, event.correlation),
            )
            self._refuse(event, ErrorCode.UNKNOWN_SERVER_ERROR)
            return
        self._send(_Forwarded(event, envelope, _after(now, timeout_ms)), now)

    def send_own(self, requests: list[Message], now: Now) -> None:
        """Send the broker's own requests to the active controller, except duplicates of requests in flight."""
        address = self.controllers.address()
        if address not in (None, self._own_to):
            # The previous controller may never respond, so its requests no longer count as in flight.
            self._own_to = address
            self._own.clear()
            self._creating.clear()
        for request in requests:
            if address is None or not self._is_new(request):
                continue  # a client's retry repeats the request
            self._own[channels.BROKER_REQUESTS.send(self.out, self, address, request)] = request
        del now

    def disconnected(self, conn: ConnId) -> None:
        """Drop the queued retries of a client that has disconnected."""
        self._waiting = deque(forwarded for forwarded in self._waiting if forwarded.event.conn != conn)

    def tick(self, now: Now) -> None:
        """Retry the requests whose backoff has ended."""
        if self._waiting and now.mono >= self._again_at:
            waiting, self._waiting = self._waiting, deque()
            for forwarded in waiting:
                self._send(forwarded, now)
        if self._waiting:
            self.out.alarms.set(self.tick, self._again_at)
        else:
            self.out.alarms.clear(self.tick)

    def answered(self, event: PeerEvent, now: Now) -> None:
        """Handle the controller's response, or the failure of a request."""
        if event.token in self._own:
            self._own_answered(event)
            return
        forwarded = self._asked.pop(event.token, None)
        if forwarded is None:
            return  # the request went to a previous controller
        body = event.body if isinstance(event, Answered) else None
        if body is None or ErrorCode.NOT_CONTROLLER in set(error_codes(body)):
            self._retry_later(forwarded, now)
        elif not isinstance(body, EnvelopeResponse):
            self._release(forwarded.event, body, now)
        elif body.error_code:
            self._refuse(forwarded.event, code_of(body.error_code))
        else:
            self._deliver(forwarded, body.response_data or b"", now)

    def _send(self, forwarded: _Forwarded, now: Now) -> None:
        if now.mono >= forwarded.until:
            self._refuse(forwarded.event, ErrorCode.REQUEST_TIMED_OUT)
            return
        address = self.controllers.address()
        if address is None:
            self._retry_later(forwarded, now)
            return
        left_ms = -(-(forwarded.until - now.mono) // MS)
        is_wrapped = isinstance(forwarded.request, EnvelopeRequest)
        channel = channels.ENVELOPES if is_wrapped else channels.BROKER_REQUESTS
        self._asked[channel.send(self.out, self, address, forwarded.request, left_ms)] = forwarded

    def _retry_later(self, forwarded: _Forwarded, now: Now) -> None:
        if not self._waiting:
            self._again_at = _after(now, channels.ENVELOPES.backoff_ms)
            self.out.alarms.set(self.tick, self._again_at)
        self._waiting.append(forwarded)

    def _refuse(self, event: Requested, code: ErrorCode) -> None:
        assert isinstance(event.body, Message)
        body = unanswered(event.api_key, event.api_version, event.body, code)
        self.out.effects.append(Reply(event.conn, event.correlation, body))

    def _deliver(self, forwarded: _Forwarded, data: bytes, now: Now) -> None:
        event = forwarded.event
        key, version = event.api_key, event.api_version
        body = _decode_response(data, key, version, event.correlation)
        if body is None:
            self.out.note(
                "error",
                "forwarded answer not understood",
                api=APIS[key].name,
                request=request_id(event.conn, event.correlation),
            )
            self._refuse(event, ErrorCode.UNKNOWN_SERVER_ERROR)
            return
        self._release(event, body, now)

    def _release(self, event: Requested, body: Message, now: Now) -> None:
        reply = Reply(event.conn, event.correlation, body)
        if self.barrier is None or RULES[event.api_key].has(CONCURRENT):
            self.out.effects.append(reply)
        else:
            self.barrier.hold(reply, now)

    def _is_new(self, request: Message) -> bool:
        """Whether no equivalent request is in flight. Removes topics that are already being created from it."""
        if isinstance(request, CreateTopicsRequest):
            request.topics = [topic for topic in request.topics if topic.name not in self._creating]
            self._creating |= dict.fromkeys(topic.name for topic in request.topics)
            return bool(request.topics)
        assert isinstance(request, AllocateProducerIdsRequest)
        return not any(isinstance(in_flight, AllocateProducerIdsRequest) for in_flight in self._own.values())

    def _own_answered(self, event: PeerEvent) -> None:
        request = self._own.pop(event.token)
        if isinstance(request, CreateTopicsRequest):
            for topic in request.topics:
                self._creating.pop(topic.name, None)
        elif isinstance(event, Answered):
            self.granted.append(event.body)

    # ---- at the controller -------------------------------------------------------------------------

    def unwrap(self, event: Requested) -> Requested | None:
        """Return the request in an envelope; None: it is invalid, and the envelope has been answered."""
        envelope = event.body
        assert isinstance(envelope, EnvelopeRequest)
        decoded = self._decode_request(envelope.request_data)
        if isinstance(decoded, ErrorCode):
            self.out.effects.append(
                Reply(event.conn, event.correlation, EnvelopeResponse(error_code=decoded))
            )
            return None
        header, body = decoded
        key, version = header.request_api_key, header.request_api_version
        conn = ConnId(FIRST_CONN + self._conns)
        self._conns += 1
        self._enveloped[conn] = _Enveloped(event, key, version, header.correlation_id)
        return Requested(conn, header.correlation_id, key, version, header.client_id, body)

    @hot
    def wrapped(self, effects: list[Effect]) -> list[Effect]:
        """Wrap the responses to enveloped requests. All effects of the node pass through here."""
        if not self._enveloped:
            return effects
        wrapped = [self._wrap(effect) if isinstance(effect, Reply) else effect for effect in effects]
        return wrapped + self.out.drain()  # with the log notes about encoding errors

    def _decode_request(self, data: bytes) -> tuple[RequestHeader, Message] | ErrorCode:
        if len(data) < 8:
            return ErrorCode.INVALID_REQUEST
        key, version = int.from_bytes(data[:2]), int.from_bytes(data[2:4])
        if key not in RULES or not RULES[key].has(FORWARDED):
            return ErrorCode.INVALID_REQUEST
        low, high = self.served.get(key, (0, -1))
        if not low <= version <= high:
            return ErrorCode.UNSUPPORTED_VERSION
        try:
            header, end = codec(RequestHeader, request_header_version(key, version)).decode(data, 0)
            return header, decode(APIS[key].request, version, memoryview(data)[end:])
        except RemoteProtocolError:
            return ErrorCode.INVALID_REQUEST

    def _wrap(self, reply: Reply) -> Reply:
        enveloped = self._enveloped.pop(reply.conn, None)
        if enveloped is None:
            return reply
        outer, body = enveloped.outer, reply.body
        assert isinstance(body, Message)
        if ErrorCode.NOT_CONTROLLER in set(error_codes(body)):
            return Reply(outer.conn, outer.correlation, EnvelopeResponse(error_code=ErrorCode.NOT_CONTROLLER))
        key, version = enveloped.key, enveloped.version
        answer = EnvelopeResponse()
        try:
            header = ResponseHeader(correlation_id=enveloped.correlation)
            answer.response_data = encode(header, response_header_version(key, version)) + encode(
                body, version
            )
        except LocalProtocolError as error:
            self.out.note("error", "answer cannot be said", api=APIS[key].name, reason=str(error))
            answer.error_code = ErrorCode.UNKNOWN_SERVER_ERROR
        return Reply(outer.conn, outer.correlation, answer)


def _envelope(event: Requested, client: ClientIdentity) -> EnvelopeRequest:
    header = RequestHeader(
        request_api_key=event.api_key,
        request_api_version=event.api_version,
        correlation_id=event.correlation,
        client_id=event.client_id,
    )
    assert isinstance(event.body, Message)
    data = encode(header, request_header_version(event.api_key, event.api_version))
    data += encode(event.body, event.api_version)
    return envelope_from(client, data)


def _decode_response(data: bytes, key: int, version: int, correlation: int) -> Message | None:
    """Decode a response with its header; None: it is malformed, or belongs to another request."""
    try:
        header, end = codec(ResponseHeader, response_header_version(key, version)).decode(data, 0)
        body = decode(APIS[key].response, version, memoryview(data)[end:])
    except RemoteProtocolError:
        return None
    return body if header.correlation_id == correlation else None


def error_codes(body: Message) -> Iterator[int]:
    """Yield the error codes of a response and of all its parts."""
    for name in body.__slots__:
        content = getattr(body, name)
        if name == "error_code":
            yield content
        for part in content if isinstance(content, list) else ():
            if isinstance(part, Message):
                yield from error_codes(part)


def _after(now: Now, ms: int) -> MonoNs:
    return MonoNs(now.mono + ms * MS)
