"""One connection's side of the Kafka protocol: it decodes requests, and encodes their responses in the same order.

Requests may be processed concurrently (`request_order.py`), but their responses leave in request order, as Kafka
guarantees. Each request therefore gets a *slot* in a queue, where an early response waits. `unanswered` counts the
open requests, so that the server can stop reading. A *plain* produce is one for partitions of a single
topic, which has a cheaper decoder (`plain_produce.py`).

If a request cannot be understood, its sender could not understand a response either. The session raises
RemoteProtocolError, and the caller closes the connection, as Kafka's SocketServer does. Requests that came in the
same receive as the violation are dropped with it; none of them was acknowledged. There is one exception: an
ApiVersions request of a version unknown here is answered in version 0 with the versions of ApiVersions alone
(KIP-511). Bytes after the end of a request are ignored, as Kafka ignores them, because some clients send them.
"""

from collections import deque
from collections.abc import Callable, Mapping, Sequence
from struct import Struct
from struct import error as StructError  # noqa: N812  # an exception by its usual spelling
from typing import Protocol

from rafka.core.api import APIS, request_header_version, response_header_version
from rafka.core.api_rules import API_KEYS
from rafka.core.errors import ErrorCode, RemoteProtocolError
from rafka.core.events import Requested
from rafka.core.message import Message, codec, decode_prefix, encode
from rafka.core.message.wire import skip_tags
from rafka.core.pieces import total_size
from rafka.core.plain_produce import PLAIN_FROM, PRODUCE, PlainBatch, PlainProduce
from rafka.core.types import ConnId, FileSlice, MonoNs, Piece
from rafka.core.work_costs import LOGIN_MESSAGE_NS, MESSAGE_BYTE_NS, MESSAGE_NS_MAX
from rafka.net.frame import MANY, SIZE, Frames, frame_of
from rafka.net.kafka.meter import Meter
from rafka.net.kafka.plain_produce import PrefixCache, ProduceTemplate
from rafka.net.kafka.request_order import RequestOrder
from rafka.net.session import ClientRequest, wants_no_response
from rafka.speedups import hot

FETCH = API_KEYS["Fetch"]
API_VERSIONS = API_KEYS["ApiVersions"]
_HEADER = Struct(">hhih")
"""api key, api version, correlation id, length of the client id (-1: none)."""
_ANSWER = Struct(">ii")
"""size, correlation id: the prefix of a response with header version 0."""
_TAGGED_ANSWER = Struct(">iiB")
"""The same for header version 1, which has tagged fields."""
_JOIN_BYTES = 1 << 10
"""Consecutive pieces up to this size are joined, because a copy costs less than sending one more buffer."""

Decoder = Callable[[int, memoryview], Message]
"""From a version and a request's body to the request."""
Encoder = Callable[[int, Message], list[Piece]]
"""From a version and a response to a new list with the pieces of its body."""


class Authenticator(Protocol):
    """Sees each frame of a SASL connection before it is decoded; `sasl.py` implements it."""

    def takes(self, frame: memoryview) -> bool:
        """Handle a frame and return True, or return False if it is a request for the node."""


@hot
class _Dialect:
    """The codecs of one version of one API: looked up once, and used for every request of that version.

    `decode` and `encode` are hand-written codecs. Where they are None, the generated ones are used.
    """

    __slots__ = (
        "decode", "encode", "has_tags", "head", "head_tags", "key", "meter", "plains", "request", "version",
    )  # fmt: skip

    def __init__(
        self, key: int, version: int, decode: Decoder | None, encode: Encoder | None, meter: Meter
    ) -> None:
        self.key = key
        self.meter = meter
        self.version = version
        self.decode = decode
        self.encode = encode
        self.request: type[Message] | None = None if decode is not None else APIS[key].request
        self.has_tags = request_header_version(key, version) >= 2
        """Whether the request header has a tagged section."""
        is_tagged = response_header_version(key, version) >= 1
        self.head = _TAGGED_ANSWER if is_tagged else _ANSWER
        """The layout of the size and header of a response."""
        self.head_tags = (0,) if is_tagged else ()
        """The values that `head` needs after the correlation id: the count of tagged fields, if it has one."""
        self.plains: PrefixCache | None = None
        """The cached prefixes of plain produces; None if this version has none."""


