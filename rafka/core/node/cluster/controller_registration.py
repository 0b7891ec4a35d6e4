"""Registers a controller's listeners and feature levels, until the image has this incarnation.

Source: KIP-919; Kafka's `ControllerRegistrationManager`.
"""

from collections.abc import Mapping
from typing import Final

from rafka.core.api.controller_registration_request import ControllerRegistrationRequest, Feature
from rafka.core.api.controller_registration_request import Listener as Endpoint
from rafka.core.api.controller_registration_response import ControllerRegistrationResponse
from rafka.core.config.settings import Listener
from rafka.core.errors import ErrorCode
from rafka.core.machine import Outbox
from rafka.core.message import Message
from rafka.core.metadata.features import ADVERTISED_FEATURES, Range
from rafka.core.node import channels
from rafka.core.node.cluster.clock_skew import ClusterClock
from rafka.core.node.quorum.raft_manager import RaftManager
from rafka.core.node.reporter import ControllerReporter
from rafka.core.shape import field, mutable
from rafka.core.types import Now, Uuid

REPLACED: Final = (
    "this one has no vote: if the other is lost, `rafka quorum remove {node}` and `rafka quorum add {node}`; "
    "if another process is node {node}, stop this one"
)


@mutable(repr=False)
class ControllerRegistration:
    """Sends this controller's registration to the active controller until the metadata image shows it."""

    out: Outbox
    quorum: RaftManager
    request: ControllerRegistrationRequest
    clock: ClusterClock | None
    """The clock to check against the timestamp of the registration record; None if heartbeats compare clocks."""
    reporter: ControllerReporter = field(init=False)
    _is_known: bool = False

    def __attrs_post_init__(self) -> None:
        self.reporter = ControllerReporter(
            self.out, self.quorum, channels.CONTROLLER_REGISTRATION, self, self.register
        )

    def tick(self, now: Now) -> None:
        """Register again if an operator has unregistered this running controller. Called in each full turn."""
        if self._is_known and self.request.controller_id not in self.quorum.image.controllers:
            self._is_known = False
            self.register(now)

    def register(self, now: Now) -> None:
        """Send the registration, or finish if the image has it."""
        if self.is_pending():
            self.reporter.report(now)
        elif not self.reporter.is_in_flight:
            self._registered()

    def is_pending(self) -> bool:
        """Whether the image lacks this incarnation."""
        registered = self.quorum.image.controllers.get(self.request.controller_id)
        return registered is None or registered.incarnation_id != self.request.incarnation_id

    def build_request(self, now: Now) -> Message:
        """Return the registration, and schedule the next check of the image."""
        self.reporter.back_off(now)
        return self.request

    def request_completed(self, response: Message | None, now: Now) -> None:
        """Log a rejection. Only the image confirms success."""
        assert response is None or isinstance(response, ControllerRegistrationResponse)
        if response is not None and response.error_code == ErrorCode.INVALID_REQUEST:
            self.out.note("warning", "controller not registered")
        if now.mono >= self.reporter.retry_at:  # the alarm found the request still in flight
            self.reporter.back_off(now)

    def _registered(self) -> None:
        self._is_known = True
        if self.quorum.is_replaced_voter:
            node = self.request.controller_id
            self.out.note("warning", "another directory votes", reason=REPLACED.format(node=node), node=node)
        if self.clock is not None:
            self.clock.dated(self.quorum.loader.last_timestamp_ms)


def controller_registration_of(
    node_id: int,
    incarnation: Uuid,
    listeners: list[Listener],
    features: Mapping[str, Range] = ADVERTISED_FEATURES,
) -> ControllerRegistrationRequest:
    """Build a controller's registration request from its advertised controller listeners."""
    return ControllerRegistrationRequest(
        controller_id=node_id,
        incarnation_id=incarnation,
        listeners=[
            Endpoint(
                name=listener.name,
                host=listener.host,
                port=listener.port,
                security_protocol=listener.protocol_id,
            )
            for listener in listeners
        ],
        features=[
            Feature(name=name, min_supported_version=low, max_supported_version=high)
            for name, (low, high) in features.items()
        ],
    )
