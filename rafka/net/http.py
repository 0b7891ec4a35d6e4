"""The server side of an HTTP/1.1 connection for read-only pages, without a socket.

h11 parses and tracks the protocol state. This module adds limits, and closes the connection after each violation:

    request head          431 if over 16 KiB (`HEAD_BYTES_MAX`)
    request body          discarded; 413 if over 64 KiB (`BODY_BYTES_MAX`)
    pipelined requests    only the first is answered
    malformed input       400, or the status that h11 suggests

The caller enforces timeouts, using `is_idle`. Only GET and HEAD are allowed.
Sources: RFC 9110, RFC 9112, RFC 7617 (the Basic scheme); h11's documentation.
"""

import hmac
from base64 import b64encode
from hashlib import sha256
from http import HTTPStatus

import h11

from rafka.core.shape import field, value
from rafka.core.types import Buffer

HEAD_BYTES_MAX = 16 << 10
BODY_BYTES_MAX = 64 << 10
ALLOWED = ("GET", "HEAD")
CHALLENGE = 'Basic realm="metrics", charset="UTF-8"'
LOGIN_VARIABLE = "RAFKA_METRICS_LOGIN"
"""user:password, for the commands that read or serve a metrics page without a broker's settings."""


@value
class HttpRequest:
    """An HTTP request, reduced to the parts that the pages need."""

    method: str
    path: str
    """The path, without the query."""
    accept: str
    """The Accept header; "" if there is none."""
    authorization: str = field(default="", repr=False)
    """The Authorization header; "" if there is none."""


@value
class HttpResponse:
    """An HTTP response, with a status from 200 to 599. A body of text is in UTF-8."""

    status: int
    body: bytes
    content_type: str = "text/plain; charset=utf-8"


def basic_authorization(login: str) -> str:
    """Return the Authorization header for user:password."""
    return f"Basic {b64encode(login.encode(errors='surrogateescape')).decode()}"


def proves(authorization: str, login: str) -> bool:
    """Return whether an Authorization header carries `login`, which is user:password.

    Hashes are compared, so that the time taken reveals nothing about the login, not even its length.
    """
    scheme, _, token = authorization.strip().partition(" ")
    texts = f"{scheme.title()} {token.strip()}", basic_authorization(login)
    received_digest, expected_digest = (sha256(text.encode(errors="replace")).digest() for text in texts)
    return hmac.compare_digest(received_digest, expected_digest)


class HttpSession:
    """One HTTP connection. Call `receive`, `next_request`, `answer` and `drain`, in that order."""

    __slots__ = ("_body_bytes", "_connection", "_out", "_request", "has_ended")

    def __init__(self) -> None:
        self._connection = h11.Connection(h11.SERVER, max_incomplete_event_size=HEAD_BYTES_MAX)
        self._out: list[bytes] = []
        self._request: HttpRequest | None = None
        self._body_bytes = 0
        self.has_ended = False
        """Whether no more input is read. The connection must then be closed once the drained bytes are sent."""

    @property
    def is_idle(self) -> bool:
        """Whether no byte of an unanswered request has been received."""
        return self._connection.their_state is h11.IDLE and not self._connection.trailing_data[0]

    def receive(self, data: Buffer) -> None:
        """Add received bytes."""
        if not self.has_ended:
            self._connection.receive_data(bytes(data))

    def next_request(self) -> HttpRequest | None:
        """Return the next complete request, which must be answered before the next call; None if there is none."""
        while not self.has_ended:
            try:
                event = self._connection.next_event()
            except h11.RemoteProtocolError as error:
                self._refuse(error.error_status_hint, str(error))
                return None
            if isinstance(event, h11.Request):
                self._begin(event)
            elif isinstance(event, h11.Data):
                self._body_bytes += len(event.data)
                if self._body_bytes > BODY_BYTES_MAX:
                    self._refuse(413, f"a body of more than {BODY_BYTES_MAX} bytes")
            elif isinstance(event, h11.EndOfMessage):
                if (request := self._whole()) is not None:
                    return request
            elif isinstance(event, h11.ConnectionClosed):
                self.has_ended = True
            else:
                return None  # NEED_DATA, or PAUSED after the connection's last request
        return None

    def answer(self, answer: HttpResponse) -> None:
        """Answer the request that `next_request` returned last."""
        assert self._request is not None, "each request is answered once"
        request, self._request = self._request, None
        # Bytes that have arrived already belong to a pipelined request, which ends the connection.
        did_wait = not self._connection.trailing_data[0]
        self._respond(answer, with_body=request.method != "HEAD", ends=not did_wait)
        if self._connection.our_state is h11.DONE and self._connection.their_state is h11.DONE:
            self._connection.start_next_cycle()
        else:
            self.has_ended = True

    def drain(self) -> bytes:
        """Remove and return the bytes to send."""
        out, self._out = b"".join(self._out), []
        return out

    def _begin(self, event: h11.Request) -> None:
        accept, authorization = (
            b", ".join(text for name, text in event.headers if name == header_name).decode("latin-1")
            for header_name in (b"accept", b"authorization")
        )
        path = event.target.decode("latin-1").partition("?")[0]
        self._request = HttpRequest(event.method.decode("ascii"), path, accept, authorization)
        self._body_bytes = 0
        if self._connection.they_are_waiting_for_100_continue:
            self._out.append(self._sent(h11.InformationalResponse(status_code=100, headers=[])))

    def _whole(self) -> HttpRequest | None:
        """Return the completed request, or answer 405 if its method is not allowed."""
        request = self._request
        assert request is not None
        if request.method in ALLOWED:
            return request
        self.answer(HttpResponse(405, b"these pages are only read: GET or HEAD\n"))
        return None

    def _refuse(self, status: int, why: str) -> None:
        """Send an error response if that is still possible, and end the session."""
        self.has_ended = True
        self._request = None
        if self._connection.our_state in (h11.IDLE, h11.SEND_RESPONSE):
            self._respond(HttpResponse(status, f"{why}\n".encode()), with_body=True, ends=True)

    def _respond(self, answer: HttpResponse, *, with_body: bool, ends: bool) -> None:
        headers = [
            ("Content-Type", answer.content_type),
            ("Content-Length", str(len(answer.body))),
            ("Cache-Control", "no-store"),
        ]
        if answer.status == 405:
            headers.append(("Allow", ", ".join(ALLOWED)))
        if answer.status == 401:
            headers.append(("WWW-Authenticate", CHALLENGE))
        if ends:
            headers.append(("Connection", "close"))
        reason = HTTPStatus(answer.status).phrase
        self._out.append(self._sent(h11.Response(status_code=answer.status, headers=headers, reason=reason)))
        if with_body and answer.body:
            self._out.append(self._sent(h11.Data(data=answer.body)))
        self._out.append(self._sent(h11.EndOfMessage()))

    def _sent(self, event: "h11.InformationalResponse | h11.Response | h11.Data | h11.EndOfMessage") -> bytes:
        data = self._connection.send(event)
        assert data is not None, "only ConnectionClosed has no bytes"
        return data