@hot
class KafkaProtocol:
    """Kafka's `WireProtocol`: what all Kafka sessions of a broker share."""

    __slots__ = ("_dialects", "decoders", "encoders", "has_plain", "left", "meters", "served")

    def __init__(
        self,
        served: Mapping[int, tuple[int, int]],
        decoders: Mapping[int, Decoder] | None = None,
        encoders: Mapping[int, Encoder] | None = None,
        *,
        has_plain: bool = False,
    ) -> None:
        assert API_VERSIONS in served, "no client can start without ApiVersions"
        assert all(key in APIS for key in served)
        self.served = served
        """By API key, the lowest and highest version, as ApiVersions advertises them."""
        self.decoders = decoders or {}
        """By API key, the hand-written decoders, and below the encoders. Other APIs use the generated codecs."""
        self.encoders = encoders or {}
        self.has_plain = has_plain
        """Whether produces may be plain."""
        self._dialects: dict[tuple[int, int], _Dialect] = {}
        self.meters: dict[int, Meter] = {}
        """The counters of each API that has been used."""
        self.left: list[_Slot | _PlainSlot] = []
        """The responses that have left their sessions and whose durations are not recorded yet."""

    def open(self, conn: ConnId, frame_bytes_max: int) -> "KafkaSession":
        """Return the session for a new connection."""
        return KafkaSession(conn, self, frame_bytes_max)

    @hot
    def tick(self, now: MonoNs) -> None:
        """Record the durations of the last turn's responses, unless `settle` was told when that turn ended."""
        if self.left:
            self.settle(now)

    @hot
    def dialect(self, api_key: int, version: int) -> _Dialect | None:
        """Return the cached codecs of an API version; None if it is not served."""
        dialect = self._dialects.get((api_key, version))
        if dialect is None:
            versions = self.served.get(api_key)
            if versions is None or not versions[0] <= version <= versions[1]:
                return None
            dialect = self.speak(api_key, version)
            self._dialects[api_key, version] = dialect
        return dialect

    def speak(self, api_key: int, version: int) -> _Dialect:
        """Build the codecs of an API version, served or not."""
        decode, encode = self.decoders.get(api_key), self.encoders.get(api_key)
        dialect = _Dialect(api_key, version, decode, encode, self.meters.setdefault(api_key, Meter()))
        if self.has_plain and api_key == PRODUCE and version >= PLAIN_FROM:
            dialect.plains = PrefixCache(version)
        return dialect

    @hot
    def settle(self, ended: MonoNs) -> None:
        """Count how long the answers that left since the last call have taken, up to `ended`."""
        begun, dialect, same_count = MonoNs(0), None, 0
        for slot in self.left:
            if slot.begun == begun and slot.dialect is dialect:
                same_count += 1  # requests of one turn are usually answered in one turn
                continue
            if dialect is not None:
                dialect.meter.durations.add(ended - begun, same_count)
            begun, dialect, same_count = slot.begun, slot.dialect, 1
        if dialect is not None:
            dialect.meter.durations.add(ended - begun, same_count)
        self.left.clear()


@hot
class _Slot:
    """The place of one request in the queue of responses."""

    __slots__ = ("begun", "correlation_id", "dialect", "pieces")

    @hot
    def __init__(self, dialect: _Dialect, correlation_id: int, begun: MonoNs) -> None:
        self.dialect = dialect
        self.correlation_id = correlation_id
        self.begun = begun
        """When the request was received."""
        self.pieces: Sequence[Piece] | None = None
        """The whole answer, framed; empty for a request that wants none; None until it is known."""


@hot
class _PlainSlot(PlainProduce):
    """A plain produce that is also its own response slot. It has no `__init__`, which saves a call."""

    __slots__ = ("begun", "correlation_id", "dialect", "form", "pieces")

    begun: MonoNs
    correlation_id: int
    dialect: _Dialect
    form: ProduceTemplate
    pieces: Sequence[Piece] | None


