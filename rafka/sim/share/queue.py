"""The topic and the share group of a simulated run."""

from typing import Any, Final

import attrs

from rafka.core.types import ZERO_UUID, Uuid
from rafka.sim.clients.shared_state import SharedState
from rafka.sim.share.oracle import ShareOracle
from rafka.sim.world.host import Host
from rafka.sim.world.world import World

QUEUE: Final = "queue"
DEAD_LETTERS: Final = "dlq.queue"
SHARE_GROUP: Final = "workers"


@attrs.define(eq=False)
class SimulatedQueue:
    """What the share clients of a run have in common."""

    world: World
    shared: SharedState
    oracle: ShareOracle
    partitions: int
    topic_id: Uuid = ZERO_UUID
    is_draining: bool = False
    """True from the end of the faults until the group has no lag."""

    @property
    def is_open(self) -> bool:
        """Whether consumers go on."""
        return self.is_draining or not self.shared.is_over

    def term(self, host: Host, index: int) -> tuple[int, int, int] | None:
        """Return a host's number, its process's number, and the leader epoch that it knows for a partition."""
        node: Any = getattr(host.process and host.process.machine, "core", None)
        partition = None if node is None else node.partitions.find(QUEUE, index)
        return None if partition is None else (host.number, host.lives, partition.leader_epoch)
