"""Sends a broker's UpdateExtents requests to the shard, which keeps the lists of tiered partitions' objects.

The shard runs on the leader of `__remote_extents`. The client has that topic created if it is missing.

A request is repeated until the shard decides it or its sender gives it up. It may therefore take effect twice, or
take effect although the final answer is a refusal. The list versions of `coordinator/extents/shard.py` make that
harmless.
"""

from collections import deque
from collections.abc import Callable
from typing import Final

from rafka.core.api.create_topics_request import CreatableTopic, CreateTopicsRequest
from rafka.core.api.update_extents_request import UpdateExtentsRequest
from rafka.core.api.update_extents_response import UpdateExtentsResponse
from rafka.core.coordinator.extents.shard import NOT_INHERITED, STALE
from rafka.core.errors import ErrorCode, code_of
from rafka.core.events import Answered, PeerEvent
from rafka.core.machine import Asker
from rafka.core.metadata.topics.names import REMOTE_EXTENTS
from rafka.core.node import channels
from rafka.core.node.broker_client import BrokerClient
from rafka.core.node.request_group import RequestGroup
from rafka.core.node.retried_request import RetriedRequest
from rafka.core.node.topic_writer import reason_for_retry
from rafka.core.shape import field, mutable
from rafka.core.types import Now

IN_FLIGHT_MAX: Final = 64
_DECIDED: Final = (
    ErrorCode.NONE,
    ErrorCode.FENCED_LEADER_EPOCH,
    ErrorCode.INVALID_REQUEST,
    STALE,
    NOT_INHERITED,
)
"""The error codes after which a request is not repeated."""


@mutable(repr=False)
class ExtentCall:
    """A request to the shard, with the callback for its response."""

    request: UpdateExtentsRequest
    on_done: Callable[[UpdateExtentsResponse, Now], None] | None
    """The sender sets this to None to give the request up."""


@mutable(repr=False)
class ExtentClient:
    """A queue of requests to the shard, with a limit on those in flight and a pause after failures."""

    brokers: BrokerClient
    _waiting: deque[ExtentCall] = field(factory=deque)
    _failed: list[ExtentCall] = field(factory=list)
    """The failed calls, which wait for the end of the pause and count as in flight."""
    _in_flight: RequestGroup[ExtentCall] = field(factory=RequestGroup)
    _shard: RetriedRequest = field(init=False)
    """The attempts to reach the shard. It sends the request that creates the topic, and times the pause, which all
    failed calls share."""

    def __attrs_post_init__(self) -> None:
        backoff_ms = channels.EXTENTS.doubling_backoff_ms
        self._shard = RetriedRequest(
            self.brokers.out, backoff_ms, self._resume, self._creation_answered, self._warn
        )

    @property
    def is_busy(self) -> bool:
        """Whether requests wait for room."""
        return bool(self._waiting)

    def ask(self, call: ExtentCall) -> ExtentCall:
        """Send a request as soon as there is room."""
        self._waiting.append(call)
        self.send()
        return call

    def send(self) -> None:
        """Send the waiting requests, or first have the topic created."""
        image = self.brokers.image
        topic = image.topic(REMOTE_EXTENTS)
        while self._waiting and len(self._in_flight) + len(self._failed) < IN_FLIGHT_MAX:
            if self._waiting[0].on_done is None:
                self._waiting.popleft()
            elif topic is not None and topic.partitions:
                call = self._waiting.popleft()
                asker = self._in_flight.expect(call, self._call_answered)
                send_update(self.brokers, asker, topic.partitions[0].leader, call.request)
            else:
                if self._shard.is_idle:
                    request = CreateTopicsRequest(topics=[CreatableTopic(name=REMOTE_EXTENTS)])
                    self.brokers.send(self._shard.begin(), image.node_id, request)
                return

    def _call_answered(self, call: ExtentCall, event: PeerEvent, now: Now) -> None:
        response = event.body if isinstance(event, Answered) else None
        if not isinstance(response, UpdateExtentsResponse):
            self._failed.append(call)
            self._pause(reason_for_retry(event), now)
        elif response.error_code not in _DECIDED:
            self._failed.append(call)
            self._pause(f"the topic's leader answers {code_of(response.error_code).name}", now)
        else:
            self._shard.succeeded()
            if call.on_done is not None:
                call.on_done(response, now)
        self.send()

    def _creation_answered(self, event: PeerEvent, now: Now) -> None:
        self._pause(reason_for_retry(event), now)
        self.send()

    def _pause(self, reason: str, now: Now) -> None:
        # Calls that fail together count as one failure, or a single election would lead to the longest pause.
        if not self._shard.is_pausing:
            self._shard.retry(reason, now)

    def _warn(self, reason: str) -> None:
        self.brokers.out.note("warning", "extents unavailable", topic=REMOTE_EXTENTS, reason=reason)

    def _resume(self, _now: Now) -> None:
        self._waiting += self._failed
        self._failed = []
        self.send()


def send_update(brokers: BrokerClient, sender: Asker, node_id: int, request: UpdateExtentsRequest) -> None:
    """Send an UpdateExtents once, to the leader of the extents or of a fork's parent."""
    brokers.send(sender, node_id, request, channels.EXTENTS)
