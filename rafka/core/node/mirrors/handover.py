"""What a partition's leader does when the partition stops or starts being mirrored from another cluster, the
source.

A failover makes a mirrored partition writable. The leader aborts the open transactions and resets the producers,
because their ids came from the source and this cluster hands out the same ids. Once these markers are committed, it
reports the cut: the offset at which the copied records end. A leader that takes over meanwhile appends the markers
again. All markers have at least the failover's leader epoch, which distinguishes them from copied records.

A rewind truncates a partition to the history that it shares with the source, so that it can be mirrored. Every
replica truncates its log before it takes its role (`replicas/manager.py`). The leader reports once every replica
that could be elected has done so, and the object store has no later record either. An object cannot be divided, so
the leader of a tiered log may first have the rewind go back to where an object begins. The rest is copied again.

Both reports go to the controller, which stores them in the metadata as a `MirrorFact`: a kind, and a list of
numbers.
"""

from typing import Final

from rafka.core.errors import ErrorCode
from rafka.core.metadata.mirrors.model import MirrorFact, fact
from rafka.core.node.context import NodeContext
from rafka.core.node.mirrors.reports import FactReporter
from rafka.core.record.batch import Header
from rafka.core.record.marker import PRODUCER_RESET, ProducerIdAndEpoch, TransactionMarker, build_marker
from rafka.core.replication.partition import Partition
from rafka.core.shape import mutable
from rafka.core.types import Now

ABORTED_MAX: Final = 500
"""The most aborted transactions that a partition's fact names."""


@mutable(repr=False)
class Handover:
    """The failover or rewind of one partition, during one leader epoch."""

    node: NodeContext
    partition: Partition
    reporter: FactReporter
    leader_epoch: int
    is_due: bool = True
    """Whether `step` still has to be called."""

    def step(self, now: Now) -> None:
        """Do the leader's part, if that is possible now."""
        partition = self.partition
        if partition.following is not None or partition.leader_epoch != self.leader_epoch:
            return
        if rewind := fact(self.node.image, partition.topic, partition.index, MirrorFact.REWIND):
            is_truncated = partition.log.log_end_offset <= rewind[0] and not partition.log.awaits_remote
            remote = partition.log.remote
            if remote is not None and remote.rewind_boundary is not None:
                self.is_due = False
                self.reporter.report(partition, MirrorFact.REWIND, [remote.rewind_boundary])
            elif is_truncated and self._have_all_fetched():
                self.is_due = False
                self.reporter.report(partition, MirrorFact.REWIND, rewind)
        elif self._failover_epoch <= self.leader_epoch and partition.log.refuses(now) is None:
            self.is_due = False
            self._append_markers(now)

    def _have_all_fetched(self) -> bool:
        """Whether every electable replica has fetched from this leader, which it does only after truncating."""
        leading = self.partition.leading
        if leading is None:  # the partition has no followers
            return True
        if not leading.has_enough:  # too few replicas are in sync
            return False
        # A follower's end offset is negative until its first fetch.
        ends = (copy.end_offset for node_id, copy in leading.copies.items() if node_id in leading.electable)
        return all(end >= 0 for end in ends)

    @property
    def _failover_epoch(self) -> int:
        """The first leader epoch after the failover.

        While that is unknown, an epoch that this leader has not reached.
        """
        recorded = fact(self.node.image, self.partition.topic, 0, MirrorFact.EPOCH)
        return recorded[0] if recorded else self.leader_epoch + 1

    def _append_markers(self, now: Now) -> None:
        partition, log = self.partition, self.partition.log
        open_producer_ids = () if log.transactions is None else log.transactions.open
        aborts = []
        for producer_id in open_producer_ids:
            producer = ProducerIdAndEpoch(producer_id, max(log.producers.epoch_of(producer_id), 0))
            aborts.append(TransactionMarker(producer, is_commit=False, coordinator_epoch=0))
        views = [memoryview(build_marker(marker, now.wall)) for marker in (*aborts, PRODUCER_RESET)]
        self.node.partitions.append(partition, [(view, Header(view)) for view in views], now)
        partition.acks.wait(log.log_end_offset, self)  # calls `committed` or `lost`

    def committed(self, _now: Now, /) -> None:
        """Report the cut, and the transactions that were open there."""
        partition, log = self.partition, self.partition.log
        if partition.leader_epoch != self.leader_epoch or log.transactions is None:
            return
        epoch = self._failover_epoch
        cut = next(
            (start for entry_epoch, start in log.epochs.entries if entry_epoch >= epoch), log.log_end_offset
        )
        ranges = log.transactions.aborted.overlapping(cut, log.log_end_offset)
        aborted = [
            (producer_id, first_offset)
            for producer_id, first_offset, marker_offset in ranges
            if marker_offset >= cut
        ]
        for producer_id, first_offset in aborted:
            self.node.out.note(
                "warning",
                "failover aborted a transaction",
                log=log.directory,
                producer=producer_id,
                offset=first_offset,
            )
        numbers = [cut, *(number for pair in aborted[:ABORTED_MAX] for number in pair)]
        self.reporter.report(partition, MirrorFact.CUT, numbers)

    def lost(self, _code: ErrorCode, _now: Now, /) -> None:
        """Try again: the disk was full, or another broker leads."""
        self.is_due = True
