"""Registers the simulator's workload of upgrades from the previous release, and rollbacks to it (`rollout.py`)."""

from typing import Any, Final

from rafka.sim.fault_profiles import Profile, swarm
from rafka.sim.knobs import Knob
from rafka.sim.workloads.interface import Simulation, Workload

UPGRADES: Final = Knob(
    "upgrades", "Whether the nodes change between the previous release and this one.", default=False
)
FAULTS: Final = swarm("net", "proc", "client", "loss", "part", "node", without=("node.blank",))
"""The faults of an upgrade run. Those of disks and clocks are left out: a release cannot be fixed any more."""


def _upgrade_run(seed: int, profile: Profile, *arguments: Any) -> Simulation:
    from rafka.sim.upgrade.run import ClusterUpgradeRun, LoneUpgradeRun

    run_class = LoneUpgradeRun if profile.knobs.get("nodes", 1) == 1 else ClusterUpgradeRun
    return run_class(seed, profile, *arguments)


def _missing_history() -> str | None:
    from rafka.sim.upgrade.release import missing_history

    return missing_history()


WORKLOAD: Final = Workload(
    profile=Profile("upgrade", FAULTS, flush_os=0.0, knobs={UPGRADES.name: True, "journal_bytes": 4000}),
    knobs=[UPGRADES],
    promises={
        "UP1": "Until an upgrade is finalized, the previous release can open every data directory",
        "UP2": "An upgrade is not finalized while a node has the previous release",
        "UP3": "A complete upgrade can be finalized, and every node hears of it",
        "UP4": "An upgrade leaves the journal on",
    },
    run=_upgrade_run,
    unavailable=_missing_history,
)
"""The workload's entry in the simulator: its faults, its parameters (knobs) and its invariants (promises)."""
