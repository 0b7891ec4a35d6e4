"""What the nodes have used during one step, by role, and the table that shows it."""

import statistics
import time
from dataclasses import dataclass

from nodes import ClusterNode, LargeCluster

ROLES = ("active controller", "standby controller", "broker")
HEADINGS = ("step", "time", *ROLES, "all nodes")


@dataclass(frozen=True)
class Usage:
    """The CPU time that a step has taken, and the resident memory at its end."""

    cpu_s: float
    memory_mib: float


@dataclass(frozen=True)
class Row:
    """One line of the report."""

    step: str
    seconds: float
    usages: list[Usage | None]
    """The median node of each of ROLES, or None if no node has the role; then the sum of all nodes."""
    is_rate: bool
    """Whether the CPU time is shown as a share of one core."""
    remark: str

    def text(self) -> str:
        cells = [self.step, _duration(self.seconds), *map(self._cell, self.usages)]
        return table_line(cells) + (f"\n    {self.remark}" if self.remark else "")

    def _cell(self, usage: Usage | None) -> str:
        if usage is None:
            return "-"
        cpu = f"{100 * usage.cpu_s / self.seconds:.2f} %" if self.is_rate else _duration(usage.cpu_s)
        return f"{cpu} {usage.memory_mib:5.0f} MiB"


class Meter:
    """Measures a step, from the meter's creation to the call of `row`."""

    def __init__(self, cluster: LargeCluster) -> None:
        self._cluster = cluster
        self._cpu_before = {node: node.cpu_s() for node in cluster.nodes}
        self.began = time.monotonic()

    def row(
        self,
        step: str,
        *,
        repeats: int = 1,
        is_rate: bool = False,
        brokers: list[ClusterNode] | None = None,
        remark: str = "",
    ) -> Row:
        """Return the usage so far, with the times divided by `repeats`.

        `brokers` are the brokers that stand for their role; by default all do.
        """
        cluster = self._cluster
        cluster.check()
        seconds = (time.monotonic() - self.began) / repeats
        used = {
            node: Usage((node.cpu_s() - cpu_before) / repeats, node.memory_mib())
            for node, cpu_before in self._cpu_before.items()
        }
        active = cluster.active_controller()
        standbys = [node for node in cluster.controllers if node is not active]
        by_role = [
            _median([used[node] for node in nodes if node.is_running])
            for nodes in ([active], standbys, brokers or cluster.brokers)
        ]
        total = Usage(
            sum(usage.cpu_s for usage in used.values()), sum(usage.memory_mib for usage in used.values())
        )
        return Row(step, seconds, [*by_role, total], is_rate, remark)


def table_line(cells: list[str] | tuple[str, ...]) -> str:
    step, seconds, *usages = cells
    return f"{step:24}{seconds:>9}" + "".join(f"{usage:>21}" for usage in usages)


def _median(usages: list[Usage]) -> Usage | None:
    if not usages:
        return None
    return Usage(
        statistics.median(usage.cpu_s for usage in usages),
        statistics.median(usage.memory_mib for usage in usages),
    )


def _duration(seconds: float) -> str:
    return f"{seconds:.2f} s" if seconds >= 1 else f"{1000 * seconds:.1f} ms"
