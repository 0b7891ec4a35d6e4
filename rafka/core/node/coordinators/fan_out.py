"""Collects the responses to a request that was split among a coordinator's shards, one for each of its partitions.

Each part is a request with its own negative correlation id, so a shard treats it like any other request.
"""

from collections.abc import Sequence

from rafka.core.coordinator.shard import Coordinator, Shard
from rafka.core.effects import Reply
from rafka.core.events import Requested
from rafka.core.machine import Outbox
from rafka.core.shape import field, mutable


@mutable
class SplitRequest:
    """A client's request, and the responses to its parts so far."""

    event: Requested
    part_count: int
    responses: list[object] = field(factory=list)


@mutable(repr=False)
class FanOut:
    """Sends all replies of one coordinator."""

    out: Outbox
    coordinator: Coordinator[Shard]
    _requests: dict[int, SplitRequest] = field(factory=dict)
    """By the correlation of each unanswered part."""
    _last_part: int = 0

    def split(self, event: Requested, bodies: Sequence[object]) -> list[Requested]:
        """Return a part for each body. A request without parts is answered at once."""
        request = SplitRequest(event, len(bodies))
        parts = []
        for body in bodies:
            self._last_part -= 1
            self._requests[self._last_part] = request
            parts.append(
                Requested(
                    event.conn, self._last_part, event.api_key, event.api_version, event.client_id, body
                )
            )
        self._send_if_complete(request)
        return parts

    def send(self, replies: Sequence[Reply]) -> None:
        """Send replies. The reply to a part is held until all parts of its request are answered."""
        for reply in replies:
            if reply.correlation >= 0:
                self.out.effects.append(reply)
                continue
            request = self._requests.pop(reply.correlation)
            request.responses.append(reply.body)
            self._send_if_complete(request)

    def _send_if_complete(self, request: SplitRequest) -> None:
        if len(request.responses) == request.part_count:
            event = request.event
            body = self.coordinator.merge(event.body, request.responses)
            self.out.effects.append(Reply(event.conn, event.correlation, body))
