"""The faults, and their order for a seed. The seed fixes what is done to whom; the clocks and the kernel do the rest.

Every fault begins on a healthy cluster. Where a majority is left whole, clients must go on before it is undone.
"""

import time
from collections.abc import Callable, Sequence
from random import Random

from tests.nemesis.hosts import ALL, Hosts

Progress = Callable[[], None]
"""Waits until every client has committed more."""


class Nemesis:
    def __init__(self, cluster: Hosts, seed: int, progress: Progress, note: Callable[[str], None]) -> None:
        self._cluster, self._random, self._progress, self._note = cluster, Random(seed), progress, note

    def run(self, kinds: Sequence[str]) -> None:
        """Cause each of these faults, in a drawn order, and let the cluster recover after each."""
        for kind in self._random.sample(kinds, len(kinds)):
            self.cause(kind, self._random.sample(ALL, len(ALL)))

    def cause(self, kind: str, nodes: Sequence[int]) -> None:
        """Cause one fault, and let the cluster recover. `nodes` lists all nodes, beginning with those to strike."""
        self._note(f"{kind} {nodes}")
        getattr(self, kind)(*nodes)
        self._note("all restored")
        for node in nodes:
            self._cluster.restore(node)
        self._cluster.await_health()
        self._progress()

    def _linger(self, most_s: float) -> None:
        time.sleep(self._random.uniform(0, most_s))

    def kill(self, victim: int, *_: int) -> None:
        self._cluster.kill(victim)
        self._progress()

    def lose_host(self, victim: int, *_: int) -> None:
        self._cluster.cut_power([victim])
        self._progress()

    def pause(self, victim: int, *_: int) -> None:
        self._cluster.pause(victim)
        self._progress()

    def isolate(self, victim: int, *others: int) -> None:
        """Cut a node from the others, while clients still reach it."""
        self._cluster.deafen(victim, others)
        for other in others:
            self._cluster.deafen(other, [victim])
        self._progress()

    def unplug(self, victim: int, *_: int) -> None:
        self._cluster.unplug(victim)
        self._progress()

    def cut_link(self, one: int, other: int, _: int) -> None:
        """Cut two nodes from each other, perhaps in one direction only. The third reaches both."""
        self._cluster.deafen(one, [other])
        if self._random.random() < 0.5:
            self._cluster.deafen(other, [one])
        self._linger(12)

    def power_cut(self, first: int, second: int, _: int) -> None:
        """All lose power, and two return: together, or the second after the first has waited in vain."""
        self._cluster.cut_power(ALL)
        self._cluster.restore(first)
        self._linger(self._random.choice([0, 6]))
        self._cluster.restore(second)
        self._progress()

    def repeated_power_cut(self, *nodes: int) -> None:
        """Some return, and lose power again while they recover. Then any majority returns."""
        self._cluster.cut_power(ALL)
        returning = nodes[: self._random.randint(1, len(nodes))]
        for node in returning:
            self._cluster.restore(node)
        self._linger(8)
        self._cluster.cut_power(returning)
        for node in self._random.sample(nodes, 2):
            self._cluster.restore(node)
        self._progress()

    def overlap(self, *_: int) -> None:
        """Strike node after node without waiting for a recovery."""
        cluster = self._cluster
        for _ in range(6):
            node = self._random.choice(ALL)
            cluster.restore(node)
            self._linger(2)
            self._random.choice([cluster.kill, cluster.pause, cluster.unplug, cluster.restore])(node)
            self._linger(2)

    def rolling_restart(self, *nodes: int) -> None:
        for node in nodes:
            self._cluster.stop(node)
            self._cluster.restore(node)
            self._cluster.await_health()


WITHOUT_RESTARTS = ("pause", "isolate", "unplug", "cut_link")
KINDS = (
    *WITHOUT_RESTARTS,
    "kill",
    "lose_host",
    "power_cut",
    "repeated_power_cut",
    "overlap",
    "rolling_restart",
)
