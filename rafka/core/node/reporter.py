"""Reports a node's local state to the active controller until the metadata agrees.

    idle ──report(): a difference, and a known controller──▶ in flight ──response, failure or abandon()──▶ idle

A request or its response can be lost, and the controller can change. A retry therefore never resends old bytes: the
source compares its state with the metadata again, and builds a request for the difference that remains.
Source: Kafka's `NodeToControllerChannelManager`, which queues and resends requests instead.
"""

from typing import Protocol

from rafka.core.events import Answered, PeerEvent
from rafka.core.machine import Address, Alarm, Outbox
from rafka.core.message import Message
from rafka.core.node.channels import Channel
from rafka.core.types import NO_ANSWER, MonoNs, Now


class ControllerLocator(Protocol):
    """Knows the active controller."""

    def address(self) -> Address | None:
        """Return the address of the active controller; None: not known."""


class ReportSource(Protocol):
    """Local state that the metadata has to reflect."""

    def is_pending(self) -> bool:
        """Whether the metadata may still differ from the local state."""

    def build_request(self, now: Now, /) -> Message | None:
        """Return the request for the current difference, which is then sent; None: no request is due."""

    def request_completed(self, response: Message | None, now: Now, /) -> None:
        """Handle the response; None: the request failed, and may or may not have been applied."""


class ControllerReporter:
    """Sends the requests of one `ReportSource` to the active controller, one at a time.

    The source decides from which moment a backoff counts. `retry` is the alarm to call at the end of a backoff. It
    is None for a source that is ticked every turn and watches `retry_at` itself.
    """

    __slots__ = ("_sent_to", "_token", "channel", "controllers", "out", "retry", "retry_at", "source")

    def __init__(
        self,
        out: Outbox,
        controllers: ControllerLocator,
        channel: Channel,
        source: ReportSource,
        retry: Alarm | None = None,
    ) -> None:
        self.out = out
        self.controllers = controllers
        self.channel = channel
        self.source = source
        self.retry = retry
        self.retry_at = MonoNs(0)
        self._token = NO_ANSWER
        self._sent_to: Address | None = None

    @property
    def is_in_flight(self) -> bool:
        """Whether a request awaits its result."""
        return self._sent_to is not None

    def report(self, now: Now) -> None:
        """Send the source's difference, unless a request is in flight. Back off if no controller is known."""
        if self.is_in_flight or not self.source.is_pending():
            return
        address = self.controllers.address()
        if address is None:
            self.back_off(now)
        elif (request := self.source.build_request(now)) is not None:
            self._sent_to = address
            self._token = self.channel.send(self.out, self, address, request)

    def back_off(self, now: Now) -> None:
        """Schedule the next attempt for the end of the channel's backoff."""
        self.retry_at = MonoNs(now.mono + self.channel.backoff_ms * 1_000_000)
        if self.retry is not None:
            self.out.alarms.set(self.retry, self.retry_at)

    def abandon(self) -> bool:
        """Stop waiting for the request in flight if another controller has become active. Return whether it has."""
        if not self.is_in_flight or self.controllers.address() in (None, self._sent_to):
            return False
        self._sent_to = None
        return True

    def answered(self, event: PeerEvent, now: Now) -> None:
        """Pass a result to the source, unless a newer request has been sent."""
        if event.token == self._token:
            self._sent_to = None
            self.source.request_completed(event.body if isinstance(event, Answered) else None, now)
