"""The leader's part in the two changes of a partition's direction. Each ends with a fact for the controller.

failover    Abort the open transactions, and reset the producers: their ids are the source's, and this cluster gives
            the same ones out. Once these markers are committed, report where the copied records end. A leader that
            takes over meanwhile appends markers again; the failover's epoch tells all of them from copied records.
rewind      Every replica truncates its log before it takes its role (`replicas/manager.py`). Report once no replica
            that could be elected has yet to do so.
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
    """The failover or rewind of a partition, for one leader epoch. is_due: `step` has yet to succeed."""

    node: NodeContext
    partition: Partition
    reporter: FactReporter
    leader_epoch: int
    is_due: bool = True

    def step(self, now: Now) -> None:
        """Do the leader's part, if that is possible now."""
        partition = self.partition
        if partition.following is not None or partition.leader_epoch != self.leader_epoch:
            return
        if rewind := fact(self.node.image, partition.topic, partition.index, MirrorFact.REWIND):
            if partition.log.log_end_offset <= rewind[0] and self._have_all_fetched():
                self.is_due = False
                self.reporter.report(partition, MirrorFact.REWIND, rewind)
        elif self._failover_epoch <= self.leader_epoch and partition.log.refuses(now) is None:
            self.is_due = False
            self._append_markers(now)

    def _have_all_fetched(self) -> bool:
        leading = self.partition.leading
        if leading is None:
            return True
        return leading.has_enough and all(
            copy.end_offset >= 0 for node_id, copy in leading.copies.items() if node_id in leading.electable
        )

    @property
    def _failover_epoch(self) -> int:
        found = fact(self.node.image, self.partition.topic, 0, MirrorFact.EPOCH)
        return found[0] if found else self.leader_epoch + 1

    def _append_markers(self, now: Now) -> None:
        partition, log = self.partition, self.partition.log
        aborts = [
            TransactionMarker(ProducerIdAndEpoch(one, max(log.producers.epoch_of(one), 0)), False, 0)
            for one in (() if log.transactions is None else log.transactions.open)
        ]
        views = [memoryview(build_marker(one, now.wall)) for one in (*aborts, PRODUCER_RESET)]
        self.node.partitions.append(partition, [(view, Header(view)) for view in views], now)
        partition.acks.wait(log.log_end_offset, self)

    def committed(self, _now: Now, /) -> None:
        """Report the cut, and the transactions that were open there."""
        partition, log = self.partition, self.partition.log
        if partition.leader_epoch != self.leader_epoch or log.transactions is None:
            return
        epoch = self._failover_epoch
        cut = next((start for one, start in log.epochs.entries if one >= epoch), log.log_end_offset)
        ranges = log.transactions.aborted.overlapping(cut, log.log_end_offset)
        aborted = [(producer_id, first) for producer_id, first, marker in ranges if marker >= cut]
        for producer_id, first in aborted:
            self.node.out.note(
                "warning",
                "failover aborted a transaction",
                log=log.directory,
                producer=producer_id,
                offset=first,
            )
        numbers = [cut, *(number for pair in aborted[:ABORTED_MAX] for number in pair)]
        self.reporter.report(partition, MirrorFact.CUT, numbers)

    def lost(self, _code: ErrorCode, _now: Now, /) -> None:
        """Try again: the disk was full, or another broker leads."""
        self.is_due = True
