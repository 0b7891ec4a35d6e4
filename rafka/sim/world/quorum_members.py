"""Keeps the directory id and the address of each node of a simulated cluster, which faults can change."""

import attrs

from rafka.core.config.settings import Settings
from rafka.core.node.quorum.bootstrap import controller_endpoints, quorum_config_of
from rafka.core.node.quorum.config import QuorumConfig
from rafka.core.raft.voters import ReplicaKey, Voter, VoterSet
from rafka.core.types import Uuid
from rafka.sim.world.cluster import CLUSTER


class QuorumMembers:
    """The nodes of a cluster as replicas of the metadata log, whether they vote or not."""

    def __init__(self) -> None:
        self.replicas: dict[int, Voter] = {}
        """The current directory id and controller endpoints of each node, by node id."""
        self.initial_voters = VoterSet(())
        """The voters with which the cluster is formatted. The run sets them before the first node starts."""

    def add(self, settings: Settings, directory_id: Uuid | None = None) -> Voter:
        """Add a node with its first disk, and return it. By default the directory id is made from the node id."""
        if directory_id is None:
            digits = b"%d" % settings.node_id
            directory_id = Uuid(b"simulated-disk-"[: 16 - len(digits)] + digits)
        replica = Voter(ReplicaKey(settings.node_id, directory_id), controller_endpoints(settings))
        self.replicas[settings.node_id] = replica
        return replica

    def change_directory(self, node_id: int, directory_id: Uuid) -> None:
        """Record a node's new disk."""
        self.replicas[node_id] = Voter(ReplicaKey(node_id, directory_id), self.replicas[node_id].endpoints)

    def change_address(self, settings: Settings) -> None:
        """Record the address in a node's new settings."""
        key = self.replicas[settings.node_id].key
        self.replicas[settings.node_id] = Voter(key, controller_endpoints(settings))

    def config(self, settings: Settings) -> QuorumConfig:
        """Return a node's quorum configuration, with the other nodes as its bootstrap servers.

        The node is given the initial voter set only while it has its original disk.
        """
        key = self.replicas[settings.node_id].key
        config = quorum_config_of(settings, CLUSTER, key.id, Uuid(key.directory_id))
        voters = self.initial_voters if self.initial_voters.has(key) else config.voters
        others = [replica for replica in self.replicas.values() if replica.key != key]
        bootstrap = tuple((endpoint.host, endpoint.port) for other in others for endpoint in other.endpoints)
        return attrs.evolve(config, voters=voters, bootstrap=bootstrap)  # type: ignore[misc]  # an attrs class
