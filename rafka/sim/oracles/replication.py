"""The oracle (checker) of replicated partitions, which runs after each turn of each simulated node's event loop.

    IS1   the ISR has only replicas, includes the leader, and has no fenced or stopping broker, which would stall
          commits; the ELR is disjoint from the ISR, and is empty unless the ISR is too small; added replicas are in
          sync when a reassignment ends
    IS2   a leader epoch has one leader; a partition epoch has one state, and grows
    IS3   every member of the committed ISR has the same records below any leader's high watermark
    IS4   a leader counts every member of the ISR in the metadata that it uses
    IS5   every member of the ISR or ELR has all records that were ever committed
    IS6   logs are identical below the high watermark
    IS7   a high watermark is within the log, and never falls under one leader; it rises only while enough replicas
          are in sync, or to an offset that all replicas have reached
    IS8   a consumed record is committed, and never changes
    IS9   an acknowledged record is on the required number of disks, and always on at least one
    IS12  leader epochs start at rising offsets that match the batches; a leader knows the start of its own epoch
    IS14  a follower keeps a copy of truncated records that it has known to be committed

The oracle sees the logs of all nodes at once, so it knows the committed offset before any node does. Its inputs are
views, plain copies of the nodes' state (`views.py`). A partition is excused from the checks once it has lost
records in one of the ways that docs/reference/guarantees.md names:

    every holder's disk lacks committed records
    a replica with a hidden loss is elected while no complete holder can be asked
    its topic allows unclean elections, and has had one

A holder is a replica without which nothing can have been committed (`holders.py`). A loss is hidden if the node
cannot tell from its disk that it has lost data. A replica that a fault may have shortened `has_lost` until its
broker registers again, and `is_doubtful` until it joins the ISR again.

The views of the offsets topic have no batches, because each replica compacts by itself. Its replicas are compared
by their ends alone.
"""

from collections.abc import Callable, Collection, Iterable, Mapping

from rafka.core.shape import evolve, field, mutable
from rafka.sim.oracles.allowances import (
    ALL_HOLDERS_LOST,
    CORRUPT_REPLICA,
    HIDDEN_LOSS,
    REPLICA_AFTER_LOSS,
    UNCLEAN_ELECTION,
    Allowance,
    AllowanceUses,
)
from rafka.sim.oracles.holders import can_lead, holders, spare
from rafka.sim.oracles.ledger import Violation
from rafka.sim.oracles.views import (
    LEADER,
    NO_LEADER,
    SOLE,
    BatchView,
    PartitionView,
    ReplicaView,
    TrackedReplica,
)


