"""The result of one simulated run."""

from typing import Any

import attrs

from rafka.core.shape import value
from rafka.sim.faults import InjectedFault
from rafka.sim.world.trace import TraceEntry


@value
class Outcome:
    """The result of a run. violation: "", or the invariant's name and details; excused: permitted losses by reason."""

    seed: int
    profile: str
    violation: str
    trace_hash: str
    events: int
    virtual_ns: int
    real_s: float
    lives: int
    fired: dict[str, int]
    decisions: list[InjectedFault]
    checked: dict[str, int]
    excused: dict[str, int]
    knobs: dict[str, object]
    levels: dict[str, int]
    history: list[dict[str, Any]]
    trace: list[TraceEntry]
    hosts: list[tuple[str, int, tuple[str, ...]]]
    """The name, number of starts and crashes of each host."""
    sites: dict[str, int]
    """The number of crash decisions at each site between two effects. A site is an effect type and a file role."""
    allowances: dict[str, int] = attrs.field(factory=dict)
    """How often the checkers used each allowance of `oracles/allowances.py`, by its name."""

    @property
    def is_ok(self) -> bool:
        """Whether the run had no violation."""
        return not self.violation
