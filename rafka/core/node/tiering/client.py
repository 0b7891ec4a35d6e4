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
from rafka.core.api.create_topics_response import CreateTopicsResponse
from rafka.core.api.update_extents_request import UpdateExtentsRequest
from rafka.core.api.update_extents_response import UpdateExtentsResponse
from rafka.core.coordinator.extents.shard import NOT_INHERITED, STALE
from rafka.core.errors import ErrorCode, code_of
from rafka.core.events import Answered, PeerEvent
from rafka.core.machine import Asker
from rafka.core.metadata.topics.names import REMOTE_EXTENTS
from rafka.core.node import channels
from rafka.core.node.broker_client import BrokerClient
from rafka.core.shape import field, mutable
from rafka.core.types import MonoNs, Now, Token

IN_FLIGHT_MAX: Final = 64
_DOUBLINGS_MAX: Final = 6
_WARNING_NS: Final = 30_000_000_000
"""The first warning comes after requests have failed for this long. Later ones are ten times as far apart."""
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
    _sent: dict[Token, ExtentCall] = field(factory=dict)
    _creation: Token | None = None
    """The CreateTopics request for `__remote_extents`, while it is in flight."""
    _failures: int = 0
    _warn_at: int = 0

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
        while self._waiting and len(self._sent) + len(self._failed) < IN_FLIGHT_MAX:
            if self._waiting[0].on_done is None:
                self._waiting.popleft()
            elif topic is not None and topic.partitions:
                call, leader = self._waiting.popleft(), topic.partitions[0].leader
                self._sent[send_update(self.brokers, self, leader, call.request)] = call
            else:
                if self._creation is None and self._resume not in self.brokers.out.alarms:
                    request = CreateTopicsRequest(topics=[CreatableTopic(name=REMOTE_EXTENTS)])
                    self._creation = self.brokers.send(self, image.node_id, request)
                return

    def answered(self, event: PeerEvent, now: Now) -> None:
        """Handle the shard's response, or that to the topic's creation."""
        call = self._sent.pop(event.token, None)
        body = event.body if isinstance(event, Answered) else None
        if call is not None and isinstance(body, UpdateExtentsResponse) and body.error_code in _DECIDED:
            self._failures = 0
            if call.on_done is not None:
                call.on_done(body, now)
        elif call is not None:
            self._failed.append(call)
            self._pause(_reason(event), now)
        else:
            self._creation = None
            self._pause(_reason(event), now)
        self.send()

    def _pause(self, reason: str, now: Now) -> None:
        out = self.brokers.out
        if self._resume in out.alarms:
            return
        if not self._failures:
            self._warn_at = now.mono + _WARNING_NS
        elif now.mono >= self._warn_at:
            self._warn_at = now.mono + 10 * _WARNING_NS
            out.note("warning", "extents unavailable", topic=REMOTE_EXTENTS, reason=reason)
        pause_ms = channels.EXTENTS.backoff_ms << min(self._failures, _DOUBLINGS_MAX)
        out.alarms.set(self._resume, MonoNs(now.mono + pause_ms * 1_000_000))
        self._failures += 1

    def _resume(self, _now: Now) -> None:
        self._waiting += self._failed
        self._failed = []
        self.send()


def _reason(event: PeerEvent) -> str:
    if not isinstance(event, Answered):
        return event.reason
    if isinstance(event.body, CreateTopicsResponse):
        reason = "".join(topic.error_message or code_of(topic.error_code).name for topic in event.body.topics)
        return f"the topic's creation is answered with: {reason}"
    assert isinstance(event.body, UpdateExtentsResponse)
    return f"the topic's leader answers {code_of(event.body.error_code).name}"


def send_update(brokers: BrokerClient, sender: Asker, node_id: int, request: UpdateExtentsRequest) -> Token:
    """Send an UpdateExtents once, to the leader of the extents or of a fork's parent."""
    return brokers.send(sender, node_id, request, channels.EXTENTS)
