"""One partition in the metadata image."""

from typing import Final

from rafka.core.shape import value
from rafka.core.types import ZERO_UUID, Uuid

RECOVERED: Final = 0
RECOVERING: Final = 1
"""LeaderRecoveryState: an uncleanly elected leader is RECOVERING until it reports otherwise (KIP-704)."""


@value
class PartitionImage:
    """The replicas, leader and epochs of one partition. Both epochs count from 0."""

    index: int
    replicas: tuple[int, ...]
    isr: tuple[int, ...]
    removing_replicas: tuple[int, ...]
    adding_replicas: tuple[int, ...]
    leader: int
    """The node id of the leader, or NO_LEADER."""
    leader_epoch: int
    partition_epoch: int
    directories: tuple[Uuid, ...]
    """The directory of each of `replicas`, in order; ZERO_UUID: unassigned."""
    leader_recovery_state: int = RECOVERED
    elr: tuple[int, ...] = ()
    """Eligible leader replicas: outside the ISR, but complete up to the high watermark (KIP-966)."""
    last_known_elr: tuple[int, ...] = ()
    """The candidates for an election that compares logs, or else the last leader while the partition has none.

    `partitions/partition_change.py` explains both uses.
    """

    def directory_of(self, replica: int) -> Uuid:
        """Return a replica's directory; ZERO_UUID if it is unassigned or the broker has no replica."""
        for position, node_id in enumerate(self.replicas):
            if node_id == replica and position < len(self.directories):
                return self.directories[position]
        return ZERO_UUID
