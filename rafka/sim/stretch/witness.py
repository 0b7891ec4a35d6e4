"""The witness of a simulated stretch cluster (`run.py`): a controller in a third site, which stores no partitions."""

from collections.abc import Callable
from typing import Final

from rafka.core.config.settings import Settings
from rafka.core.machine import Entropy
from rafka.core.node.node import Node, NodeIdentity
from rafka.core.node.quorum.config import QuorumConfig
from rafka.core.types import Uuid
from rafka.net.assembly import peers_of, protocol_of
from rafka.net.compression import Compression
from rafka.net.server import Limits
from rafka.sim.oracles.node_probe import NodeProbe
from rafka.sim.world.broker import CheckedBroker
from rafka.sim.world.cluster import CLUSTER
from rafka.sim.world.disk import SimDisk

WITNESS: Final = "witness"
"""The name of its site, and of its group of hosts in the simulated world."""
WITNESS_ID: Final = 5
WITNESS_ADDRESS: Final = "10.1.0.1"
WITNESS_DIRECTORY_ID: Final = Uuid(b"simulated-disk-w")


class Witness(CheckedBroker):
    """One process of the witness.

    After each turn of its event loop it calls `after_turn` with its probe, the checkers' view into the node.
    `is_watched` selects the topics that the probe reports.
    """

    def __init__(
        self,
        settings: Settings,
        quorum: QuorumConfig,
        entropy: Entropy,
        is_watched: Callable[[str], bool],
        after_turn: Callable[[NodeProbe], None],
    ) -> None:
        identity = NodeIdentity(WITNESS_ID, CLUSTER, Uuid(quorum.key.directory_id), "/sim")
        node = Node(settings, identity, entropy, Compression(), quorum)
        super().__init__(node, protocol_of(node.served), Limits(), peers_of(settings, WITNESS_ID, entropy))
        self._probe = NodeProbe(
            node, SimDisk(), watches=is_watched
        )  # there are no replicas to read from a disk
        self._after_turn = after_turn

    def check(self) -> None:
        """Assert the invariants of the node, and let the run check its metadata."""
        super().check()
        self._after_turn(self._probe)
