"""Faults of whole sites, such as data centres (`world/sites.py`): network cuts and losses of power.

A cut either isolates a site, or blocks only the direction from it to one other site.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import ClassVar, Final

from rafka.core.time_units import MS
from rafka.sim.chaos.nemesis import NEMESIS_MS, Nemesis
from rafka.sim.chaos.partitions import CUT_NS
from rafka.sim.faults import kinds_of
from rafka.sim.knobs import Knob
from rafka.sim.random_streams import RandomStream
from rafka.sim.world.host import Host

ROUND_TRIP: Final = Knob("site_round_trip_ms", "The round trip between two sites.", default=50, highest=200)
STRANDS: Final = Knob(
    "strands_leaders",
    "Whether the site that is lost is first cut off with its leaders and the controller. Otherwise the seed decides.",
    default=False,
)
SITE_FAULTS: Final = kinds_of(
    "site",
    [
        ("cut", 0.01, 0.04, "a site is cut off, or the way from it to another"),
        ("power", 0.005, 0.02, "all hosts of a site lose power for a while"),
    ],
)


class SiteFaults:
    """Injects faults of sites for as long as a nemesis, the cluster's fault injector, is active.

    `sites` holds the hosts of each site. `start` starts a host, unless the host is running or must stay down.
    """

    KINDS: ClassVar[Sequence[str]] = tuple(SITE_FAULTS)
    """The names of the cut and of the power loss."""

    def __init__(
        self,
        nemesis: Nemesis,
        chance: RandomStream,
        sites: Mapping[str, Sequence[Host]],
        start: Callable[[Host], None],
    ) -> None:
        self._nemesis = nemesis
        self._world = nemesis.world
        self._chance = chance
        self._sites = sites
        self._start = start
        sources = ((site, self._world.book.source(kind, site)) for kind in self.KINDS for site in sites)
        self._sources = [(site, source) for site, source in sources if source is not None]

    def begin(self) -> None:
        """Start injecting faults."""
        self._world.at(self._world.time_ns + NEMESIS_MS * MS, self._tick, None)

    def cut_power(self, site: str) -> None:
        """Stop the hosts of a site. Their peers get no reset."""
        for host in self._sites[site]:
            if host.process is not None:
                host.crash(power=True, is_silent=True)

    def restore_power(self, site: str) -> None:
        """Start the hosts of a site."""
        for host in self._sites[site]:
            self._start(host)

    def _tick(self, _: None) -> None:
        world = self._world
        if not self._nemesis.is_active:
            return
        self.begin()
        for site, source in self._sources:
            strength = source.strikes()
            if not strength:
                continue
            until = world.time_ns + 1 + int(strength**2 * CUT_NS)
            if source.kind.endswith(".power"):
                self.cut_power(site)
                world.at(until, self.restore_power, site)
            else:
                one_way_cuts = [world.sites.paths(site, other) for other in self._sites if other != site]
                chance = self._chance.fork(f"cut {site} {source.count}")
                world.at(
                    until,
                    world.links.heal,
                    world.links.cut(chance.one_of(world.sites.around(site), *one_way_cuts)),
                )
