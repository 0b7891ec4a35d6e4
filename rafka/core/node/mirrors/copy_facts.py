"""Reports the ways in which the copy of one mirrored partition differs from its source in the other cluster.

Such a finding must outlast this leader, so it is reported to the controller as a fact (`MirrorFact`). A fact is
"recorded" once the metadata image shows it. The copier waits for that before it appends anything that would hide
the difference from the next leader. Most facts are a range of offsets:

    SKIPPED    the source deleted these records before they were copied
    REVIVED    the source has these records again, but they lie before this log's start
    THINNED    these offsets were copied so late that compaction may have removed tombstones from them
    UNPROVEN   these records could not be compared, because the source had compacted or erased them
    DIVERGED   the source no longer has these records, or has replaced them
"""

from rafka.core.metadata.mirrors.model import MirrorFact, fact
from rafka.core.node.context import NodeContext
from rafka.core.node.mirrors.reports import FactReporter
from rafka.core.node.mirrors.source_partition import SourcePartition
from rafka.core.replication.partition import Partition
from rafka.core.shape import mutable


@mutable(repr=False)
class CopyFacts:
    """The facts of one mirrored partition. Each `is_…_recorded` method reports its fact if that is still needed."""

    node: NodeContext
    partition: Partition
    reporter: FactReporter
    revived_to: int = 0
    """The end of the offsets that the source was found to have before this log's start (`MirrorFact.REVIVED`)."""
    _thinned_to: int = 0
    """The end of the offsets that have been reported as `MirrorFact.THINNED`."""

    def _recorded(self, kind: MirrorFact) -> tuple[int, ...]:
        """Return the numbers of a fact in the metadata; empty if it is not recorded."""
        return fact(self.node.image, self.partition.topic, self.partition.index, kind)

    def is_revival_recorded(self, start: int, fetch_offset: int, source: SourcePartition) -> bool:
        """Report records that the source has before the fetch offset, and that this log does not have.

        `start` is the log start offset in the source's response. Returns True if there are no such records, or the
        fact is recorded.
        """
        if not 0 <= start < fetch_offset <= max(self.partition.log.earliest_offset, source.start_offset):
            return True
        self.revived_to = fetch_offset
        if self._recorded(MirrorFact.REVIVED)[1:] == (fetch_offset,):
            return True
        self.reporter.report(self.partition, MirrorFact.REVIVED, (start, fetch_offset))
        return False

    def is_loss_recorded(self, start: int, end: int) -> bool:
        """Report that the offsets from `start` to `end` were never copied.

        Return whether the recorded range includes `start`.
        """
        recorded = self._recorded(MirrorFact.SKIPPED)
        is_recorded = bool(recorded) and recorded[0] <= start < recorded[1]
        if not is_recorded or recorded[1] < end:
            skipped = recorded[0] if is_recorded else start, end
            self.reporter.report(self.partition, MirrorFact.SKIPPED, skipped)
        return is_recorded

    def is_unproven_recorded(self, start: int, end: int) -> bool:
        """Report that the offsets from `start` to `end` could not be compared. Return whether that is recorded."""
        if self._recorded(MirrorFact.UNPROVEN) == (start, end):
            return True
        self.reporter.report(self.partition, MirrorFact.UNPROVEN, (start, end))
        return False

    def report_thinning(self, start: int, end: int, source: SourcePartition) -> None:
        """Report that tombstones may be missing from the offsets from `start` to `end`, unless that has been done."""
        if end > self._thinned_to:
            # The rest of the source's log is just as late, so one report covers it too.
            self._thinned_to = max(source.end_offset, end)
            directory = self.partition.log.directory
            self.node.out.note("warning", "mirror may have missed tombstones", log=directory, offset=start)
            self.reporter.report(self.partition, MirrorFact.THINNED, (start, self._thinned_to))

    def report_divergence(self, offset: int) -> None:
        """Report that the source no longer has this log's records from `offset` on."""
        self.reporter.report(self.partition, MirrorFact.DIVERGED, (offset, self.partition.log.log_end_offset))
