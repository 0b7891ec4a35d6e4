"""The interface between the server and a wire protocol. `kafka/session.py` and `native/session.py` implement it.

A session turns the bytes of one connection into the core's requests, and the core's responses into bytes. The
session handles framing, versions and the order of requests. The server handles limits, back-pressure and idle
connections.
"""

from collections.abc import Sequence
from typing import Protocol

from rafka.core.events import Requested
from rafka.core.plain_produce import PRODUCE, PlainProduce
from rafka.core.types import ConnId, MonoNs, Piece

ClientRequest = Requested | PlainProduce


def wants_no_response(request: ClientRequest) -> bool:
    """Return whether a request is a Produce with acks=0, which must be served even if its client has left."""
    return (
        isinstance(request, Requested)
        and request.api_key == PRODUCE
        and getattr(request.body, "acks", 1) == 0
    )


class ReceiveBuffer(Protocol):
    """The incomplete request of a connection, as far as the server needs it to bound memory and time."""

    is_mid_frame: bool
    """Whether part of a request has arrived, and the rest has not."""
    rest: memoryview | None
    """The bytes that `Session.receive` left unread at its limit."""

    @property
    def held_bytes(self) -> int:
        """The memory that the request holds."""

    @property
    def received_bytes(self) -> int:
        """The number of bytes that have arrived."""

    @property
    def missing(self) -> int:
        """The number of bytes that have not arrived."""

    @property
    def is_large(self) -> bool:
        """Whether the request counts against queued.max.request.bytes."""

    @property
    def lent(self) -> memoryview | None:
        """The buffer that the driver is filling."""

    def wanted(self) -> memoryview | None:
        """Lend the driver a buffer to receive into, if that saves a copy."""


class Admission(Protocol):
    """Decides when the node may start on a request of one connection."""

    def admits(self, request: ClientRequest) -> bool:
        """Return whether a new request may start now. If not, the answer to an earlier one releases it."""


class Session(Protocol):
    """The server side of one connection."""

    now: MonoNs
    """The time of the turn, which the server sets before it hands in bytes."""
    has_answers: bool
    """Whether a request was answered since the last `drain`."""
    work_ns: int
    """The estimated CPU time of the session's own work. The server charges and resets it after each receive."""

    @property
    def may_delay_requests(self) -> bool:
        """Whether its requests may wait for the scheduler. If not, the session bounds the work of one receive."""

    @property
    def keeps_records(self) -> bool:
        """Whether it needs the records of a produce until the response, so that their append frees no memory."""

    @property
    def frames(self) -> ReceiveBuffer:
        """The incomplete request."""

    @property
    def admission(self) -> Admission:
        """The order in which requests start."""

    @property
    def count(self) -> int:
        """The number of requests so far, which is the `correlation` of the last."""

    @property
    def open_produces(self) -> int:
        """How many of the unanswered requests are produces under way, whose responses are small."""

    @property
    def unanswered(self) -> int:
        """The number of requests whose response has not left."""

    def receive(self, data: memoryview, requests_max: int) -> Sequence[ClientRequest]:
        """Take received bytes and return the completed requests. Raises RemoteProtocolError.

        Empty data means the end of the input, on a listener that allows half-closed connections.
        """

    def filled(self) -> Sequence[ClientRequest]:
        """Take back the lent buffer, now full; otherwise like `receive`."""

    def answer(self, correlation: int, body: object) -> Sequence[ClientRequest]:
        """Take a response, and return the requests that it releases. Raises LocalProtocolError."""

    def acknowledge(self, produce: PlainProduce) -> Sequence[ClientRequest]:
        """Like `answer`, for a committed plain produce of this session (`core/plain_produce.py`)."""

    def error_for(self, correlation: int) -> object | None:
        """Return a substitute for a response that cannot be encoded; None closes the connection."""

    def drain(self) -> Sequence[Piece]:
        """Return the bytes that may be sent."""

    def close(self) -> Sequence[ClientRequest]:
        """End the session because its connection has closed. Return any last requests; their responses are dropped.

        The session must also break its reference cycles, because a broker seldom runs the garbage collector.
        """


class WireProtocol(Protocol):
    """A kind of session, with the state that all sessions of that kind share."""

    def open(self, conn: ConnId, frame_bytes_max: int) -> Session:
        """Return the session for a new connection."""

    def tick(self, now: MonoNs) -> None:
        """Do the periodic work; called once per turn."""
