"""Checks the invariants of a simulated consumer group, using only the responses that its members get.

    CG1  no partition has two owners, whichever protocols they speak
    CG2  a member is not forgotten before its session has timed out
    CG3  a member cannot commit with an old epoch for a partition that another member has owned since

A member that was removed consumes until it learns so, and a deposed coordinator still answers heartbeats. Ownership
is therefore checked only during a lease: half a session timeout that starts at a heartbeat, and is confirmed by a
commit on the same connection. An unanswered request may arrive at any time, and release the partitions that it does
not report.

Committed offsets are checked elsewhere, by the run's ledger.
"""

from typing import Final

import attrs

from rafka.core.time_units import MS
from rafka.sim.clients.consumer import ReadPartition
from rafka.sim.clients.shared_state import SharedState
from rafka.sim.oracles.allowances import DEPOSED_COORDINATOR, UNSYNCED_ASSIGNMENTS
from rafka.sim.oracles.ledger import Violation

CONSUMER_SESSION_MS: Final = 1500
_LEASE_NS: Final = CONSUMER_SESSION_MS * MS // 2


@attrs.define(eq=False)
class PartitionLease:
    """The partitions that the coordinator must keep for a member, or for an instance id."""

    holder: str
    partitions: frozenset[ReadPartition] = frozenset()
    end_ns: int = 0
    unanswered: list[frozenset[ReadPartition]] = attrs.field(factory=list)
    """What the holder owned when it sent each request that has no response."""


@attrs.define(eq=False)
class OwnershipOracle:
    """The checks of one group. Each raises Violation."""

    shared: SharedState
    owners: dict[ReadPartition, PartitionLease] = attrs.field(factory=dict)
    """The last lease of each partition."""

    def renew(self, lease: PartitionLease, owned: frozenset[ReadPartition], since_ns: int) -> None:
        """Start a lease at the time when a heartbeat was sent, and check it against the others."""
        lease.partitions, lease.end_ns = owned.intersection(*lease.unanswered), since_ns + _LEASE_NS
        if self.shared.knobs.nodes == 1:  # the member is still known; `forgotten` checks the other outcome
            self.shared.ledger.count("CG2")
        for partition in sorted(self.leased(lease)):
            self.shared.ledger.count("CG1")
            other = self.owners.get(partition, lease)
            if other is not lease and partition in self.leased(other):
                raise Violation("CG1", f"{other.holder} and {lease.holder} both own {partition}")
            self.owners[partition] = lease

    def leased(self, lease: PartitionLease) -> frozenset[ReadPartition]:
        """Return the partitions of a lease, or none if it has ended."""
        shared = self.shared
        is_running = shared.clock.time_ns < lease.end_ns
        is_valid = is_running and not shared.ledger.allows(UNSYNCED_ASSIGNMENTS, when=shared.knobs.flush_os)
        return lease.partitions if is_valid else frozenset()

    def forgotten(self, lease: PartitionLease) -> None:
        """Check that a member may be unknown. In a cluster, a deposed coordinator may never have known it."""
        is_cluster = self.shared.knobs.nodes > 1
        if self.leased(lease) and not self.shared.ledger.allows(DEPOSED_COORDINATOR, when=is_cluster):
            raise Violation("CG2", f"{lease.holder} is unknown in the middle of its session")

    def stale_commit(self, lease: PartitionLease, partition: ReadPartition, *, is_accepted: bool) -> None:
        """Check the outcome of a commit by a former owner."""
        self.shared.ledger.count("CG3")
        if is_accepted:
            raise Violation("CG3", f"{lease.holder} committed for {partition} after it had lost it")
