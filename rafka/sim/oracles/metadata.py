"""The invariants of the metadata log and of broker registrations.

IS2   a term of the quorum has one leader
IS10  all nodes apply the same record at an offset, and no process applies a record twice or out of order
IS11  each incarnation of a broker has a new epoch, greater than all earlier ones
"""

from collections.abc import Callable

from rafka.core.metadata.image import Image
from rafka.sim.oracles.ledger import Violation


class MetadataOracle:
    """The checker of the metadata log that all nodes apply."""

    def __init__(self) -> None:
        self.counts: dict[str, int] = {}
        self.on_register: Callable[[int], None] = lambda _: None
        """Called with the node id of each new broker registration."""
        self._content: dict[int, object] = {}
        """By offset, the state of the first node that applied it."""
        self._applied: dict[int, int] = {}
        """Node → the last offset that its current process has applied."""
        self._epochs: dict[int, tuple[int, bytes]] = {}
        """Node → its newest broker epoch and incarnation id."""
        self._newest = -1
        """The highest broker epoch so far."""
        self._leaders: dict[int, int] = {}
        """The leader of each term of the quorum."""

    def _count(self, rule: str) -> None:
        self.counts[rule] = self.counts.get(rule, 0) + 1

    def led(self, node_id: int, term: int) -> None:
        """Check that a node is the only quorum leader in a term."""
        self._count("IS2")
        other = self._leaders.setdefault(term, node_id)
        if other != node_id:
            raise Violation("IS2", f"{other} and {node_id} lead the quorum in term {term}")

    def began(self, node_id: int) -> None:
        """Record the start of a node, which applies the log from a snapshot or from the beginning."""
        self._applied.pop(node_id, None)

    def applied(self, node_id: int, offset: int, content: object) -> None:
        """Check a node's state after it has applied an offset. `content` is a summary of that state."""
        self._count("IS10")
        last = self._applied.get(node_id, -1)
        if offset <= last:
            raise Violation("IS10", f"{node_id} applies offset {offset} after {last}")
        self._applied[node_id] = offset
        expected = self._content.setdefault(offset, content)
        if expected != content:
            raise Violation("IS10", f"{node_id} differs from the other nodes at metadata offset {offset}")

    def registered(self, node_id: int, epoch: int, incarnation_id: bytes) -> None:
        """Check a committed broker registration."""
        self._count("IS11")
        registration = self._epochs.get(node_id)
        if registration is not None and registration[1] == incarnation_id and registration[0] == epoch:
            return
        if epoch <= self._newest:
            raise Violation(
                "IS11", f"broker {node_id} has epoch {epoch}, and {self._newest} was given before"
            )
        self._newest = epoch
        self._epochs[node_id] = (epoch, incarnation_id)
        self.on_register(node_id)


def summary_of(image: Image) -> object:
    """Return the parts of a metadata image that are compared between nodes."""
    return (
        image.next_producer_id,
        sorted(image.features.items()),
        [(broker.node_id, broker.epoch, broker.fenced) for broker in image.brokers.values()],
        {topic.name: tuple(topic.partitions) for topic in image.topics.values()},
    )
