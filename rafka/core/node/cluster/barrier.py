"""Waits until this broker's own metadata has everything that the active controller had when the wait began.

The response to a forwarded write waits here. The controller answers once a change is committed, and the broker learns
of it a moment later from the metadata log. Without the barrier, a client's next request to the same broker could see
the state before its own change, as it can in Kafka. Requests for stable offsets wait here too (`stable_offsets.py`).

The offset to wait for is the `finalized_features_epoch` of the controller's ApiVersions response, so no new field is
needed between nodes. The wait is bounded: a client must hear that its write is done even if this broker falls behind.
"""

from collections.abc import Callable
from typing import Final

from rafka.core.api.api_versions_response import ApiVersionsResponse
from rafka.core.effects import Reply
from rafka.core.errors import ErrorCode
from rafka.core.events import Answered, PeerEvent
from rafka.core.machine import Outbox, bind
from rafka.core.metadata.features import versions_request
from rafka.core.node import channels
from rafka.core.node.quorum.raft_manager import RaftManager
from rafka.core.shape import field, mutable
from rafka.core.time_units import MS
from rafka.core.types import MonoNs, Now, Token

WAIT_MS_MAX: Final = channels.BARRIER.timeout_ms
NO_OFFSET: Final = -1

BarrierWaiter = Callable[[ErrorCode, Now], None]
"""Gets NONE if the metadata has caught up, and REQUEST_TIMED_OUT if it has not or no controller has answered."""


@mutable
class _Wait:
    """One wait for this broker's metadata to catch up."""

    waiter: BarrierWaiter
    until: MonoNs
    """When the wait ends even if the metadata has not caught up."""
    offset: int | None = None
    """The controller's metadata offset; None until the controller has answered, NO_OFFSET if it failed to."""


@mutable(repr=False)
class Barrier:
    """The waits of one broker for its metadata, oldest first."""

    out: Outbox
    quorum: RaftManager
    held: dict[Token, _Wait] = field(factory=dict)

    def hold(self, reply: Reply, now: Now) -> None:
        """Send a reply once this broker has all metadata that the active controller has now."""
        self.wait(bind(self.send_reply, reply), now)

    def send_reply(self, reply: Reply, _outcome: ErrorCode, _now: Now) -> None:
        """Send a reply whose wait has ended, in whichever way."""
        self.out.effects.append(reply)

    def wait(self, waiter: BarrierWaiter, now: Now) -> None:
        """Call `waiter` once this broker has all metadata that the active controller has now, or has given up."""
        address = self.quorum.address()
        if address is None or self.quorum.is_active:
            waiter(ErrorCode.NONE if self.quorum.is_active else ErrorCode.REQUEST_TIMED_OUT, now)
            return
        token = channels.BARRIER.send(self.out, self, address, versions_request("node"))
        self.held[token] = _Wait(waiter, MonoNs(now.mono + WAIT_MS_MAX * MS))

    def answered(self, event: PeerEvent, now: Now) -> None:
        """Take the controller's offset. Without one the wait fails at once."""
        del now
        wait = self.held.get(event.token)
        if wait is not None:
            body = event.body if isinstance(event, Answered) else None
            wait.offset = (
                body.finalized_features_epoch if isinstance(body, ApiVersionsResponse) else NO_OFFSET
            )

    def tick(self, now: Now) -> None:
        """End the waits that are due. Call it in every turn while there are any."""
        while self.held:
            token, wait = next(iter(self.held.items()))
            is_behind = wait.offset is None or self.quorum.image.offset < wait.offset
            if is_behind and now.mono < wait.until:
                self.out.alarms.set(self.tick, wait.until)
                return
            del self.held[token]
            has_failed = is_behind or wait.offset == NO_OFFSET
            wait.waiter(ErrorCode.REQUEST_TIMED_OUT if has_failed else ErrorCode.NONE, now)
        self.out.alarms.clear(self.tick)
