"""The limit on simultaneously faulty hosts, within which the cluster's guarantees hold.

At most f of 2f+1 hosts are down, paused, stopping, permanently dead, or without a vote after a disk replacement.
The faulty set can change at any rate. A power loss of all hosts is outside the budget and happens all the same; the
budget then limits the hosts that stay down. Runs beyond the budget have no limit, and require only that served data is
correct. docs/reference/guarantees.md states the limit for users.

A respite between faults can be required too: a cluster under constant faults does nothing but elect leaders, which
hides other bugs.
"""

from collections.abc import Sequence

from rafka.core.time_units import MS
from rafka.sim.world.host import Host


def minority(hosts: int) -> int:
    """Return f for a cluster of 2f+1 or 2f+2 hosts."""
    return (hosts - 1) // 2


class FaultBudget:
    """Decides whether another host may be made faulty.

    `most` is the limit on faulty hosts, which is ignored for a single host. `respite_ms` is the minimum time
    between two faults.
    """

    def __init__(self, hosts: Sequence[Host], most: int, respite_ms: int = 0) -> None:
        self._hosts = hosts
        self.most = most
        self._respite_ns = respite_ms * MS
        self._rests_until = 0
        self.dead: dict[Host, None] = {}
        """The hosts that stay down until the faults end."""
        self.joining: dict[Host, None] = {}
        """The hosts whose new disk the cluster has not registered yet."""

    def allows(self, host: Host) -> bool:
        """Return whether a host can take a fault, given the faults of the other hosts."""
        if len(self._hosts) == 1:
            return True
        if not self.is_rested:
            return False
        return sum(other is not host and self.is_faulty(other) for other in self._hosts) < self.most

    @property
    def is_rested(self) -> bool:
        """Whether the respite after the last fault is over."""
        return self._hosts[0].world.time_ns >= self._rests_until

    def struck(self) -> None:
        """Start the respite after a fault."""
        self._rests_until = self._hosts[0].world.time_ns + self._respite_ns

    def is_faulty(self, host: Host) -> bool:
        """Return whether a host is out of service."""
        process = host.process
        return (
            host in self.dead
            or host in self.joining
            or process is None
            or not process.port
            or process.stalled_until > host.world.time_ns
            or process.exit_code is not None
        )
