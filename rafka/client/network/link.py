"""The network client's state of one broker connection, and of the requests on it."""

from collections import deque
from enum import Enum
from typing import Final, Protocol

from rafka.client.errors import ClientError
from rafka.core.message import Message
from rafka.core.shape import field, mutable
from rafka.core.types import MonoNs, Now
from rafka.net.kafka.client_session import ClientSession
from rafka.speedups import hot

NEVER: Final = MonoNs(1 << 62)
"""A time after every deadline."""


class ResponseHandler(Protocol):
    """The owner of a request."""

    def answered(self, call: "InFlightRequest", now: Now) -> None:
        """Handle a request's response or error. Called once, and never from within `ask`."""


@hot
@mutable
class InFlightRequest:
    """One request, from the time it is queued until its owner is told the outcome."""

    request: Message
    owner: ResponseHandler
    node: int | None
    """The broker to ask, or None for any."""
    lane: str
    """The name of the connection to use. The client has one connection for each broker and lane."""
    due: MonoNs
    """The deadline for the response."""
    wants_answer: bool = True
    version_max: int | None = None
    answer: Message | None = None
    """The response, once it has arrived."""
    error: ClientError | None = None
    """The reason why there will be no response."""
    is_cancelled: bool = False
    """Whether the response is to be discarded."""


class LinkState(Enum):
    """The state of a link."""

    WAITING = "until it may be dialled"
    CONNECTING = "until the broker accepts"
    HANDSHAKE = "until the broker says what it serves, and has accepted the login"
    PROBING = "until the broker says whether it wants a login"
    READY = "requests go out at once"


@hot
@mutable
class BrokerLink:
    """One connection to a broker, with the requests that wait for it or are in flight on it."""

    number: int
    node: int
    lane: str
    due: MonoNs
    """While WAITING, the time to connect. After that, the deadline of the connection's setup."""
    connection: ClientSession
    state: LinkState = LinkState.WAITING
    address: tuple[str, int] | None = None
    """The address that was dialled."""
    waiting: deque[InFlightRequest] = field(factory=deque)
    """The requests to send once the link is ready."""
    in_flight: deque[InFlightRequest] = field(factory=deque)
    """The sent requests, oldest first, which is the order of their responses."""
    unsent: list[bytes] = field(factory=list)
    """Bytes for the next Transmit."""
    is_logging_in: bool = False
    throttled_until: MonoNs = MonoNs(0)
    """The time before which no request is sent; 0 once it has passed."""

    def throttle(self, until: MonoNs, now: Now) -> None:
        """Pause the link. The broker does too, so that time does not count toward the timeouts of requests."""
        if (added := until - max(self.throttled_until, now.mono)) > 0:
            self.throttled_until = until
            for call in (*self.in_flight, *self.waiting):
                call.due = MonoNs(call.due + added)

    @hot
    def enqueue(self, call: InFlightRequest, now: Now) -> None:
        """Add a request to those that wait."""
        if self.throttled_until > now.mono:
            call.due = MonoNs(call.due + self.throttled_until - now.mono)
        self.waiting.append(call)

    @hot
    def next_due(self) -> MonoNs:
        """Return the earliest deadline of the link and its requests; NEVER if there is none."""
        due = NEVER if self.state is LinkState.READY else self.due
        if self.throttled_until:
            due = min(due, self.throttled_until)
        if self.in_flight:  # an empty deque's iterator is not free
            for call in self.in_flight:
                due = min(due, call.due)
        if self.waiting:
            for call in self.waiting:
                due = min(due, call.due)
        return due