@hot
class KafkaSession:
    """The protocol state of one client connection.

    `receive` and `filled` take bytes in, `answer` takes responses, and `drain` gives bytes out. The `correlation`
    of a Requested is the session's own sequence number, not the client's correlation id, which a client may use
    twice.
    """

    __slots__ = (
        "_conn",
        "_count",
        "_order",
        "_protocol",
        "_slots",
        "admission",
        "authenticator",
        "frames",
        "has_answers",
        "now",
        "work_ns",
    )

    def __init__(self, conn: ConnId, protocol: KafkaProtocol, frame_bytes_max: int) -> None:
        self.frames = Frames(frame_bytes_max)
        self.admission = RequestOrder()
        self.authenticator: Authenticator | None = None
        self._conn = conn
        self._protocol = protocol
        self._count = 0
        self._order: deque[_Slot | _PlainSlot] = deque()
        """The slots of all requests whose responses have not left, oldest first."""
        self._slots: dict[int, _Slot] = {}
        """The unanswered slots by correlation. Plain produces are left out, because each is its own slot."""
        self.has_answers = False
        """Whether something was answered since the last drain."""
        self.now = MonoNs(0)
        """The time of the turn, which the server sets before it passes bytes in. It is used only for durations."""
        self.work_ns = 0

    @property
    def may_delay_requests(self) -> bool:
        """See `Session`."""
        return True

    @property
    @hot
    def keeps_records(self) -> bool:
        """See `Session`."""
        return False

    @property
    def count(self) -> int:
        """How many requests it has handed on so far: the `correlation` of the last one."""
        return self._count

    @property
    def open_produces(self) -> int:
        """How many produces the node has begun and not answered."""
        return self.admission.produces

    @property
    @hot
    def unanswered(self) -> int:
        """How many requests wait for their answer, or for the answers before theirs."""
        return len(self._order)

    @hot
    def receive(self, data: memoryview, requests_max: int = MANY) -> list[ClientRequest]:
        """Take bytes and return the requests that became whole; bytes past `requests_max` stay in `frames.rest`.

        Raises: RemoteProtocolError for a malformed or unsupported request.
        """
        return self._requests(self.frames.receive(data, requests_max))

    def filled(self) -> list[ClientRequest]:
        """Take back the buffer that `frames.wanted` lent, now full; otherwise like receive."""
        return self._requests(self.frames.filled())

    def decode(self, frame: memoryview) -> Requested:
        """Decode a SASL request that the authenticator answers. Raises: RemoteProtocolError."""
        authenticator, self.authenticator = self.authenticator, None
        try:
            request = self._requests([frame])[0]
        finally:
            self.authenticator = authenticator
        assert isinstance(request, Requested)
        return request

    def reserve(self, api_key: int) -> int:
        """Queue the response slot of an undecoded frame, and return its correlation. Its answer is bare bytes."""
        return self._queue(self._protocol.speak(api_key, 0), 0)

    @hot
    def answer(self, correlation: int, body: object) -> Sequence[ClientRequest]:
        """Take a response (None for acks=0), and return the held requests that it releases.

        Raises LocalProtocolError if the response cannot be encoded in its version. The caller must then answer again or
        close the connection.
        """
        slot = self._slots.get(correlation) or self._plain_slot(correlation)
        slot.pieces = () if body is None else _framed(slot, body)
        self._slots.pop(correlation, None)
        self.has_answers = True
        key = slot.dialect.key
        # Produce (0) and Fetch (1) count their errors where they arise, which saves a search of the response.
        if key > FETCH and isinstance(body, Message):
            slot.dialect.meter.failed(body)
            if slot.dialect.encode is None:
                self.work_ns += _message_ns(total_size(slot.pieces))
        return self.admission.answered(key)

    def error_for(self, correlation: int) -> Message | None:
        """Return a response with only UNKNOWN_SERVER_ERROR, or None if its version has no top-level error code."""
        from rafka.core.message.field import fields_of

        dialect = (self._slots.get(correlation) or self._plain_slot(correlation)).dialect
        response = APIS[dialect.key].response
        if not any(
            field.name == "error_code" and field.present for field in fields_of(response, dialect.version)
        ):
            return None
        answer = response()
        answer.error_code = ErrorCode.UNKNOWN_SERVER_ERROR  # type: ignore[attr-defined]  # it has the field
        return answer

    @hot
    def acknowledge(self, produce: PlainProduce) -> Sequence[ClientRequest]:
        """Answer a committed plain produce, and return the held requests that it releases."""
        assert isinstance(produce, _PlainSlot)
        assert produce.pieces is None, "a request is answered once"
        answer = produce.form.answer(produce.correlation_id, produce)
        produce.pieces = (answer,)
        self.has_answers = True
        admission = self.admission
        admission.produces -= 1  # `answered`, inlined for the hot path
        return admission.released() if admission.held else ()

    def _plain_slot(self, correlation: int) -> _PlainSlot:
        """Find the slot of a plain produce that the node answered with a `Reply`. It is usually near the front."""
        for slot in self._order:
            if isinstance(slot, _PlainSlot) and slot.correlation == correlation:
                assert slot.pieces is None, "a request is answered once"
                return slot
        raise AssertionError(f"no open request has the correlation {correlation}")

    @hot
    def drain(self) -> Sequence[Piece]:
        """Return the pieces that may leave: answers whose requests have no unanswered one before them."""
        if not self.has_answers:
            return ()
        self.has_answers = False
        order = self._order
        left = self._protocol.left
        only_answer = order[0].pieces if len(order) == 1 else None
        if only_answer is not None and (len(only_answer) <= 1 or isinstance(only_answer[1], FileSlice)):
            left.append(order.popleft())
            return only_answer  # one buffer, or buffers between slices: there is nothing to join
        pieces: list[Piece] = []
        small_count = 0
        while order and (answer := order[0].pieces) is not None:
            left.append(order.popleft())
            for piece in answer:
                if isinstance(piece, FileSlice) or len(piece) > _JOIN_BYTES:
                    _join(pieces, small_count)
                    small_count = 0
                else:
                    small_count += 1
                pieces.append(piece)
        _join(pieces, small_count)
        return pieces

    def close(self) -> Sequence[ClientRequest]:
        """Return the held requests that their client will not send again."""
        self.authenticator = None
        return list(filter(wants_no_response, self.admission.held))

    @hot
    def _requests(self, frames: Sequence[memoryview]) -> list[ClientRequest]:
        """Decode frames into requests, except those that the session answers itself."""
        requests: list[ClientRequest] = []
        for frame in frames:
            if self.authenticator is not None and self.authenticator.takes(frame):
                self.work_ns += LOGIN_MESSAGE_NS
                continue
            try:
                api_key, version, correlation_id, id_length = _HEADER.unpack_from(frame, 0)
            except StructError:
                raise RemoteProtocolError(f"a request of {len(frame)} bytes has no whole header") from None
            dialect = self._protocol.dialect(api_key, version)
            if dialect is None:
                self.work_ns += LOGIN_MESSAGE_NS
                self._refuse(frame)
                continue
            plains = dialect.plains
            cached = None if plains is None else plains.read(frame, id_length)
            if cached is not None:
                requests.append(self._plain(dialect, correlation_id, cached))  # the usual case for a producer
            else:
                requests.append(self._any(dialect, correlation_id, frame, id_length))
        return requests

    @hot
    def _any(
        self, dialect: _Dialect, correlation_id: int, frame: memoryview, id_length: int
    ) -> ClientRequest:
        """Decode a request with its codec. If it turns out to be a plain produce, cache its prefix."""
        version = dialect.version
        client_id, position = _client_id(frame, id_length)
        if dialect.has_tags:
            position = _after_tags(frame, position)
        if dialect.decode is not None:
            body = dialect.decode(version, frame[position:])
        else:
            assert dialect.request is not None
            self.work_ns += _message_ns(len(frame))
            body = decode_prefix(dialect.request, version, frame[position:])
        plains = dialect.plains
        if plains is not None and plains.learn(frame, position, client_id, body):
            cached = plains.read(frame, id_length)
            assert cached is not None, "a cached layout matches its own frame"
            return self._plain(dialect, correlation_id, cached)
        return Requested(
            self._conn, self._queue(dialect, correlation_id), dialect.key, version, client_id, body
        )

    @hot
    def _queue(self, dialect: _Dialect, correlation_id: int) -> int:
        self._count = count = self._count + 1
        slot = _Slot(dialect, correlation_id, self.now)
        self._order.append(slot)
        self._slots[count] = slot
        return count

    @hot
    def _plain(
        self, dialect: _Dialect, correlation_id: int, cached: tuple[ProduceTemplate, list[PlainBatch]]
    ) -> PlainProduce:
        """Create a plain produce and queue its response slot."""
        self._count = count = self._count + 1
        plain = _PlainSlot()
        plain.conn = self._conn
        plain.correlation = count
        plain.form, plain.batches = cached
        plain.head = plain.form.head
        plain.begun = self.now
        plain.correlation_id = correlation_id
        plain.dialect = dialect
        plain.pieces = None
        self._order.append(plain)
        return plain

    def _refuse(self, frame: memoryview) -> None:
        """Handle a request of an unsupported version: answer it if it is ApiVersions, and raise otherwise."""
        api_key, version, correlation_id, id_length = _HEADER.unpack_from(frame, 0)
        if api_key != API_VERSIONS:
            name = APIS[api_key].name if api_key in APIS else f"API {api_key}"
            reason = f"{name} version {version} is not served here"
            if api_key in APIS and 0 <= version < APIS[api_key].first_version:
                client_id = _client_id(frame, id_length)[0] or ""
                reason += f": upgrade the client {client_id[:100]!r}, which is too old for Kafka 4 (KIP-896)"
            raise RemoteProtocolError(reason)
        slot = _Slot(self._protocol.speak(api_key, 0), correlation_id, self.now)
        answer = _unsupported(self._protocol.served[API_VERSIONS])
        slot.pieces = _framed(slot, answer)
        slot.dialect.meter.failed(answer)
        self._order.append(slot)
        self.has_answers = True


