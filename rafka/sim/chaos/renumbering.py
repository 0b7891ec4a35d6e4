"""The fault `operator.renumber`: all hosts lose power, and return with other addresses.

They move to a new subnet, where nobody answers at the old addresses, or they take each other's addresses. Their
settings name the new addresses, and their disks the old ones. Clients know the hosts by name.
"""

from collections.abc import Callable

from rafka.core.time_units import MS
from rafka.sim.chaos.nemesis import NEMESIS_MS, Nemesis


class Renumbering:
    """Decides every NEMESIS_MS whether the hosts get new addresses.

    `on_change` is called while the hosts are down, once they have their new addresses.
    """

    def __init__(self, nemesis: Nemesis, on_change: Callable[[], None]) -> None:
        self._nemesis = nemesis
        self._on_change = on_change
        self._source = nemesis.world.book.source("operator.renumber", "nodes")
        self._subnet = 0

    def begin(self) -> None:
        """Start deciding, if the fault is enabled."""
        if self._source is not None:
            world = self._nemesis.world
            world.at(world.time_ns + NEMESIS_MS * MS, self._tick, None)

    def _tick(self, _: None) -> None:
        nemesis, world = self._nemesis, self._nemesis.world
        assert self._source is not None
        if not nemesis.is_active:
            return
        self.begin()
        strength = self._source.strikes()
        if not strength or nemesis.budget.joining:
            return
        nemesis.fail_power_of_all(strength)
        addresses = [host.address for host in world.hosts]
        if strength < 0.3:
            world.renumber([*addresses[1:], addresses[0]])
        else:
            self._subnet += 1
            world.renumber([f"10.0.{self._subnet}.{host.number}" for host in world.hosts])
        self._on_change()
