"""Holds the response to a forwarded write until this broker's own metadata shows the write.

The controller answers once a change is committed, and the broker learns of it a moment later from the metadata log.
Without the barrier, a client's next request to the same broker could see the state before its own change, as it can in
Kafka. The offset to wait for is the `finalized_features_epoch` of the controller's ApiVersions response, so no new
field is needed between nodes.

The wait is bounded: the write is done, and the client must hear so even if this broker falls behind.
"""

from typing import Final

from rafka.core.api.api_versions_response import ApiVersionsResponse
from rafka.core.effects import Reply
from rafka.core.events import Answered, PeerEvent
from rafka.core.machine import Outbox
from rafka.core.metadata.features import versions_request
from rafka.core.node import channels
from rafka.core.node.quorum.raft_manager import RaftManager
from rafka.core.shape import field, mutable
from rafka.core.time_units import MS
from rafka.core.types import MonoNs, Now, Token

WAIT_MS_MAX: Final = channels.BARRIER.timeout_ms


@mutable
class _Held:
    """A reply that waits for this broker's metadata to catch up."""

    reply: Reply
    until: MonoNs
    """When the reply is sent even if the metadata has not caught up."""
    offset: int | None = None
    """The metadata offset that releases the reply; None until the controller has answered, -1 if it failed to."""


@mutable(repr=False)
class Barrier:
    """The held responses of one broker, oldest first."""

    out: Outbox
    quorum: RaftManager
    held: dict[Token, _Held] = field(factory=dict)

    def hold(self, reply: Reply, now: Now) -> None:
        """Send a reply once this broker has all metadata that the active controller has now."""
        address = self.quorum.address()
        if address is None or self.quorum.is_active:
            self.out.effects.append(reply)
            return
        token = channels.BARRIER.send(self.out, self, address, versions_request("node"))
        self.held[token] = _Held(reply, MonoNs(now.mono + WAIT_MS_MAX * MS))

    def answered(self, event: PeerEvent, now: Now) -> None:
        """Take the controller's offset. Without one there is nothing to wait for."""
        del now
        held = self.held.get(event.token)
        if held is not None:
            body = event.body if isinstance(event, Answered) else None
            held.offset = body.finalized_features_epoch if isinstance(body, ApiVersionsResponse) else -1

    def tick(self, now: Now) -> None:
        """Send the replies that are due. Call it in every turn while any are held."""
        while self.held:
            token, held = next(iter(self.held.items()))
            if now.mono < held.until and (held.offset is None or self.quorum.image.offset < held.offset):
                self.out.alarms.set(self.tick, held.until)
                return
            self.out.effects.append(self.held.pop(token).reply)
        self.out.alarms.clear(self.tick)
