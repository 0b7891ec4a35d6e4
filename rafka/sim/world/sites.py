"""Sites: places far enough apart that the way between them has a delay and a limited bandwidth, and can be cut.

    world.sites.place("east", ["east-1", "east-2", "producer"])    # names of hosts, entities of clients
    world.sites.place("west", ["west-1", "west-2"])
    world.sites.connect("east", "west", round_trip_ms=80, bytes_per_s=10_000_000)
    cut = world.links.cut(world.sites.paths("east", "west"))      # one way; `world.links.heal(cut)` ends it

A connection takes its routes when it is dialled. Whatever has no site is near to everything.
"""

from collections.abc import Iterable

from rafka.core.time_units import MS
from rafka.sim.world.network import Route


class Sites:
    """The sites of one world."""

    def __init__(self) -> None:
        self._site_of: dict[str, str] = {}
        self._routes: dict[tuple[str, str], Route] = {}

    def place(self, site: str, names: Iterable[str]) -> None:
        """Put hosts and clients into a site. A client need not exist yet."""
        self._site_of |= dict.fromkeys(names, site)

    def members(self, site: str) -> list[str]:
        """Return the names in a site."""
        return [name for name, member_site in self._site_of.items() if member_site == site]

    def connect(self, one: str, other: str, *, round_trip_ms: float, bytes_per_s: int = 0) -> None:
        """Set or change the path between two sites. `bytes_per_s` limits each direction; 0 is no limit."""
        for ends in ((one, other), (other, one)):
            route = self._routes.setdefault(ends, Route())
            route.delay_ns, route.bytes_per_s = int(round_trip_ms * MS / 2), bytes_per_s

    def route(self, source: str, destination: str) -> Route | None:
        """Return the route from one host or client to another; None if they are near each other."""
        return self._routes.get((self._site_of.get(source, ""), self._site_of.get(destination, "")))

    def delay_ns(self, source: str, destination: str) -> int:
        """Return the time that a packet takes from one host or client to another, beyond the local latency."""
        route = self.route(source, destination)
        return 0 if route is None else route.delay_ns

    def paths(self, source: str, destination: str) -> list[tuple[str, str]]:
        """Return the paths from one site to another."""
        return [
            (sender, receiver) for sender in self.members(source) for receiver in self.members(destination)
        ]

    def around(self, site: str) -> list[tuple[str, str]]:
        """Return the paths into and out of a site."""
        others = dict.fromkeys(member_site for member_site in self._site_of.values() if member_site != site)
        return [path for other in others for path in (*self.paths(site, other), *self.paths(other, site))]
