"""Judges the forks of tiered topics. Their records are judged like all others, once it is known which they have.

TI9  A fork has what its parent had when it was asked for, and keeps it whatever becomes of the parent.
"""

import attrs

from rafka.sim.oracles.ledger import Ledger, Violation
from rafka.sim.tiering.oracle import KEPT, TieringOracle


@attrs.define
class SimFork:
    """stable: the parent's last stable offset before the request. first: the offsets of the fork before any write."""

    name: str
    parent: str
    stable: int
    first: range | None = None
    is_doomed: bool = False
    """Whether its deletion was asked for."""


class ForkOracle:
    """forks: all that were asked for, by name. None of them has any retention."""

    def __init__(self, oracle: TieringOracle, ledger: Ledger) -> None:
        self.forks: dict[str, SimFork] = {}
        self._oracle = oracle
        self._ledger = ledger

    def live(self) -> list[SimFork]:
        """Return those that exist, or may yet be created."""
        return [one for one in self.forks.values() if not one.is_doomed]

    def listed(self, fork: SimFork, start: int, end: int) -> None:
        """Check the offsets that a fork's leader has told, and expect the parent's records between the first ones."""
        records = self._oracle.records
        if fork.first is None:
            fork.first = range(start, end)
            if fork.parent in records:
                self._check_first(fork, fork.first)
                records[fork.name] = {}
        if fork.name in records:
            if start != fork.first.start or end < fork.first.stop:
                raise Violation("TI9", f"{fork.name} had {fork.first}, and now has {range(start, end)}")
            records[fork.name] |= {at: one for at, one in records[fork.parent].items() if at in fork.first}

    def _check_first(self, fork: SimFork, first: range) -> None:
        """A parent that is deleted meanwhile leaves at least what was in the store: its own inheritance."""
        parent, least = self.forks.get(fork.parent), fork.stable
        start = 0 if fork.parent == KEPT else first.start
        if parent is not None and parent.first is not None:
            start, least = parent.first.start, parent.first.stop if parent.is_doomed else least
        if first.stop < least or first.start != start:
            raise Violation("TI9", f"{fork.name} has {first}, but {fork.parent} had {range(start, least)}")
        self._ledger.count("TI9")
