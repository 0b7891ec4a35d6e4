"""Registers the simulator's workload in which disks are restored under running producers (`run.py`)."""

from typing import Any, Final

from rafka.sim.fault_profiles import SURVIVABLE, Profile
from rafka.sim.knobs import Knob
from rafka.sim.workloads.interface import Simulation, Workload

RESTORES: Final = Knob(
    "restores",
    "Whether all nodes go back to a backup, with clients of their own in place of the others.",
    default=False,
)


def _restore_run(*arguments: Any) -> Simulation:
    from rafka.sim.restore.run import RestoreRun  # a run of one node does without the modules of clusters

    return RestoreRun(*arguments)


WORKLOAD: Final = Workload(
    profile=Profile("restore", SURVIVABLE, flush_os=0.0, knobs={RESTORES.name: True}),
    knobs=[RESTORES],
    promises={
        "RS1": "No producer id is given out twice, not even after a restore",
        "RS2": "A restore loses only the records that were acknowledged after its backup",
        "RS3": "A restored partition uses no leader epoch of the lost history",
    },
    run=_restore_run,
)
"""The workload's entry in the simulator: its faults, its parameters (knobs) and its invariants (promises)."""