@mutable
class _Partition:
    """The oracle's state of one partition."""

    key: str
    state: PartitionView | None = None
    replicas: dict[int, TrackedReplica] = field(factory=dict)
    committed: int = 0
    """The true high watermark: the highest that any leader has had."""
    content: dict[int, BatchView] = field(factory=dict)
    """The committed batches, by base offset."""
    leaders: dict[int, int] = field(factory=dict)
    """Leader epoch → leader."""
    last: BatchView | None = None
    """The newest batch that is committed."""
    acked: int = 0
    """The end offset of the records acknowledged with acks=all."""
    read: dict[int, str] = field(factory=dict)
    """The content that consumers have read at each offset."""
    allowance: Allowance | None = None
    """The reason for which the partition may have lost committed records; None while it may not."""

    @property
    def is_excused(self) -> bool:
        """Whether the partition may have lost committed records."""
        return self.allowance is not None

    def replica(self, node_id: int) -> TrackedReplica:
        """Return the oracle's state of one replica."""
        replica = self.replicas.get(node_id)
        if replica is None:
            replica = self.replicas[node_id] = TrackedReplica(node_id)
        return replica

    def differs(self, node_id: int) -> str:
        """Describe a replica's batch at the offset of the newest committed batch; "" if they are the same.

        If they are the same, all earlier batches are too, because an epoch has one log.
        """
        replica, last = self.replica(node_id), self.last
        if last is None or replica.view is None or last.base < replica.view.log_start:
            return ""
        if replica.has_lost or not replica.view.is_intact:
            return ""
        replica_batch = replica.batches.get(last.base)
        return "" if replica_batch == last else f"{replica_batch}, where {last} is committed"

    def has_less(self, replica: TrackedReplica) -> bool:
        """Return whether a fault has taken committed records from a replica's disk."""
        is_wrong = replica.end < self.committed or replica.is_corrupt or bool(self.differs(replica.node_id))
        return replica.is_doubtful and is_wrong

    def had(self, replica: TrackedReplica, end: int) -> bool:
        """Return whether a replica had the committed records below an offset until a fault took them.

        The commit may come after the fault, because a leader counts a follower's last fetch.
        `gone_end` is the committed end that the replica had at the fault, and `dropped` has its former batches.
        """
        lost = replica.dropped.values() if replica.is_doubtful else ()
        return replica.gone_end >= end or any(
            batch.end >= end and self.content.get(batch.base) == batch for batch in lost
        )

    def holders(self) -> list[TrackedReplica]:
        """Return the replicas without which nothing can have been committed."""
        return [] if self.state is None else holders(self.replicas.values(), self.state)


