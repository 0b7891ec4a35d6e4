"""Reads the state of a running cluster, and applies the liveness conditions of `liveness.py` to it.

The *core* is the set of hosts that are healthy and connected, and so must make progress. A host's `number` is its
node id. A probe is the checkers' view into one running node. `ledger.allows(allowance, when=...)` returns its
condition, and counts the use of that named exception to an invariant.
"""

from collections.abc import Callable, Sequence

from rafka.sim.chaos.budget import FaultBudget
from rafka.sim.oracles.allowances import UNREADABLE_PARTITION
from rafka.sim.oracles.cluster_ledger import ClusterLedger
from rafka.sim.oracles.liveness import unmet, wrong_clocks
from rafka.sim.oracles.monitor import ClusterMonitor
from rafka.sim.oracles.node_probe import partition_states
from rafka.sim.oracles.views import PartitionView
from rafka.sim.world.cluster import is_serving, newest_image
from rafka.sim.world.host import Host


class ClusterLiveness:
    """The checker of a cluster's progress, which a run polls. `is_watched` selects the topics to check."""

    def __init__(
        self,
        ledger: ClusterLedger,
        monitor: ClusterMonitor,
        budget: FaultBudget,
        is_watched: Callable[[str], bool],
    ) -> None:
        self._ledger = ledger
        self._monitor = monitor
        self._budget = budget
        self._is_watched = is_watched
        self._ends_to_commit: dict[tuple[str, int], int] = {}
        """By partition and leader epoch, the leader's log end at the first poll. It must become committed."""

    def reset_ends(self) -> None:
        """Make the next poll require that all that the leaders have by then is committed."""
        self._ends_to_commit.clear()

    def unmet(self, core: list[Host], quorum_leaders: Sequence[int], clock_hosts: list[Host]) -> list[str]:
        """Return the conditions that the core does not meet yet.

        `quorum_leaders` has the ids of the active controllers. `clock_hosts` has the hosts among whose clocks the
        controller seeks a majority; clocks are checked only if the core is the whole cluster.
        """
        problems = self._unready_hosts(core) or self._unmet_in_metadata(core, quorum_leaders)
        if problems or len(core) != len(self._ledger.hosts):
            return problems
        return self._wrong_clocks(clock_hosts)

    def _unready_hosts(self, core: list[Host]) -> list[str]:
        """Report the hosts that are still starting, or have not rejoined after a disk replacement."""
        problems = [f"LV5: {host.name} does not serve" for host in core if not is_serving(host)]
        return problems + [f"LV5: {host.name} does not vote" for host in core if host in self._budget.joining]

    def _unmet_in_metadata(self, core: list[Host], quorum_leaders: Sequence[int]) -> list[str]:
        """Check the quorum, the brokers and the partitions, going by the core's newest metadata."""
        image = newest_image(core)
        core_ids = frozenset(host.number for host in core)
        fenced_ids = frozenset(broker.node_id for broker in image.brokers.values() if broker.fenced)
        replica_views = {
            node_id: {view.key: view for view in map(probe.view, probe.shown())}
            for node_id, probe in self._monitor.probes.items()
        }
        servable_states = [
            state
            for state in partition_states(image, self._is_watched)
            if not self._ledger.allows(UNREADABLE_PARTITION, when=not self._can_be_served(state, core_ids))
        ]
        return unmet(
            core_ids,
            servable_states,
            replica_views,
            fenced_ids,
            quorum_leaders,
            self._ends_to_commit,
            self._monitor.replication.can_lead,
            self._ledger.allowances,
        )

    def _can_be_served(self, state: PartitionView, core_ids: frozenset[int]) -> bool:
        """Return whether the core can still serve a partition despite its corrupt replicas."""
        replication = self._monitor.replication
        corrupt_ids = self._ledger.corrupt_nodes(state.key)
        # By itself, the replication oracle learns of corruption only when a replica changes or stops.
        for node_id in state.replicas:
            replication.partition(state.key).replica(node_id).is_corrupt = node_id in corrupt_ids
        eligible_ids = core_ids.intersection(state.elr)
        if state.leader >= 0 or not eligible_ids:
            # A corrupt leader hands the partition over to a sound eligible replica.
            has_sound_successor = bool(eligible_ids - corrupt_ids)
            return not self._ledger.has_corrupt_leader(state) or has_sound_successor
        # There is no leader. An eligible replica can take over unless corruption keeps its log offline.
        has_candidate = any(
            node_id not in corrupt_ids or not self._monitor.probes[node_id].is_offline(state.key)
            for node_id in eligible_ids
        )
        return has_candidate or replication.can_lead(state, core_ids)

    def _wrong_clocks(self, clock_hosts: list[Host]) -> list[str]:
        """Report the nodes whose time is wrong even after the correction that they get from the controller."""
        clocks = {host.number: host.process.now.wall for host in clock_hosts if host.process is not None}
        corrected_clocks = {}
        for node_id, probe in self._monitor.probes.items():
            assert probe.node.member is not None
            corrected_clocks[node_id] = clocks[node_id] + probe.node.member.clock.correction_ms
        return wrong_clocks(clocks, corrected_clocks)
