"""The faults `outage.*`: a power cut of all hosts, and a host that returns as itself with less data.

After a blackout every host is silent until it starts. The hosts return in any order and at any pace, and a minority
may not return before the faults end.

Amnesia empties a host's disk or puts an older copy back, under the same directory id. It strikes at a blackout, or a
single host. The host keeps its metadata log: a voter that forgets its votes and entries is beyond what Raft tolerates.
"""

from collections.abc import Callable

from rafka.core.node.restart.incarnations import INCARNATIONS
from rafka.core.time_units import MS
from rafka.sim.chaos.nemesis import NEMESIS_MS, Nemesis
from rafka.sim.oracles.journals import replayed_copy
from rafka.sim.random_streams import RandomStream
from rafka.sim.world.broker import METADATA
from rafka.sim.world.disk import DiskCopy
from rafka.sim.world.host import Host

RETURN_NS = 4_000 * MS
"""The longest time until a host returns."""
AT_BLACKOUT = 40.0
"""The factor on the rate of amnesia at a blackout."""
COPY_SHARE = 0.05
"""The probability that a tick takes a new copy of a disk."""


class Outages:
    """Decides every NEMESIS_MS whether a blackout or an amnesia strikes.

    `may_forget` returns whether other replicas can make up for a host's disk now. `is_watched` returns whether the
    checkers follow a topic, and so can excuse its loss. `on_forget` is called with a host that has lost data, and
    with whether the loss is hidden: its disk still looks like that of its last start.
    """

    def __init__(
        self,
        nemesis: Nemesis,
        chance: RandomStream,
        may_forget: Callable[[Host], bool],
        is_watched: Callable[[str], bool],
        on_forget: Callable[[Host, bool], None],
    ) -> None:
        self._nemesis = nemesis
        self._chance = chance
        self._may_forget = may_forget
        self._is_watched = is_watched
        self._on_forget = on_forget
        self._blackout = nemesis.world.book.source("outage.blackout", "nodes")
        self._amnesia = nemesis.world.book.source("outage.amnesia", "nodes")
        self._copies: dict[tuple[Host, int], DiskCopy] = {}
        """An earlier copy of each disk, by host and the number of its disk."""

    def begin(self) -> None:
        """Start deciding, if one of the faults is enabled."""
        if self._blackout is not None or self._amnesia is not None:
            world = self._nemesis.world
            world.at(world.time_ns + NEMESIS_MS * MS, self._tick, None)

    def _tick(self, _: None) -> None:
        nemesis = self._nemesis
        if not nemesis.is_active:
            return
        self.begin()
        host = self._chance.one_of(*nemesis.world.hosts)
        if self._amnesia is not None and self._chance.happens(COPY_SHARE * len(nemesis.world.hosts)):
            self._copies[host, host.disks] = host.disk.copy()
        victim = self._chance.one_of(*nemesis.world.hosts)
        blackout = 0.0 if self._blackout is None else self._blackout.strikes()
        amnesia = 0.0 if self._amnesia is None else self._amnesia.strikes(AT_BLACKOUT if blackout else 1.0)
        forgets = bool(amnesia) and not victim.damaged and self._may_forget(victim)
        if blackout:
            self._cut_power(blackout)
        if forgets and (blackout or nemesis.of(victim).crash(power=True)):
            self._forget(victim, is_emptied=amnesia < 0.4)

    def _cut_power(self, strength: float) -> None:
        """Cut the power of all hosts, and perhaps keep a minority of them down until the faults end."""
        nemesis, world, budget = self._nemesis, self._nemesis.world, self._nemesis.budget
        nemesis.on_power_cut(strength)
        for host in world.hosts:
            if host.process is not None:
                host.crash(power=True, is_silent=True)
                down_ns = 1 + int(self._chance.draw() ** 2 * strength * RETURN_NS)
                world.at(world.time_ns + down_ns, nemesis.of(host).start, None)
        # At most `budget.most` hosts may be `dead` (down until the faults end) or `joining` (with a new disk).
        for _ in range(budget.most):
            host = self._chance.one_of(*world.hosts)
            if self._chance.happens(0.6) and len({host, *budget.dead, *budget.joining}) <= budget.most:
                budget.dead[host] = None

    def _forget(self, host: Host, *, is_emptied: bool) -> None:
        """Empty a host's disk or put an earlier copy back, but keep its current metadata log."""
        present = host.disk.copy()
        older = {} if is_emptied else self._copies.get((host, host.disks), {})
        # The file INCARNATIONS records the node's starts. If it is unchanged, the node cannot notice the loss.
        is_hidden = older.get(INCARNATIONS) == present.get(INCARNATIONS)
        if is_hidden:
            # The result mixes logs of both copies, but a journal (the logs' shared write-ahead log) fits only its own
            # copy. So each journal is first replayed into its logs.
            older, present = replayed_copy(older), replayed_copy(present)

        def stays(name: str) -> bool:
            """Return whether a file keeps its present content. No checker could excuse a hidden loss in a topic
            that it does not watch.
            """
            directory = name.partition("/")[0]
            is_log = not name.startswith(".") and "-" in directory
            is_unwatched = is_log and not self._is_watched(directory.rpartition("-")[0])
            return directory == METADATA or (is_hidden and is_unwatched)

        files = {name: data for name, data in older.items() if not stays(name)}
        host.disk.hold(files | {name: data for name, data in present.items() if stays(name)})
        self._on_forget(host, is_hidden)