class ReplicationOracle:
    """The checker of the invariants of all replicated partitions of a run.

    `is_durable` says whether acknowledged records are synced. Otherwise a crash can remove committed records from a
    replica, and a disk replacement always does. A holder is a replica without which nothing can have been
    committed. While a holder has the records, a complete replica must lead (KIP-966), and a restarted broker must
    not pass for its earlier run (KIP-903).
    """

    def __init__(self, *, is_durable: bool = True) -> None:
        self.counts: dict[str, int] = {}
        self.allowances = AllowanceUses()
        self.fenced: frozenset[int] = frozenset()
        self.leaving: frozenset[int] = frozenset()
        self.on_acknowledged: Callable[[str, int], None] = lambda *_: None
        """A further check of each acknowledgement, with its partition and end offset."""
        self._is_durable = is_durable
        self._partitions: dict[str, _Partition] = {}

    def partition(self, key: str) -> _Partition:
        """Return a partition."""
        partition = self._partitions.get(key)
        if partition is None:
            partition = self._partitions[key] = _Partition(key)
        return partition

    def excuse(self, key: str, allowance: Allowance = ALL_HOLDERS_LOST) -> None:
        """Permit lost or changed records in a partition from now on.

        An allowance is a named reason for that (`allowances.py`). The first one stays the partition's reason.
        """
        partition = self.partition(key)
        if self.allowances.allows(allowance, when=partition.allowance is None):
            partition.allowance = allowance

    def can_lead(self, state: PartitionView, core: frozenset[int]) -> bool:
        """Return whether the healthy nodes in `core` have the disks that it takes to lead a partition."""
        replicas = [self.partition(state.key).replica(node_id) for node_id in state.replicas]
        return can_lead(replicas, state, core, is_durable=self._is_durable)

    def failed(self, node_id: int, key: str | None = None) -> None:
        """Record that a disk has refused a write of a partition, or one that all depend on."""
        for partition in self._partitions.values() if key is None else [self.partition(key)]:
            partition.replica(node_id).has_failed = True

    def out_of_sync_ends(self, key: str) -> list[int]:
        """Return the log ends of a partition's out-of-sync replicas."""
        partition = self.partition(key)
        if partition.state is None:
            return []
        isr = partition.state.isr
        return [replica.end for replica in partition.replicas.values() if replica.node_id not in isr]

    def has_former_leader(self, key: str) -> bool:
        """Return whether a deposed leader still acts as leader. It can report stale end offsets."""
        partition = self.partition(key)
        views = [replica.view for replica in partition.replicas.values()]
        return partition.state is not None and any(
            view is not None and view.role == LEADER and view.leader_epoch < partition.state.leader_epoch
            for view in views
        )

    def _count(self, rule: str) -> None:
        self.counts[rule] = self.counts.get(rule, 0) + 1

    # ---- committed metadata --------------------------------------------------------------------------

    def committed(
        self, states: Iterable[PartitionView], fenced: frozenset[int], leaving: frozenset[int] = frozenset()
    ) -> None:
        """Check the changes of one committed metadata batch. Call it once per batch, in log order.

        `fenced` has the brokers that are fenced after the batch, and `leaving` those in controlled shutdown.
        """
        self.fenced, self.leaving = fenced, leaving
        for state in states:
            self._take(state)
        for partition in self._partitions.values():
            if partition.state is not None and (fenced | leaving).intersection(partition.state.isr):
                self._check_state(partition.state)

    def _take(self, state: PartitionView) -> None:
        """Check a partition's new committed state against the previous one, and record it."""
        partition = self.partition(state.key)
        previous = partition.state
        self._check_state(state)
        self._count("IS2")
        if (
            previous is not None
            and state.partition_epoch <= previous.partition_epoch
            and state != _ruled(previous, state)
        ):
            raise Violation(
                "IS2",
                f"{state.key}: partition epoch {state.partition_epoch} is reused for another state",
            )
        if previous is not None and state.leader_epoch < previous.leader_epoch:
            raise Violation(
                "IS2", f"{state.key}: leader epoch {state.leader_epoch} comes after {previous.leader_epoch}"
            )
        if state.leader != NO_LEADER:
            self._leads(partition, state.leader, state.leader_epoch)
        if previous is not None and state.partition_epoch == previous.partition_epoch + 1:
            self._check_reassignment(previous, state)
        for node_id in state.replicas:
            if previous is not None and node_id not in previous.replicas:
                partition.replica(node_id).added_in = state.partition_epoch
        partition.state = state
        if state.is_unclean and state.allows_unclean:
            self.excuse(state.key, UNCLEAN_ELECTION)
        elif self._hides_loss(partition, state):
            self.excuse(state.key, HIDDEN_LOSS)
        self._excuse_if_all_lost(partition)
        for replica in map(partition.replica, state.isr):
            replica.member_in = state.partition_epoch
            has_joined_isr = previous is not None and replica.node_id not in previous.isr
            if has_joined_isr and not replica.has_lost:
                # The replica has caught up, so the faults that it has suffered no longer matter.
                replica.is_doubtful = replica.is_hidden = replica.has_failed = replica.has_new_disk = False
        self._check_electable(partition)

    def _hides_loss(self, partition: _Partition, state: PartitionView) -> bool:
        """Return whether the leader has a hidden loss, and no holder that would have shown it could be asked."""
        leader = partition.replicas.get(state.leader)
        if leader is None or leader.has_lost or not (leader.is_hidden and partition.has_less(leader)):
            return False
        for holder in partition.holders():
            is_unavailable = holder.has_failed or holder.node_id in self.fenced | self.leaving
            if partition.has_less(holder) or is_unavailable:
                continue
            knows_previous_epoch = (
                holder.view is not None and holder.view.leader_epoch >= state.leader_epoch - 1
            )
            if holder.is_up and knows_previous_epoch:
                return False
        return True

    def _check_reassignment(self, before: PartitionView, after: PartitionView) -> None:
        """Check that the added replicas are in sync when a reassignment ends."""
        missing = [
            node_id for node_id in before.adding if node_id in after.replicas and node_id not in after.isr
        ]
        if missing and not after.is_moving:
            raise Violation("IS1", f"{after.key}: the move is over, and {missing} are not in sync")

    def _check_state(self, state: PartitionView) -> None:
        self._count("IS1")
        isr, elr = set(state.isr), set(state.elr)
        problem = ""
        if not isr <= set(state.replicas):
            problem = f"the ISR {state.isr} is not within the replicas {state.replicas}"
        elif state.leader not in (NO_LEADER, *state.isr):
            problem = f"the leader {state.leader} is not in the ISR {state.isr}"
        elif isr & elr:
            problem = f"{sorted(isr & elr)} are in both the ISR and the ELR"
        elif elr and state.is_enough(isr):
            problem = f"{state.elr} are eligible, and {len(isr)} of at least {state.min_isr} are in sync"
        elif self.fenced & isr and len(isr) > 1:
            problem = f"{sorted(self.fenced & isr)} are fenced, and in sync"
        elif self.leaving & isr and len(isr) > 1:
            problem = f"{sorted(self.leaving & isr)} are about to stop, and in sync"
        if problem:
            raise Violation("IS1", f"{state.key}: {problem}")

    def _leads(self, partition: _Partition, node_id: int, epoch: int) -> None:
        """Record the leader of an epoch, and check that no other node has led in it."""
        other = partition.leaders.setdefault(epoch, node_id)
        if other != node_id:
            raise Violation("IS2", f"{partition.key}: {other} and {node_id} lead in epoch {epoch}")

    def _check_electable(self, partition: _Partition) -> None:
        """Check that every electable replica has all committed records."""
        state = partition.state
        if state is None or partition.is_excused:
            return
        self._count("IS5")
        for node_id in (*state.isr, *state.elr):
            if partition.replica(node_id).has_lost:
                continue
            end = partition.replica(node_id).end
            if end < partition.committed:
                raise Violation(
                    "IS5",
                    f"{state.key}: {node_id} may lead but ends at {end}, below the committed {partition.committed}",
                )
            difference = partition.differs(node_id)
            if difference:
                raise Violation("IS5", f"{state.key}: {node_id} may lead and has {difference}")

    # ---- nodes ---------------------------------------------------------------------------------------

    def saw(self, node_id: int, view: ReplicaView) -> None:
        """Check a node's view of a replica after one of its turns."""
        partition = self.partition(view.key)
        replica = partition.replica(node_id)
        former = replica.view if replica.is_up else None
        if former is None and not view.is_intact and view.log_end < replica.end:
            # The node has restarted with a corrupt log that is shorter than `stopped` found it.
            _doubt(partition, replica, is_hidden=True)
        self._take_batches(replica, view)
        replica.is_up = True
        replica.view = view
        replica.is_corrupt = self.allowances.allows(CORRUPT_REPLICA, when=not view.is_intact)
        self._check_copy(replica, view)
        if replica.is_doubtful:
            self._excuse_if_all_lost(partition)
        self._check_epochs(node_id, view, replica)
        if view.high_watermark > view.log_end:
            raise Violation(
                "IS7", f"{view.key}: {node_id} has committed {view.high_watermark} of {view.log_end}"
            )
        if view.role in (LEADER, SOLE):
            self._led(partition, node_id, view, former)
        elif former is not None and view.log_end < former.log_end:
            self._was_cut(partition, node_id)
        self._check_committed_batches(partition, replica, view)

    def _check_copy(self, replica: TrackedReplica, view: ReplicaView) -> None:
        """Check that a follower has not discarded records that it knew to be committed (IS14)."""
        if view.is_cut_without_copy and view.log_end < replica.known_end:
            raise Violation(
                "IS14",
                f"{view.key}: {replica.node_id} discards the committed {view.log_end} to {replica.known_end}",
            )
        replica.known_end = min(max(replica.known_end, view.high_watermark), view.log_end)

    def stopped(self, node_id: int, durable: Mapping[str, int], lied: Collection[str] = ()) -> None:
        """Check a node's logs after a stop or a crash.

        `durable` has the surviving end offset of each partition, and `lied` the partitions that may have lost data
        despite a sync.
        """
        # Without syncs, any log of the node may have lost data.
        for key in () if self._is_durable else durable:
            self._lose(self.partition(key), node_id)
        for key in lied:
            self._lose(self.partition(key), node_id, is_hidden=True)
            self.partition(key).replica(node_id).is_corrupt = key not in durable
        for key, end in durable.items():
            partition = self.partition(key)
            replica = partition.replica(node_id)
            if replica.view is not None:
                replica.view = evolve(replica.view, durable_end=end)
        for partition in self._partitions.values():
            tracked = partition.replicas.get(node_id)
            if tracked is not None and tracked.is_up:
                tracked.is_up = False
                tracked.checked = 0
                if tracked.view is not None:
                    tracked.batches = {
                        base: batch for base, batch in tracked.batches.items() if batch.end <= tracked.end
                    }
                if tracked.has_lost:
                    self._excuse_if_all_lost(partition)
                self._check_copies(partition)

    def registered(self, node_id: int) -> None:
        """Record a broker's new registration. Later metadata refers to this incarnation."""
        for partition in self._partitions.values():
            partition.replica(node_id).has_lost = False

    def _excuse_if_all_lost(self, partition: _Partition) -> None:
        """Excuse a partition if every holder with a working disk has lost committed records."""
        partition_holders = partition.holders()
        if any(map(partition.has_less, partition_holders)) and all(
            holder.has_failed or partition.has_less(holder) for holder in partition_holders
        ):
            self.excuse(partition.key, ALL_HOLDERS_LOST)

    def _lose(self, partition: _Partition, node_id: int, *, is_hidden: bool = False) -> None:
        """Record that a replica may have lost some or all of its log."""
        replica = partition.replica(node_id)
        replica.has_lost = self.allowances.allows(REPLICA_AFTER_LOSS)
        _doubt(partition, replica, is_hidden=is_hidden)

    def replaced(self, node_id: int, *, is_new: bool = True, is_hidden: bool = False) -> None:
        """Record that a node's disk was replaced.

        `is_new` says that the disk has another directory id, and so is no older copy. `is_hidden` says that the
        node cannot tell from the disk that it has lost data.
        """
        for partition in self._partitions.values():
            replica = partition.replicas.get(node_id)
            if replica is not None:
                self._lose(partition, node_id, is_hidden=is_hidden)
                replica.has_new_disk = replica.has_new_disk or is_new
                replica.is_corrupt = False
                replica.is_up = False
                replica.view = None
                replica.batches = {}
                replica.checked = 0
                self._excuse_if_all_lost(partition)
                self._check_copies(partition)

    def _led(
        self, partition: _Partition, node_id: int, view: ReplicaView, former: ReplicaView | None
    ) -> None:
        """Check a leader's view. `former` is its previous view in the same process, if there is one."""
        self._leads(partition, node_id, view.leader_epoch)
        state = partition.state
        if state is not None and view.role == LEADER:
            # A replica stops being a holder once the leader can commit without it.
            spare(partition.replicas.values(), view, state)
        is_same_leadership = (
            former is not None and former.role == view.role and former.leader_epoch == view.leader_epoch
        )
        former_watermark = former.high_watermark if former is not None and is_same_leadership else 0
        if view.high_watermark < former_watermark:
            raise Violation(
                "IS7",
                f"{view.key}: {node_id} leads, and goes back from {former_watermark} to {view.high_watermark}",
            )
        is_newest = state is not None and state.leader_epoch == view.leader_epoch
        if (
            state is not None
            and view.role == LEADER
            and is_newest
            and state.partition_epoch == view.partition_epoch
        ):
            self._count("IS4")
            if not view.isr.issuperset(state.isr):
                raise Violation(
                    "IS4", f"{view.key}: {node_id} counts {sorted(view.isr)}, but the ISR is {state.isr}"
                )
        if is_same_leadership and former is not None and view.high_watermark > former_watermark:
            self._advanced(partition, node_id, view, former)
        partition.committed = max(partition.committed, view.high_watermark)

    def _advanced(self, partition: _Partition, node_id: int, view: ReplicaView, former: ReplicaView) -> None:
        """Check that a leader was allowed to advance its high watermark (IS3, IS7)."""
        state = partition.state
        self._count("IS7")
        if state is None or partition.is_excused:
            return
        # Within one turn, the leader may have committed first and then learned of a change. It cannot wait for a new
        # replica of which it has not heard, and need not: that one is in sync only after it has fetched the records.
        assigned = map(partition.replica, state.replicas)
        replicas = (replica for replica in assigned if replica.added_in <= former.partition_epoch)
        leader = partition.replica(node_id)
        is_everywhere = all(
            replica.has_lost or replica.has_reached(view.high_watermark, leader) for replica in replicas
        )
        has_enough = state.is_enough(view.isr) or state.is_enough(former.isr)
        # Only batches can show that a replica had reached an offset before it lost its log.
        if view.role == LEADER and view.has_batches and not has_enough and not is_everywhere:
            raise Violation(
                "IS7",
                f"{view.key}: {node_id} commits {view.high_watermark} with only {sorted(view.isr)} in sync",
            )
        self._count("IS3")
        for member in state.isr:
            end = partition.replica(member).end
            if end < view.high_watermark and not partition.replica(member).has_lost:
                raise Violation(
                    "IS3",
                    f"{view.key}: {member} is in sync and ends at {end}, {node_id} commits {view.high_watermark}",
                )

    def _was_cut(self, partition: _Partition, node_id: int) -> None:
        """Check that a follower's truncation has removed no records that are still needed."""
        state = partition.state
        if state is not None and node_id in (*state.isr, *state.elr):
            self._check_electable(partition)
        self._check_copies(partition)

    # ---- content -------------------------------------------------------------------------------------

    def _take_batches(self, replica: TrackedReplica, view: ReplicaView) -> None:
        """Update a replica's batches from a new view, while `replica.view` is still the previous one.

        Below the offset `replica.checked`, its batches have been compared with the committed ones. Any change below
        that offset lowers it.
        """
        known_batches, previous = replica.batches, replica.view
        for batch in view.batches:
            if known_batches.get(batch.base) != batch:
                replica.checked = min(replica.checked, batch.base)
                known_batches[batch.base] = batch
        # A log that has only grown still has all its earlier batches, so only the new ones can be out of range.
        has_only_grown = (
            previous is not None and previous.log_start == view.log_start and previous.log_end <= view.log_end
        )
        candidates: Iterable[BatchView] = view.batches if has_only_grown else known_batches.values()
        gone = [batch.base for batch in candidates if batch.end > view.log_end or batch.base < view.log_start]
        for batch in map(known_batches.pop, gone):
            if batch.end > view.log_end:
                replica.dropped[batch.end] = batch
        replica.checked = min(replica.checked, view.log_end)

    def _check_committed_batches(
        self, partition: _Partition, replica: TrackedReplica, view: ReplicaView
    ) -> None:
        """Compare a replica's newly committed batches with those that other replicas committed."""
        if partition.is_excused or view.high_watermark <= replica.checked:
            return
        self._count("IS6")
        checked = replica.checked
        for base in sorted([base for base in replica.batches if base >= checked]):
            batch = replica.batches[base]
            if batch.end > view.high_watermark:
                continue
            committed_batch = partition.content.setdefault(base, batch)
            if committed_batch != batch:
                raise Violation(
                    "IS6",
                    f"{view.key}: {replica.node_id} has {batch} at {base}, where {committed_batch} is committed",
                )
            if partition.last is None or partition.last.base < base:
                partition.last = batch
        replica.checked = view.high_watermark
        if view.role == LEADER:
            self._check_isr_batches(partition)

    def _check_isr_batches(self, partition: _Partition) -> None:
        """Check that all in-sync replicas have the newest committed batch."""
        for node_id in () if partition.state is None else partition.state.isr:
            difference = partition.differs(node_id)
            if difference:
                raise Violation("IS3", f"{partition.key}: {node_id} is in sync and has {difference}")

    def _check_epochs(self, node_id: int, view: ReplicaView, replica: TrackedReplica) -> None:
        self._count("IS12")
        for (epoch, start), (next_epoch, next_start) in zip(view.epochs, view.epochs[1:], strict=False):
            if next_epoch <= epoch or next_start < start:
                raise Violation("IS12", f"{view.key}: {node_id} has epochs {view.epochs}")
        if view.role == LEADER and view.epochs and view.epochs[-1][0] != view.leader_epoch:
            raise Violation(
                "IS12", f"{view.key}: {node_id} leads {view.leader_epoch}, and has epochs {view.epochs}"
            )
        for batch in view.batches:
            started_epochs = [number for number, start_offset in view.epochs if start_offset <= batch.base]
            is_in_its_epoch = bool(started_epochs) and started_epochs[-1] == batch.epoch
            if view.epochs and batch.base in replica.batches and not is_in_its_epoch:
                raise Violation("IS12", f"{view.key}: {node_id} has {batch}, and epochs {view.epochs}")

    # ---- clients -------------------------------------------------------------------------------------

    def acknowledged(self, key: str, end: int) -> None:
        """Check an acks=all acknowledgement of the records below an offset."""
        partition = self.partition(key)
        self._count("IS9")
        self.on_acknowledged(key, end)
        partition.acked = max(partition.acked, end)
        state = partition.state
        if state is None or partition.is_excused:
            return
        copies = sum(
            replica.has_lost or self._has(replica, end) or partition.had(replica, end)
            for replica in partition.replicas.values()
        )
        if copies < state.min_isr:
            raise Violation("IS9", f"{key}: {end} is acknowledged, and on {copies} of {state.min_isr} disks")

    def consumed(self, key: str, offset: int, content: str) -> None:
        """Check a record that a consumer has read."""
        self._count("IS8")
        partition = self.partition(key)
        if offset >= partition.committed and not partition.is_excused:
            raise Violation(
                "IS8", f"{key}: {content!r} is read at {offset}, with high watermark {partition.committed}"
            )
        known = partition.read.setdefault(offset, content)
        if known != content and not partition.is_excused:
            raise Violation("IS8", f"{key}: {content!r} is read at {offset}, and was {known!r}")

    def _has(self, replica: TrackedReplica, end: int) -> bool:
        """Return whether a replica has the records below an offset, and has them on disk if the run promises that."""
        view = replica.view
        if view is None:
            return False
        return (view.durable_end if self._is_durable or not replica.is_up else view.log_end) >= end

    def _check_copies(self, partition: _Partition) -> None:
        """Check that at least one replica has all acknowledged records (IS9)."""
        if partition.acked and not partition.is_excused:
            self._count("IS9")
            if not any(self._has(replica, partition.acked) for replica in partition.replicas.values()):
                raise Violation(
                    "IS9", f"{partition.key}: no replica has all acknowledged records below {partition.acked}"
                )


def _doubt(partition: _Partition, replica: TrackedReplica, *, is_hidden: bool) -> None:
    """Record that a replica may have lost data, and remember what it had before."""
    replica.gone_end = max(replica.gone_end, min(replica.end, partition.committed))
    replica.dropped |= {batch.end: batch for batch in replica.batches.values()}
    replica.is_doubtful = True
    replica.is_hidden = replica.is_hidden or is_hidden


def _ruled(state: PartitionView, by: PartitionView) -> PartitionView:
    """Return `state` with the topic settings of `by`. These settings change without a new partition epoch."""
    return evolve(
        state, min_isr=by.min_isr, allows_unclean=by.allows_unclean, min_racks=by.min_racks, racks=by.racks
    )
