"""Counts a server's connections against max.connections and max.connections.per.ip."""

from rafka.core.effects import Limit
from rafka.core.events import Connected
from rafka.core.shape import field, mutable


@mutable
class ConnectionCounts:
    """The open connections by IP address, and the limits that the node has set at run time."""

    per_ip: dict[str, int] = field(factory=dict)
    """The number of connections from each IP address that has any."""
    dynamic: Limit | None = None
    """The limits that the node last set in place of the static ones."""

    def reached_limit(self, event: Connected, open_count: int, static: Limit) -> tuple[str, int] | None:
        """Return the name and value of the setting that forbids a new connection beside `open_count` others."""
        limits = [self.dynamic or static]
        if event.local_port in limits[0].protected_ports:
            # On a controller's port the static limits are a minimum: undoing too low a limit needs the quorum.
            limits.append(static)
        total_max = max(limit.connections_max for limit in limits)
        if open_count >= total_max:
            return "max.connections", total_max
        per_ip_max = max(limit.connections_per_ip_max for limit in limits)
        if self.per_ip.get(_ip(event.peer), 0) >= per_ip_max:
            return "max.connections.per.ip", per_ip_max
        return None

    def change(self, peer: str, change: int) -> None:
        """Count a connection from the address "host:port" that has opened (1) or closed (-1)."""
        ip = _ip(peer)
        self.per_ip[ip] = self.per_ip.get(ip, 0) + change
        if not self.per_ip[ip]:
            del self.per_ip[ip]

    def check(self, open_count: int, static: Limit) -> None:
        """Assert the invariants."""
        assert sum(self.per_ip.values()) == open_count
        assert all(self.per_ip.values())
        if self.dynamic is None:  # open connections outlast a lowered limit
            assert open_count <= static.connections_max
            assert all(count <= static.connections_per_ip_max for count in self.per_ip.values())


def _ip(peer: str) -> str:
    return peer.rpartition(":")[0]
