"""The faults `rack.*` and `controller.*`, which strike a whole rack or the active controller.

Most of them pass after a while. `rack.lost` and `controller.lost` strike once, when the other faults end, and last
until the remaining hosts have shown that they make progress alone.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import ClassVar

from rafka.core.time_units import MS
from rafka.sim.chaos.nemesis import NEMESIS_MS, Nemesis
from rafka.sim.chaos.sites import SiteFaults
from rafka.sim.random_streams import RandomStream
from rafka.sim.world.host import Host


class RackFaults(SiteFaults):
    """Injects the faults of racks. A rack is a site that has no distance from the others."""

    KINDS: ClassVar[Sequence[str]] = ("rack.cut", "rack.power")

    def __init__(
        self,
        nemesis: Nemesis,
        chance: RandomStream,
        racks: Mapping[str, Sequence[Host]],
        start: Callable[[Host], None],
    ) -> None:
        super().__init__(nemesis, chance, racks, start)
        for rack, hosts in racks.items():
            nemesis.world.sites.place(rack, [host.name for host in hosts])

    def hosts_to_lose(self) -> Sequence[Host]:
        """Decide on the fault `rack.lost`, and return the hosts of the rack that it takes."""
        source = self._world.book.source("rack.lost", "racks")
        if source is None or not source.strikes():
            return ()
        return self._chance.fork("lost").one_of(*self._sites.values())


class ActiveControllerFaults:
    """Injects the faults of the active controller, for as long as the controllers' nemesis is active.

    `active` returns the host of the active controller, or None during an election.
    """

    def __init__(self, nemesis: Nemesis, active: Callable[[], Host | None]) -> None:
        self._nemesis = nemesis
        self._world = nemesis.world
        self._active = active
        self._source = nemesis.world.book.source("controller.active", "controllers")

    def begin(self) -> None:
        """Start injecting faults."""
        self._world.at(self._world.time_ns + NEMESIS_MS * MS, self._tick, None)

    def hosts_to_lose(self) -> Sequence[Host]:
        """Decide on the fault `controller.lost`, and return the host that it takes, if any."""
        source = self._world.book.source("controller.lost", "controllers")
        host = self._active()
        if source is None or host is None or not source.strikes():
            return ()
        return (host,)

    def _tick(self, _: None) -> None:
        if self._source is None or not self._nemesis.is_active:
            return
        self.begin()
        host = self._active()
        if host is not None and (strength := self._source.strikes()):
            self._nemesis.of(host).strike_leader(strength)
