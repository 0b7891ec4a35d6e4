"""Registers the simulator's workload of one cluster over two sites and a witness (`run.py`)."""

from typing import Any, Final

from rafka.sim.chaos.sites import ROUND_TRIP, SITE_FAULTS, STRANDS
from rafka.sim.fault_profiles import ALL, DAMAGING, FAILING, LYING, REPLACING, SWARM, Profile, swarm
from rafka.sim.knobs import Knob
from rafka.sim.workloads.interface import Simulation, Workload

STRETCHES: Final = Knob(
    "stretches",
    "Whether the cluster is four brokers in two sites and a witness in a third, whatever --nodes says.",
    default=False,
)


def _stretch_run(*arguments: Any) -> Simulation:
    from rafka.sim.stretch.run import StretchRun  # a run of one node does without the modules of clusters

    return StretchRun(*arguments)


WORKLOAD: Final = Workload(
    profile=Profile(
        "stretch",
        swarm(*ALL, without=FAILING + DAMAGING + LYING + REPLACING) | dict.fromkeys(SITE_FAULTS, SWARM),
        time_ms=4000,
        flush_os=0.0,
        knobs={STRETCHES.name: True},
    ),
    knobs=[STRETCHES, ROUND_TRIP, STRANDS],
    promises={
        "SI1": "An acknowledged record is on a disk in each site, unless min.insync.racks is limited",
        "SI2": "After the loss of a site, the other leads every partition and has every acknowledged record",
        "SI3": "The controller removes its limit on min.insync.racks once a lost site has caught up",
    },
    faults=SITE_FAULTS,
    run=_stretch_run,
)
"""The workload's entry in the simulator: its faults, its parameters (knobs) and its invariants (promises)."""
