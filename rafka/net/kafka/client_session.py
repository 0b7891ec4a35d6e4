"""The client side of one connection: requests to bytes and bytes to responses, without a socket.

A connection opens with `greet`, an ApiVersions request of version 0, which every broker understands. Its response
determines the versions that `send` may choose. Responses arrive in request order, and an unexpected correlation id is
a protocol error.

With SASL the caller passes a login to `authenticate`, and sends `login_request` after each response until the session
is ready. It does the same again before a request if the session `is_expiring`, once all responses have arrived.

Rafka's own APIs are not in that response. Their sender checks the broker's capability, and they go in their first
version unless it names another.

Producers, consumers and admin clients use this session, and so do brokers among themselves (`rafka.net.peers`).
Sources: the Kafka protocol guide, KIP-35, KIP-368, KIP-511.
"""

from collections import deque
from functools import cache
from struct import Struct
from typing import TYPE_CHECKING, Final

from rafka.core.api import APIS, Api, request_header_version, response_header_version
from rafka.core.api.api_versions_request import ApiVersionsRequest
from rafka.core.api.api_versions_response import ApiVersionsResponse
from rafka.core.api.response_header import ResponseHeader
from rafka.core.errors import ErrorCode, LocalProtocolError, LoginRefused, RemoteProtocolError
from rafka.core.message import Message, codec, encode
from rafka.core.shape import value
from rafka.core.types import MonoNs
from rafka.net.frame import SIZE, Frames
from rafka.net.kafka.client_codec import decode_response, encode_request
from rafka.speedups import hot

if TYPE_CHECKING:
    from rafka.core.security.sasl.client import SaslLogin

RESPONSE_BYTES_MAX: Final = 128 << 20
CLIENT_ID_BYTES_MAX: Final = (1 << 15) - 1
GREETING_VERSION: Final = 0

BROKER_REGISTRATION: Final = 62
"""Only a controller listener serves this API."""
_HEADER: Final = Struct(">ihhih")
"""size of the frame, api key, api version, correlation id, length of the client id."""
_CORRELATION_ID: Final = Struct(">i")
_BY_REQUEST: Final = {f"{api.name}Request": api for api in APIS.values()}


@hot
@value
class _Exchange:
    """What is the same for all requests and responses of one version of an API."""

    version: int
    request_tags: bytes
    """The end of the request's header: an empty section of tagged fields, if the version has one."""
    response_header_version: int
    response_type: type[Message]


@cache
def _exchange_of(key: int, version: int) -> _Exchange:
    tags = b"\0" if request_header_version(key, version) >= 2 else b""
    return _Exchange(version, tags, response_header_version(key, version), APIS[key].response)


@hot
def _read_header(frame: memoryview, version: int) -> tuple[int, int]:
    """Return the correlation id of a response, and the end of its header. Raises RemoteProtocolError."""
    end = _CORRELATION_ID.size
    if len(frame) > end and not (version and frame[end]):  # there is no tagged field
        (correlation_id,) = _CORRELATION_ID.unpack_from(frame, 0)
        return correlation_id, end + 1 if version else end
    header, header_end = codec(ResponseHeader, version).decode(frame, 0)
    return header.correlation_id, header_end


@hot
def throttle_ms(response: Message) -> int:
    """Return the time for which a broker will read no request after this response (KIP-219)."""
    return max(getattr(response, "throttle_time_ms", 0), 0)


