"""Registers the simulator's workload in which a running cluster is backed up and restored (`run.py`)."""

from typing import Any, Final

from rafka.sim.acls.workload import BROKER_SETTINGS as ACL_SETTINGS
from rafka.sim.fault_profiles import SURVIVABLE, SWARM, Profile
from rafka.sim.knobs import Knob
from rafka.sim.share.workload import BROKER_SETTINGS as SHARE_SETTINGS
from rafka.sim.tiering.workload import BROKER_SETTINGS
from rafka.sim.workloads.interface import Simulation, Workload
from rafka.sim.world.store import STORE_FAULTS

BACKS_UP: Final = Knob(
    "backs_up",
    "Whether the cluster is backed up, lost and restored, with clients of its own in place of the others.",
    default=False,
)


def _backup_run(*arguments: Any) -> Simulation:
    from rafka.sim.backup.run import BackupRun  # a run of one node does without the modules of clusters

    return BackupRun(*arguments)


WORKLOAD: Final = Workload(
    profile=Profile(
        "backup",
        {**SURVIVABLE, **dict.fromkeys(STORE_FAULTS, SWARM)},
        flush_os=0.0,
        knobs={BACKS_UP.name: True},
    ),
    knobs=[BACKS_UP],
    promises={
        "BK1": "A restore point has each transaction whole or not at all",
        "BK2": "A restore point has all that was acknowledged before it was cut, at its offsets",
        "BK3": "A compacted topic in a restore point has the value of each key at that point",
        "BK4": "A restore point has the records that a group of any kind has passed, and the schemas of its records",
        "BK5": "Every listed restore point can be restored, and expiry leaves those of the retention time",
        "BK6": "A healthy cluster gets restore points, and expired chains and unused segments are deleted",
        "BK7": "A restored cluster changes no object of its origin",
        "BK8": "A restored cluster serves its tiered records, and needs the backup only while it has a pin",
        "BK9": "An exactly-once application has one result for each record that it has passed, also after a restore",
        "BK10": "Created and deleted ACLs reach the restore points",
        "BK11": "Groups of every kind, and an exactly-once application, continue in a restored cluster",
        "BK12": "A restore point has the result of every job that its share group has finished",
    },
    settings=BROKER_SETTINGS | ACL_SETTINGS | SHARE_SETTINGS,
    run=_backup_run,
    is_in_all=False,
)
"""The workload's entry in the simulator: its faults, its parameters (knobs) and its invariants (promises)."""
