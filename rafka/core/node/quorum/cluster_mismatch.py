"""Detects that a starting node is configured with the controllers of another cluster.

One peer that returns INCONSISTENT_CLUSTER_ID may be misconfigured itself. The node therefore stops only if a majority
of the other voters, or of the bootstrap servers, return it. After one response from its own cluster, it never stops
for this reason. (Kafka's `KafkaRaftClient` logs each such response and retries forever.)
"""

from typing import Final

from rafka.core.errors import ErrorCode
from rafka.core.raft.raft import Raft

INCONCLUSIVE: Final = (ErrorCode.BROKER_NOT_AVAILABLE, ErrorCode.CORRUPT_MESSAGE)
"""Errors that do not show which cluster the peer belongs to."""

EXPLANATIONS: Final = {
    ErrorCode.INCONSISTENT_CLUSTER_ID: "it is of another cluster",
    ErrorCode.CORRUPT_MESSAGE: "what it answers cannot be read",
    ErrorCode.INVALID_VOTER_KEY: "it is not the voter that this address is stored for: did `rafka format` get the "
    "same --initial-controllers everywhere, or has that voter moved or lost its disk?",
    ErrorCode.UNKNOWN_LEADER_EPOCH: "it has led, and does not know of it, so it has lost its disk; if most controllers "
    "have, stop this broker, move __cluster_metadata-0 out of its data directory, and start it again",
}
"""Errors of Raft peers that need an operator, and their explanations."""


class ClusterMismatch:
    """Collects the peers' rejections since the node started."""

    __slots__ = ("_foreign", "_told", "is_confirmed")

    def __init__(self) -> None:
        self.is_confirmed = False
        """Whether enough peers have shown that the controllers belong to another cluster."""
        self._foreign: dict[int, None] | None = {}
        """The ids of peers in another cluster; None once a peer of this cluster has responded."""
        self._told: set[tuple[int, ErrorCode]] = set()
        """The peers and errors whose explanations have been logged."""

    def explanation(self, sender: int, error: ErrorCode, leader_id: int) -> str | None:
        """Return the explanation to log for a peer's error; None: there is none, or it was already logged.

        leader_id: the leader known to this replica. Only the leader must know the current epoch.
        """
        if error not in EXPLANATIONS or (sender, error) in self._told:
            return None
        if error is ErrorCode.UNKNOWN_LEADER_EPOCH and sender != leader_id:
            return None
        self._told.add((sender, error))
        return EXPLANATIONS[error]

    def record(self, sender: int, error: ErrorCode, raft: Raft) -> None:
        """Record the error code of a peer's response."""
        if self._foreign is None or error in INCONCLUSIVE:
            return
        if error is not ErrorCode.INCONSISTENT_CLUSTER_ID:
            self._foreign = None
            return
        self._foreign[sender] = None
        voters = [key.id for key in raft.voters.keys if key.id != raft.key.id]
        self.is_confirmed = any(
            2 * sum(peer in self._foreign for peer in peers) > len(peers)
            for peers in (voters, raft.bootstrap)
        )
