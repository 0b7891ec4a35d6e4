"""Scrubs the segment files of a broker's replicas, whether it leads or follows them.

A corrupt log marks itself as damaged, exactly as when a reader finds the corruption. The replica manager then has
another replica lead, and copies the log from there.
"""

from typing import Final

from rafka.core.errors import ErrorCode
from rafka.core.node.context import NodeContext
from rafka.core.node.scrub.target import ScrubResult, Soundness
from rafka.core.replication.partition import Partition
from rafka.core.script import Script
from rafka.core.shape import value

BATCH_COST_BYTES: Final = 1 << 10
"""The least that a batch counts as. The CPU time of a check depends mostly on the number of batches."""


@value
class LogTarget:
    """The `ScrubTarget` for local logs. A step checks about a megabyte."""

    node: NodeContext

    def end_offset(self, partition: Partition) -> int | None:
        """Return the end of the written batches; None while the log is not open."""
        log = partition.log
        return None if log.is_offline or self.node.is_opening(partition) else log.written_offset

    def check(self, partition: Partition, offset: int, _pass_number: int) -> Script[ScrubResult]:
        """Check the batches around an offset, or the log's first batches if it starts after that offset."""
        log = partition.log
        offset = max(offset, log.log_start_offset)
        result = yield from log.scrub(offset)
        if not isinstance(result, ErrorCode):
            cost_bytes = max(result.size_bytes, BATCH_COST_BYTES * result.batch_count)
            return ScrubResult(Soundness.SOUND, result.end_offset, result.size_bytes, cost_bytes)
        if result is ErrorCode.OFFSET_OUT_OF_RANGE:  # deleted or truncated
            return ScrubResult(Soundness.SOUND, offset + 1)
        if log.is_damaged:
            # A log is repaired as a whole, so there is no need to look for more damage in it.
            return ScrubResult(Soundness.DAMAGED, max(log.written_offset, offset + 1), damaged_offset=offset)
        later_segments = (summary.base_offset for summary in log.summaries() if summary.base_offset > offset)
        return ScrubResult(Soundness.UNKNOWN, next(later_segments, max(log.written_offset, offset + 1)))

    def check_again(self, partition: Partition, offset: int) -> Script[ScrubResult]:
        """Check the batches around an offset, unless the log is still marked as damaged."""
        if partition.log.is_damaged:
            return ScrubResult(Soundness.DAMAGED, offset + 1, damaged_offset=offset)
        return (yield from self.check(partition, offset, 0))

    def count_damaged(self) -> int:
        """Return the number of damaged logs, including those whose damage a reader has found."""
        return sum(
            partition.log.is_damaged and not partition.log.lacks_space for partition in self.node.partitions
        )