@hot
def _framed(slot: _Slot | _PlainSlot, body: object) -> list[Piece]:
    """Encode a response with its size and header. The first piece is a buffer."""
    if not isinstance(body, Message):
        assert isinstance(body, bytes), "an answer is a message, a bare SASL message or None"
        return [frame_of(body)]
    dialect = slot.dialect
    if dialect.encode is None:
        head = dialect.head
        out = bytearray(head.size)
        codec(body.__class__, dialect.version).encode(body, out)
        head.pack_into(out, 0, len(out) - SIZE.size, slot.correlation_id, *dialect.head_tags)
        return [out]
    pieces = dialect.encode(dialect.version, body)
    size = total_size(pieces)
    first = pieces[0]
    assert not isinstance(first, FileSlice), "a body begins with bytes"
    if dialect.head_tags:
        prefix = _TAGGED_ANSWER.pack(size + _TAGGED_ANSWER.size - SIZE.size, slot.correlation_id, 0)
    else:
        prefix = _ANSWER.pack(size + _ANSWER.size - SIZE.size, slot.correlation_id)
    pieces[0] = prefix + first
    return pieces


@hot
def _join(pieces: list[Piece], small: int) -> None:
    """Make one buffer of the last `small` pieces."""
    if small > 1:
        joined = b"".join(pieces[-small:])  # type: ignore[arg-type]  # no slice is among them
        pieces[-small:] = [joined]


