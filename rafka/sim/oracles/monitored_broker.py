"""The broker of a simulated cluster, which reports each turn of its event loop to the run's oracles."""

from collections.abc import Callable

from rafka.core.node.node import Node
from rafka.net.kafka.session import KafkaProtocol
from rafka.net.peers import Peers
from rafka.net.server import Limits
from rafka.sim.oracles.node_probe import NodeProbe
from rafka.sim.world.broker import CheckedBroker


class MonitoredBroker(CheckedBroker):
    """A broker that the oracles check after every turn. `after_turn` runs their checks."""

    def __init__(
        self,
        node: Node,
        protocol: KafkaProtocol,
        limits: Limits,
        peers: Peers | None,
        after_turn: "Callable[[MonitoredBroker], None]",
    ) -> None:
        super().__init__(node, protocol, limits, peers)
        self._after_turn = after_turn
        self.probe: NodeProbe | None = None
        """The oracles' view of the node, which the run creates after the first turn."""
        self.offset = -1
        """The metadata offset up to which this broker's image has been checked."""

    def check(self) -> None:
        """Assert every invariant of the node, and of the cluster with it."""
        super().check()
        self._after_turn(self)