@hot
class ClientSession:
    """One client connection's session with a broker. Any error raised by `receive` or `response` ends it.

    `client_id` is the name in the broker's logs and quotas. A response longer than `response_bytes_max` is an
    error.
    """

    __slots__ = (
        "_awaited", "_chosen", "_client_id", "_login", "_next_correlation_id", "_renew_at", "_served", "frames",
    )  # fmt: skip

    def __init__(self, client_id: str, response_bytes_max: int = RESPONSE_BYTES_MAX) -> None:
        self._client_id = client_id.encode()
        self.frames = Frames(response_bytes_max, setting="")
        """Splits the received bytes into frames. It is public for a driver that receives directly into its buffer."""
        self._next_correlation_id = 0
        self._awaited: deque[tuple[int, _Exchange]] = deque()
        """The requests that have no answer yet, each with its correlation id."""
        self._served: dict[int, tuple[int, int]] | None = None
        """The lowest and highest version that the broker serves, by API key; None before the ApiVersions response."""
        self._chosen: dict[int, int] = {}
        """The negotiated version of each API used so far."""
        self._login: SaslLogin | None = None
        """The login that is under way."""
        self._renew_at: MonoNs | None = None
        """When the SASL session must be renewed by a new login; None if it need not be."""

    @property
    def is_greeted(self) -> bool:
        """Whether the ApiVersions response has arrived."""
        return self._served is not None

    @property
    @hot
    def is_ready(self) -> bool:
        """Whether the ApiVersions response has arrived, and no login is under way."""
        return self._served is not None and self._login is None

    @hot
    def is_expiring(self, now: MonoNs) -> bool:
        """Whether the next request needs a new login before it."""
        return self._renew_at is not None and self._renew_at <= now

    def authenticate(self, login: "SaslLogin") -> None:
        """Begin a login. All responses belong to it until the session is ready."""
        assert not (self.is_ready and self._awaited), "a login waits for the responses before it"
        self._login = login

    def login_request(self) -> bytes:
        """Encode the next request of the login; empty if none is due. Raises LoginRefused."""
        if self._login is None or self._login.request is None or self._served is None or self._awaited:
            return b""
        try:
            return self.send(self._login.request)
        except LocalProtocolError:
            raise LoginRefused(
                "the broker has no SASL", "use the security protocol PLAINTEXT or SSL"
            ) from None

    def greet(self) -> bytes:
        """Encode the first request. Raises: LocalProtocolError if the client id is too long."""
        if len(self._client_id) > CLIENT_ID_BYTES_MAX:
            raise LocalProtocolError(f"a client id of {len(self._client_id)} bytes")
        body = encode(ApiVersionsRequest(), GREETING_VERSION)
        return self._request(body, _BY_REQUEST["ApiVersionsRequest"], GREETING_VERSION)

    @hot
    def send(
        self,
        request: Message,
        *,
        wants_answer: bool = True,
        version: int | None = None,
        version_max: int | None = None,
    ) -> bytes:
        """Encode a request, in the given version or else the newest that both sides support.

        wants_answer: False for a produce with acks=0, the only request without a response.
        version_max: for a request whose later versions mean something else.
        Raises: LocalProtocolError if the session is not ready, the message is no request, the broker serves no
        version of it, or the version cannot express its fields.
        """
        api = _BY_REQUEST.get(type(request).__name__)
        if api is None:
            raise LocalProtocolError(f"{type(request).__name__} is not a request")
        version = self._version(api) if version is None else version
        if version_max is not None:
            version = min(version, version_max)
        return self._request(encode_request(request, version), api, version, wants_answer=wants_answer)

    @hot
    def receive(self, data: memoryview) -> list[Message]:
        """Add received bytes; return the completed responses, in request order.

        Raises: RemoteProtocolError for a malformed or unexpected response; LoginRefused is one.
        """
        return [self.response(frame)[1] for frame in self.frames.receive(data)]

    @hot
    def response(self, frame: memoryview) -> tuple[int, Message]:
        """Read one whole frame: the version of the response, and the response. Raises like `receive`."""
        if not self._awaited:
            raise RemoteProtocolError("the broker answered, but nothing was asked")
        correlation_id, exchange = self._awaited.popleft()
        answered_id, end = _read_header(frame, exchange.response_header_version)
        if answered_id != correlation_id:
            raise RemoteProtocolError(
                f"the broker answered request {answered_id}, but {correlation_id} was next"
            )
        response = decode_response(exchange.response_type, exchange.version, frame[end:])
        if self._served is None and isinstance(response, ApiVersionsResponse):
            self._learn(response)
        elif self._login is not None:
            self._login.answered(response, is_renewal=self._renew_at is not None)
            if self._login.request is None:
                self._renew_at, self._login = self._login.renew_at, None
        return exchange.version, response

    @hot
    def _version(self, api: Api) -> int:
        version = self._chosen.get(api.key)
        if version is None:
            version = self._chosen[api.key] = self._choose(api)
        return version

    def _choose(self, api: Api) -> int:
        if self._served is None:
            raise LocalProtocolError("the broker has not said yet what it serves")
        if api.is_own:
            return api.first_version
        lowest, highest = self._served.get(api.key, (0, -1))
        version = min(highest, api.last_stable_version)
        if api.key not in self._served and BROKER_REGISTRATION in self._served:
            raise LocalProtocolError(f"this is a controller, which answers no {api.name}: dial a broker")
        if version < max(lowest, api.first_version):
            raise LocalProtocolError(f"the broker serves no version of {api.name} that we speak")
        return version

    @hot
    def _request(self, body: bytes, api: Api, version: int, *, wants_answer: bool = True) -> bytes:
        name, correlation_id = self._client_id, self._next_correlation_id
        exchange: _Exchange = _exchange_of(api.key, version)
        size = _HEADER.size - SIZE.size + len(name) + len(exchange.request_tags) + len(body)
        header = _HEADER.pack(size, api.key, version, correlation_id, len(name))
        frame = b"".join([header, name, exchange.request_tags, body])
        if wants_answer:
            self._awaited.append((correlation_id, exchange))
        self._next_correlation_id = (correlation_id + 1) & 0x7FFF_FFFF
        return frame

    def _learn(self, response: ApiVersionsResponse) -> None:
        if response.error_code != ErrorCode.NONE:
            raise RemoteProtocolError(f"the broker refused the greeting with error {response.error_code}")
        self._served = {api.api_key: (api.min_version, api.max_version) for api in response.api_keys}
