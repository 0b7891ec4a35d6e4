"""Checks simulated forks. A fork is a new topic that begins with the records of a tiered topic, its parent.

    TI9  A fork has what its parent had when it was requested, and keeps it whatever becomes of the parent.

Once it is known which offsets a fork has inherited, `oracle.py` checks its records like all others.
"""

import attrs

from rafka.sim.oracles.ledger import Ledger, Violation
from rafka.sim.tiering.oracle import KEPT, TieringOracle


@attrs.define
class SimFork:
    """A fork that a client has requested."""

    name: str
    parent: str
    stable: int
    """The parent's last stable offset before the request."""
    first: range | None = None
    """The fork's offsets before any write to it, or None until they have been listed."""
    is_doomed: bool = False
    """Whether its deletion was asked for."""


class ForkOracle:
    """Checks the offset ranges of a run's forks. None of the forks has any retention."""

    def __init__(self, oracle: TieringOracle, ledger: Ledger) -> None:
        self.forks: dict[str, SimFork] = {}
        """All forks that were requested, by name."""
        self._oracle = oracle
        self._ledger = ledger

    def live(self) -> list[SimFork]:
        """Return the forks that exist, or may yet be created."""
        return [fork for fork in self.forks.values() if not fork.is_doomed]

    def listed(self, fork: SimFork, start: int, end: int) -> None:
        """Check the start and end that a fork's leader has reported, and expect the parent's records in the fork."""
        records = self._oracle.records
        if fork.first is None:
            fork.first = range(start, end)
            if fork.parent in records:
                self._check_first(fork, fork.first)
                records[fork.name] = {}
        if fork.name in records:
            if start != fork.first.start or end < fork.first.stop:
                raise Violation("TI9", f"{fork.name} had {fork.first}, and now has {range(start, end)}")
            records[fork.name] |= {
                offset: record for offset, record in records[fork.parent].items() if offset in fork.first
            }

    def _check_first(self, fork: SimFork, first: range) -> None:
        """Check the offsets that a fork has inherited.

        If the parent is a fork that is deleted meanwhile, only what the parent itself inherited must be there.
        """
        parent, min_end = self.forks.get(fork.parent), fork.stable
        start = 0 if fork.parent == KEPT else first.start
        # A fork of a fork starts where its parent's inherited offsets do.
        if parent is not None and parent.first is not None:
            start, min_end = parent.first.start, parent.first.stop if parent.is_doomed else min_end
        if first.stop < min_end or first.start != start:
            raise Violation("TI9", f"{fork.name} has {first}, but {fork.parent} had {range(start, min_end)}")
        self._ledger.count("TI9")
