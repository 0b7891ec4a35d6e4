"""Decides when a host of a cluster may lose the content of its disk, and tells the checkers when it has.

There are two such faults:

- Replacement (`node.blank`) gives a host an empty disk with a new directory id. The host is then *joining*: it counts
  as faulty until its broker has registered the new directory and, if it is a controller, until it votes again.
- Amnesia (`outages.py`) empties a disk or puts an older copy back, under the same directory id.

The fault budget limits how many hosts are faulty at once, and holds the joining ones. A host's `number` is its node id.
"""

from collections.abc import Callable

from rafka.core.node.node import Node
from rafka.core.types import Uuid
from rafka.sim.chaos.budget import FaultBudget, minority
from rafka.sim.oracles.cluster_ledger import ClusterLedger
from rafka.sim.random_streams import RandomStream
from rafka.sim.world.cluster import is_serving, newest_image
from rafka.sim.world.host import Host
from rafka.sim.world.quorum_members import QuorumMembers


class DiskLosses:
    """The rules and the bookkeeping for the lost disks of one run.

    `voters` returns the hosts that form the metadata quorum. `corruptible_id` is the only node whose files may be
    corrupted, if any. `is_beyond_budget` says that the run injects more faults than a cluster tolerates.
    """

    def __init__(
        self,
        ledger: ClusterLedger,
        budget: FaultBudget,
        members: QuorumMembers,
        voters: Callable[[], list[Host]],
        chance: RandomStream,
        *,
        corruptible_id: int | None,
        is_beyond_budget: bool,
    ) -> None:
        self._ledger = ledger
        self._budget = budget
        self._members = members
        self._voters = voters
        self._chance = chance
        self._corruptible_id = corruptible_id
        self._is_beyond_budget = is_beyond_budget

    # ---- replacement ---------------------------------------------------------------------------------

    def may_replace(self, host: Host) -> bool:
        """Return whether a host's disk may be wiped now.

        Every replicated partition that the host could lead needs another member of its ISR or ELR (the eligible
        leader replicas) that is serving and whose disk cannot be corrupted. A run beyond the fault budget only
        requires that a majority keeps its votes.
        """
        hosts = self._ledger.hosts
        if self._is_beyond_budget:
            return len({host, *self._budget.joining}) <= minority(len(hosts))
        others = [other for other in hosts if other is not host and is_serving(other)]
        if not others:
            return False
        image = newest_image(others)
        active_ids = {other.number for other in others if image.brokers[other.number].is_active}
        healthy_ids = active_ids - {self._corruptible_id}
        eligible_sets = [
            {*partition.isr, *partition.elr}
            for topic in image.topics.values()
            for partition in topic.partitions
            if len(partition.replicas) > 1
        ]
        return all(host.number not in node_ids or node_ids & healthy_ids for node_ids in eligible_sets)

    def on_replace(self, host: Host) -> None:
        """Record a disk replacement: the node becomes a new replica of the metadata log, without a vote."""
        directory_id = Uuid(self._chance.fork(f"{host.name} disk {host.disks}").bytes(16))
        self._members.change_directory(host.number, directory_id)
        self._budget.joining[host] = None
        self._ledger.has_lost_files = True
        self._ledger.replication.replaced(host.number)

    def joining_voter_ids(self) -> list[int]:
        """Return the ids of the controllers whose disk was replaced and that are still joining."""
        return [host.number for host in self._budget.joining if host in self._voters()]

    def update_joining(self, quorum_leader: Node) -> None:
        """Count a host as healthy once its broker's new directory is committed, and its vote if it is a controller."""
        raft = quorum_leader.quorum.raft
        has_uncommitted_voters = raft.log.voters.latest_offset >= raft.high_watermark
        if has_uncommitted_voters:
            return
        for host in list(self._budget.joining):
            key = self._members.replicas[host.number].key
            is_voter = host in self._voters()
            lacks_vote = is_voter and not raft.voters.has(key)
            if not lacks_vote and key.directory_id in quorum_leader.image.brokers[key.id].directories:
                del self._budget.joining[host]
                self._ledger.count("voters replaced" if is_voter else "brokers replaced")

    # ---- amnesia -------------------------------------------------------------------------------------

    def may_forget(self, host: Host) -> bool:
        """Return whether a host may restart with an empty or older disk under the same directory id."""
        return is_serving(host) and self.may_replace(host)

    def on_forget(self, host: Host, is_hidden: bool) -> None:
        """Tell the checkers that a host lost data. `is_hidden` means that its disk looks as at its last start."""
        self._ledger.has_lost_files = True
        self._ledger.replication.replaced(host.number, is_new=False, is_hidden=is_hidden)
