"""Network partitions in the shapes that real networks are known to produce.

A shape takes the shuffled host names and returns the paths to cut. Paths are directed, so a partition can be
one-way.

Sources: Jepsen's nemeses (bridge, majorities ring), and the partial and one-way partitions of A. Alquraan et al., An
Analysis of Network-Partitioning Failures in Cloud Systems (OSDI 2018).
"""

from collections.abc import Callable, Iterable, Sequence

from rafka.core.time_units import MS
from rafka.sim.chaos.budget import FaultBudget
from rafka.sim.faults import Source
from rafka.sim.random_streams import RandomStream
from rafka.sim.world.host import Host
from rafka.sim.world.links import LinkPath
from rafka.sim.world.world import World

CUT_NS = 5_000 * MS
"""The longest partition. Most are much shorter: long enough for an election, without stopping all work."""
SWIZZLE_NS = 1_500 * MS
PartitionShape = Callable[[Sequence[str], RandomStream], list[LinkPath]]


def between(some: Iterable[str], others: Sequence[str]) -> list[LinkPath]:
    """Return the paths in both directions between two sets of names."""
    return [
        path for name in some for other in others if name != other for path in ((name, other), (other, name))
    ]


def halves(names: Sequence[str], chance: RandomStream) -> list[LinkPath]:
    """Split the hosts into two groups."""
    split = 1 + chance.below(len(names) - 1)
    return between(names[:split], names[split:])


def isolated(names: Sequence[str], _: RandomStream) -> list[LinkPath]:
    """Cut one host off in both directions."""
    return between(names[:1], names[1:])


def one_way(names: Sequence[str], chance: RandomStream) -> list[LinkPath]:
    """Cut either all inbound or all outbound paths of one host."""
    victim = names[0]
    is_deaf = chance.happens(0.5)
    return [(other, victim) if is_deaf else (victim, other) for other in names[1:]]


def half_way(names: Sequence[str], chance: RandomStream) -> list[LinkPath]:
    """Cut one direction between two groups."""
    split = 1 + chance.below(len(names) - 1)
    return [(sender, receiver) for sender in names[:split] for receiver in names[split:]]


def bridge(names: Sequence[str], _: RandomStream) -> list[LinkPath]:
    """Split the hosts into two groups, except for one host that reaches both."""
    others = names[1:]
    split = len(others) // 2
    return between(others[:split], others[split:])


def ring(names: Sequence[str], _: RandomStream) -> list[LinkPath]:
    """Give every host a different bare majority, itself included, from which it receives.

    Each host on a ring receives from equally many neighbours on both sides, or from one more after it, one-way.
    """
    count = len(names)
    before, after = (count // 2) // 2, (count // 2 + 1) // 2
    steps = range(-before, after + 1)
    open_paths = {
        (names[(position + step) % count], names[position]) for position in range(count) for step in steps
    }
    return [
        (sender, receiver)
        for sender in names
        for receiver in names
        if sender != receiver and (sender, receiver) not in open_paths
    ]


def pair(names: Sequence[str], _: RandomStream) -> list[LinkPath]:
    """Cut two hosts off from each other."""
    return between(names[:1], names[1:2])


SHAPES: dict[str, PartitionShape] = {
    "halves": halves,
    "isolate": isolated,
    "one-way": one_way,
    "half-way": half_way,
    "bridge": bridge,
    "ring": ring,
    "pair": pair,
}


class NetworkPartitions:
    """Injects network partitions into one cluster, and heals each after a while."""

    def __init__(self, world: World, chance: RandomStream, budget: FaultBudget, cluster: str) -> None:
        self._world = world
        self._hosts = list(world.clusters[cluster])
        self._chance = chance
        self._budget = budget
        self._sources: dict[str, Source] = {}
        for kind in (*SHAPES, "clients", "swizzle"):
            source = world.book.source(f"part.{kind}", cluster or "links")
            if source is not None:
                self._sources[kind] = source

    def include(self, hosts: Iterable[Host]) -> None:
        """Let the partitions divide further hosts too, such as the cluster's separate controllers."""
        self._hosts += hosts

    def tick(self, clients: Iterable[str]) -> None:
        """Decide on new partitions. `clients` holds the names under which the network knows the current clients."""
        for kind, source in self._sources.items():
            strength = source.strikes()
            if not strength or not self._budget.is_rested:
                continue
            self._budget.struck()
            chance = self._chance.fork(f"{kind} {source.count}")
            names = self._shuffled(chance)
            duration_ns = 1 + int(strength**3 * CUT_NS)
            if kind == "swizzle":
                self._swizzle(names, chance, strength)
            elif kind == "clients":
                self._keep(self._from_clients(clients, names, chance), duration_ns)
            else:
                self._keep(SHAPES[kind](names, chance), duration_ns)

    def isolate(self, name: str, strength: float) -> None:
        """Cut one host off from the others for a while."""
        others = [host.name for host in self._hosts if host.name != name]
        self._keep(between([name], others), 1 + int(strength**3 * CUT_NS))

    def _keep(self, paths: Iterable[LinkPath], duration_ns: int) -> None:
        """Cut the paths now, and heal them after a duration."""
        world = self._world
        world.at(world.time_ns + duration_ns, world.links.heal, world.links.cut(paths))

    def _shuffled(self, chance: RandomStream) -> list[str]:
        drawn = [(chance.draw(), host.name) for host in self._hosts]
        return [name for _, name in sorted(drawn)]

    def _from_clients(
        self, clients: Iterable[str], names: Sequence[str], chance: RandomStream
    ) -> list[LinkPath]:
        """Limit each client to a non-empty subset of the hosts."""
        cut = []
        for client in clients:
            kept = 1 + chance.below(len(names))
            order = sorted(names, key=lambda _: chance.draw())
            cut += between([client], order[kept:])
        return cut

    def _swizzle(self, names: Sequence[str], chance: RandomStream, strength: float) -> None:
        """Cut half of the hosts off one by one, and reconnect them in another order."""
        world = self._world
        for name in names[: (len(names) + 1) // 2]:
            begins, lasts = chance.draw(), chance.draw()
            start_ns = world.time_ns + 1 + int(begins * strength * SWIZZLE_NS)
            world.at(start_ns, self._swizzled, (name, strength * (0.2 + lasts) / 2))

    def _swizzled(self, name_and_strength: tuple[str, float]) -> None:
        self.isolate(*name_and_strength)
