"""The table of workloads. A workload puts one feature under simulation (`interface.py`).

Profiles, knobs, faults, invariants, help and `--profile all` are all derived from this table. A row names the
module that has the `WORKLOAD`, and does not import it. A workload may therefore build on any kind of run and live
in a package above the simulator, and help is printed without loading the simulator.

Add rows at the end: their order affects what a seed does.
"""

from importlib import import_module
from typing import TYPE_CHECKING

from rafka.sim.faults import AIMED_KINDS, KINDS, LAYOUT_KINDS, Kind

if TYPE_CHECKING:
    from rafka.sim.knobs import Knobs
    from rafka.sim.workloads.interface import Workload

TABLE: dict[str, tuple[str, str]] = {
    "quotas": ("rafka.sim.quotas.workload", "default, under client quotas that keep changing"),
    "encryption": ("rafka.sim.encryption.workload", "encrypted topics, rotating keys and damaged bytes"),
    "audit": ("rafka.sim.audit.workload", "administrators and a reader of the audit log"),
    "share": ("rafka.sim.share.workload", "the consumers of a share group"),
    "consumer-groups": ("rafka.sim.consumer_groups.workload", "a group that mixes both consumer protocols"),
    "streams": ("rafka.sim.streams.workload", "the members of a streams group"),
    "authentication": (
        "rafka.sim.authentication.workload",
        "logins with wrong passwords and expiring tokens",
    ),
    "tenants": ("rafka.sim.tenants.workload", "two tenants that come and go"),
    "native": ("rafka.sim.native.workload", "clients of the native protocol beside Kafka's"),
    "acls": ("rafka.sim.acls.workload", "users whose rights change while they work"),
    "pipeline": ("rafka.sim.pipeline.workload", "an exactly-once application"),
    "transactions": (
        "rafka.sim.transactions.workload",
        "transactional producers and read_committed consumers",
    ),
    "receipts": ("rafka.sim.receipts.workload", "hash trees under compaction, retention and moves"),
    "space": ("rafka.sim.space.workload", "disks that fill up until files are deleted"),
    "protocol": ("rafka.sim.protocol.workload", "every API version, with valid and invalid input"),
    "restore": ("rafka.sim.restore.workload", "all nodes go back to a backup, under running producers"),
    "topologies": ("rafka.streams.simulation.workload", "the stream engine, with every kind of operator"),
    "stretch": ("rafka.sim.stretch.workload", "two sites and a witness, and the loss of a site"),
    "upgrade": ("rafka.sim.upgrade.workload", "upgrades from the previous release, and rollbacks to it"),
    "tiering": ("rafka.sim.tiering.workload", "tiered topics, with an object store that fails"),
    "erasure": ("rafka.sim.erasure.workload", "keys that are erased while replicas move and fail"),
    "mirrors": ("rafka.sim.mirrors.workload", "three clusters with mirrors, failovers and failbacks"),
    "backup": ("rafka.sim.backup.workload", "a running cluster is backed up, lost, and restored"),
    "diskless": ("rafka.sim.diskless.workload", "diskless topics that move, with an object store that fails"),
    "mixed": (
        "rafka.sim.mixed.workload",
        "several of the features above in one cluster, drawn for each seed",
    ),
    "hanging-disk": (
        "rafka.sim.hanging.workload",
        "disk operations that do not end until the disk is healed",
    ),
    "overload": (
        "rafka.sim.overload.workload",
        "more requests than a broker can take, whose work takes time",
    ),
    "store-limits": ("rafka.sim.tiering.limits", "tiered topics on small disks, and a store that throttles"),
}
"""The module and a line of help, by the name of the workload's profile."""


def workload_named(name: str) -> "Workload":
    """Return the workload of a row."""
    workload: Workload = import_module(TABLE[name][0]).WORKLOAD
    return workload


def workloads() -> list["Workload"]:
    """Return all workloads, in the order of the table."""
    return [workload_named(name) for name in TABLE]


def switched_on(knobs: "Knobs") -> list["Workload"]:
    """Return the workloads of a run, in the order of the table."""
    return [workload for workload in workloads() if knobs[workload.knobs[0]]]


def fault_kinds() -> dict[str, Kind]:
    """Return the world's kinds of faults, those of the workloads, those of racks and controllers, and the aimed ones.

    A seed draws the levels of the kinds in this order.
    """
    of_workloads = {name: kind for workload in workloads() for name, kind in workload.faults.items()}
    return {**KINDS, **of_workloads, **LAYOUT_KINDS, **AIMED_KINDS}
