"""Sends a share group's requests to other brokers, one round after another, until all succeed or time is up.

`PartitionCalls` builds the requests and collects the results. This module does no I/O: it adds the requests to the
`GroupUpdate` of the current decision, and the coordinator's runtime sends them and calls `answered`.
"""

from collections.abc import Callable
from typing import Final

from rafka.core.backoff import Backoff
from rafka.core.coordinator.group.modern.store import GroupStore
from rafka.core.coordinator.group.rebalance import GroupUpdate
from rafka.core.coordinator.group.share.calls import PartitionCalls
from rafka.core.coordinator.shard import ShardCall, ShardDecision
from rafka.core.events import Requested
from rafka.core.message import Message
from rafka.core.shape import mutable
from rafka.core.types import Now

OPERATION_TIMEOUT_MS: Final = 10_000
_BACKOFF_MS: Final = Backoff(10, 500)


@mutable(repr=False)
class ShareOperation:
    """Sends the requests of a `PartitionCalls` until every partition has a result or the timeout expires."""

    store: GroupStore
    calls: PartitionCalls
    on_done: Callable[["ShareOperation", GroupUpdate], None]
    """Called once at the end, with whatever results there are."""
    event: Requested | None = None
    """The client's request that waits for this operation, if any."""
    is_done: bool = False
    _unanswered: int = 0
    _backoff_ms: int = 0

    def start(self, update: GroupUpdate) -> None:
        """Send the first requests, once the records of this update are committed."""
        self.store.schedule(self.finish, OPERATION_TIMEOUT_MS, update)
        self._send(update)

    def finish(self, update: GroupUpdate) -> None:
        """Stop waiting for further results."""
        if not self.is_done:
            self.is_done = True
            self.store.unschedule(self.finish)
            self.on_done(self, update)

    def answered(self, call: ShardCall, response: Message | None, now: Now) -> ShardDecision:
        """Take the result of one request."""
        del call
        update = GroupUpdate(now)
        self._unanswered -= 1
        if not self.is_done:
            self.calls.take(response)
            if not self.calls.missing():
                self.finish(update)
            elif not self._unanswered:
                self._backoff_ms = _BACKOFF_MS.after(self._backoff_ms)
                self.store.schedule(self._send, self._backoff_ms, update)
        return update.decision()

    def _send(self, update: GroupUpdate) -> None:
        if self.is_done or not self.calls.missing():
            self.finish(update)
            return
        requests = self.calls.requests()
        self._unanswered = len(requests)
        update.calls += [ShardCall(node_id, request, self) for node_id, request in requests]
