"""Requests about the metadata quorum: those of other replicas (KIP-595) and those of operators (KIP-853)."""

from collections.abc import Callable
from typing import Any

from rafka.core.client_identity import ClientIdentity
from rafka.core.events import Requested
from rafka.core.node.quorum.config import is_replica_fetch
from rafka.core.node.quorum.raft_manager import RaftManager
from rafka.core.types import ConnId, Now
from rafka.speedups import hot


@hot
class QuorumHandler:
    """Passes requests to the metadata quorum.

    `follows` is called with the connection and the node id of each replica that fetches, so that the tracking of
    the nodes' liveness knows whose connection it is. It is None on a single node.
    """

    def __init__(self, quorum: RaftManager, follows: Callable[[ConnId, int], None] | None) -> None:
        self._quorum = quorum
        self._follows = follows

    def handle_replica(self, event: Requested, _client: ClientIdentity, now: Now) -> None:
        """Serve a request of the Raft protocol."""
        self._quorum.handle(event, now)

    def handle_admin(self, event: Requested, client: ClientIdentity, now: Now) -> None:
        """Describe the quorum, or change its voters."""
        from rafka.core.node.quorum.voters import operate

        operate(self._quorum, event, now, client.listener)

    @hot
    def take_metadata_fetch(self, event: Requested, _client: ClientIdentity, now: Now) -> bool:
        """Serve a Fetch if a replica of the metadata log sent it, and return whether it did (see `RequestCheck`)."""
        body: Any = event.body
        if (body.replica_state.replica_id < 0 and body.replica_id < 0) or not is_replica_fetch(event):
            return False
        if self._follows is not None:
            self._follows(event.conn, max(body.replica_state.replica_id, body.replica_id))
        self._quorum.handle(event, now)
        return True
