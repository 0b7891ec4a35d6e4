"""The metadata topic, and the quorum configuration that a node starts with."""

from typing import Final

from rafka.core.api.fetch_request import FetchRequest as FetchBody
from rafka.core.events import Requested
from rafka.core.machine import Address
from rafka.core.raft.settings import RaftSettings
from rafka.core.raft.voters import NO_VOTERS, ReplicaKey, Voter, VoterEndpoint, VoterSet
from rafka.core.shape import value
from rafka.core.types import File, Uuid
from rafka.speedups import hot

METADATA_TOPIC: Final = "__cluster_metadata"
METADATA_TOPIC_ID: Final = Uuid(bytes(15) + b"\1")
"""The id that Kafka reserves for the metadata topic."""
BOOTSTRAP_FILE = "bootstrap.checkpoint"
DIRECTORY: Final = File(f"{METADATA_TOPIC}-0")


@value
class QuorumConfig:
    """A node's quorum configuration, known before it reads the metadata log."""

    cluster_id: str
    key: ReplicaKey
    voters: VoterSet = NO_VOTERS
    """The configured voters, or this node alone. Empty if the voters come from the log or its first snapshot."""
    endpoints: tuple[VoterEndpoint, ...] = ()
    """This node's controller endpoints, if peers need to reach it."""
    bootstrap: tuple[Address, ...] = ()
    """The servers to ask for the leader."""
    raft: RaftSettings = RaftSettings()
    snapshot_bytes: int = 20 << 20
    """metadata.log.max.record.bytes.between.snapshots."""


def alone(cluster_id: str, node_id: int, directory_id: Uuid) -> QuorumConfig:
    """Return the configuration of a node that is the only voter."""
    key = ReplicaKey(node_id, directory_id)
    return QuorumConfig(cluster_id, key, VoterSet([Voter(key)]))


@hot
def is_replica_fetch(event: Requested) -> bool:
    """Whether a Fetch is that of a replica of the metadata log."""
    body = event.body
    assert isinstance(body, FetchBody)
    if body.replica_state.replica_id < 0 and body.replica_id < 0:
        return False
    return len(body.topics) == 1 and (
        body.topics[0].topic_id == METADATA_TOPIC_ID or body.topics[0].topic == METADATA_TOPIC
    )
