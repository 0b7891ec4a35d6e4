"""Runs many Raft simulations in parallel processes and sums their results."""

from collections import Counter
from collections.abc import Callable, Iterable

import attrs

from rafka.sim.raft.run import RaftOutcome, run
from rafka.sim.runs.process_pool import spread


@attrs.define
class RaftTotals:
    """The totals of all runs."""

    seeds: int = 0
    events: int = 0
    virtual_ns: int = 0
    cpu_s: float = 0.0
    epochs: int = 0
    committed: int = 0
    fired: Counter[str] = attrs.field(factory=Counter)
    runs: Counter[str] = attrs.field(factory=Counter)
    """The number of runs in which each kind of fault occurred."""
    checked: Counter[str] = attrs.field(factory=Counter)
    failed: list[tuple[int, str]] = attrs.field(factory=list)
    """The seed and the violation of each failed run."""

    def add(self, outcome: RaftOutcome) -> None:
        """Count one run."""
        self.seeds += 1
        self.events += outcome.events
        self.virtual_ns += outcome.virtual_ns
        self.cpu_s += outcome.cpu_s
        self.epochs += outcome.epochs
        self.committed += outcome.committed
        self.fired.update(outcome.fired)
        self.runs.update(dict.fromkeys(outcome.fired, 1))
        self.checked.update(outcome.checked)
        if outcome.violation:
            self.failed.append((outcome.seed, outcome.violation))


def run_many(
    seeds: Iterable[int], jobs: int, time_ms: int | None, seen: Callable[[RaftOutcome], None]
) -> RaftTotals:
    """Run the seeds, and call `seen` with each result."""
    total = RaftTotals()
    tasks = [(seed, time_ms) for seed in seeds]
    for outcome in spread(_run, tasks, jobs):
        total.add(outcome)
        seen(outcome)
    return total


def _run(task: tuple[int, int | None]) -> RaftOutcome:
    seed, time_ms = task
    return run(seed, time_ms=time_ms)