@hot
def _client_id(frame: memoryview, length: int) -> tuple[str | None, int]:
    """Read the client id, a string with a two-byte length in every header version; return its end, too."""
    if length < 0:
        return None, _HEADER.size
    end = _HEADER.size + length
    if end > len(frame):
        raise RemoteProtocolError(f"a client id of {length} bytes goes past the end of the request")
    try:
        return str(frame[_HEADER.size : end], "utf-8"), end
    except UnicodeDecodeError:
        raise RemoteProtocolError("a client id that is not UTF-8") from None


@hot
def _after_tags(frame: memoryview, position: int) -> int:
    try:
        tag_count = frame[position]
        return skip_tags(frame, position + 1, tag_count) if tag_count else position + 1
    except IndexError:
        raise RemoteProtocolError("the request ends in its header") from None


def _message_ns(size_bytes: int) -> int:
    return min(size_bytes * MESSAGE_BYTE_NS, MESSAGE_NS_MAX)


def _unsupported(versions: tuple[int, int]) -> Message:
    from rafka.core.api.api_versions_response import ApiVersion, ApiVersionsResponse

    supported = ApiVersion(api_key=API_VERSIONS, min_version=versions[0], max_version=versions[1])
    return ApiVersionsResponse(error_code=ErrorCode.UNSUPPORTED_VERSION, api_keys=[supported])


def request_bytes(
    request: Message, *, api_key: int, version: int, correlation_id: int, client_id: str | None
) -> bytes:
    """Encode a request with its size and header, as a client does."""
    name = client_id.encode() if client_id is not None else b""
    out = _HEADER.pack(api_key, version, correlation_id, len(name) if client_id is not None else -1) + name
    if request_header_version(api_key, version) >= 2:
        out += b"\0"
    out += encode(request, version)
    return SIZE.pack(len(out)) + out
