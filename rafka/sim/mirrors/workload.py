"""Registers the simulator's workload of three clusters that mirror each other (`run.py`)."""

from typing import Any, Final

from rafka.sim.chaos.sites import SITE_FAULTS
from rafka.sim.fault_profiles import ALL, DAMAGING, FAILING, LYING, REPLACING, SWARM, Profile, swarm
from rafka.sim.mirrors.knobs import DRILLS, GROUPS_AND_ACLS, MIRRORS, STEP, TIERED, WORK
from rafka.sim.workloads.interface import Simulation, Workload


def _mirror_run(*arguments: Any) -> Simulation:
    from rafka.sim.mirrors.run import MirrorRun  # a run of one node does without the modules of clusters

    return MirrorRun(*arguments)


WORKLOAD: Final = Workload(
    profile=Profile(
        "mirrors",
        swarm(*(group for group in ALL if group != "clock"), without=FAILING + DAMAGING + LYING + REPLACING)
        | dict.fromkeys(SITE_FAULTS, SWARM),
        time_ms=3000,
        flush_os=0.0,
        knobs={MIRRORS.name: True},
    ),
    knobs=[MIRRORS, STEP, DRILLS, GROUPS_AND_ACLS, WORK, TIERED],
    promises={
        "MR1": "Below its high watermark a mirror holds exactly the batches that its source has committed",
        "MR2": "A mirror never joins two histories unreported, and stops as diverged only if there are two",
        "MR3": "A mirror's log start offset follows its source's, and never passes it",
        "MR4": "Records that the source deleted before they were copied are reported with their offsets",
        "MR5": "After a failover, no producer is taken for one of the source",
        "MR6": "A copied group offset has its leader epoch, is within the mirror, and undoes no progress there",
        "MR7": "A promotion loses no record and tears no transaction",
        "MR8": "A rewind saves every record that it cuts off or hides",
        "MR9": "An exactly-once application counts each input once, across consistent failovers and drills",
        "MR10": "A drill is undone without copying a partition again, and the source does not follow it",
        "MR11": "Groups of every type follow, and none is behind after a promotion",
        "MR12": "ACLs and group settings follow the cluster that takes the writes, and no revoked ACL returns",
        "MR13": "Every job that the surviving cluster has gets its result or its dead letter there",
        "MR14": "A tiered topic serves exactly its committed records in each cluster, after every move and rewind",
        "MR15": "Without --allow-loss, a failover loses no record that a rewind has dropped only to copy it again",
    },
    run=_mirror_run,
    is_in_all=False,
)
"""The workload's entry in the simulator: its faults, its parameters (knobs) and its invariants (promises)."""
