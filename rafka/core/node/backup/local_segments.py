"""Makes backup segments, which are objects in the format of tiered storage, from topics that are not tiered.

A restored cluster can read segments straight from the store, and so need not download these records before it
starts.

The leader keeps a boundary for each partition, and moves it to the last stable offset whenever the log has grown by
`backup.segment.bytes`. A cut reports the boundary as the end of the partition's tiered records, so the coordinator
treats the partition like a tiered one. When the coordinator asks for a copy, the leader makes the object from its
log.

A cut is a partition's range of offsets in a restore point. Its `stored_end` carries the boundary.
"""

from collections.abc import Iterable
from typing import Final, NamedTuple

from rafka.core.backup.names import ChainId
from rafka.core.backup.reads import BackupError, ensure_stored
from rafka.core.backup.rows import CopyProgress, Cut, LogKey
from rafka.core.config.remote.tiering import CHUNK_BYTES
from rafka.core.errors import ErrorCode
from rafka.core.log.log import Log
from rafka.core.metadata.topics.names import BROKERS_TOPICS
from rafka.core.node.backup.copier import led
from rafka.core.node.context import NodeContext
from rafka.core.replication.partition import Partition
from rafka.core.script import Script
from rafka.core.shape import field, mutable
from rafka.core.store.extents import BORROWED, Extent


class _Boundary(NamedTuple):
    """The offset up to which a partition is copied as segments, and the size of the log when that was decided."""

    offset: int
    base_offset: int
    """The base offset of the log's last file at that time."""
    size_bytes: int
    """The size of that file at that time."""


_AT_START: Final = _Boundary(0, -1, 0)


@mutable(repr=False)
class SegmentBoundaries:
    """The boundaries of the partitions that a broker leads, by leader epoch. A new leader starts afresh."""

    _known: dict[tuple[LogKey, int], _Boundary] = field(factory=dict)

    def added_to(self, cuts: Iterable[tuple[Partition, Cut]], segment_bytes: int) -> list[Cut]:
        """Return the cuts with their boundaries, and forget all other partitions. A `segment_bytes` of 0 sets none."""
        before, self._known = self._known, {}
        return [
            self._bounded(partition, cut, before.get((cut.key, cut.leader_epoch), _AT_START), segment_bytes)
            if segment_bytes and could_be_tiered(partition)
            else cut
            for partition, cut in cuts
        ]

    def _bounded(self, partition: Partition, cut: Cut, boundary: _Boundary, segment_bytes: int) -> Cut:
        log, stable = partition.log, decided_end(partition)
        has_grown = stable > max(boundary.offset, cut.start_offset)
        if has_grown and log.bytes_after(boundary.base_offset, boundary.size_bytes) >= segment_bytes:
            last = log.summaries()[-1]
            boundary = _Boundary(stable, last.base_offset, last.size_bytes)
        self._known[cut.key, cut.leader_epoch] = boundary
        epoch = log.epochs.at(boundary.offset - 1)
        if epoch < 0 or not cut.start_offset < boundary.offset <= stable:
            return cut
        return cut._replace(stored_end=boundary.offset, stored_epoch=epoch)


def decided_end(partition: Partition) -> int:
    """Return how far a segment may reach: its index must name all aborted transactions among its records."""
    return partition.last_stable_offset


def could_be_tiered(partition: Partition) -> bool:
    """Return whether a log is only on the disks, and neither compaction nor a mirror changes its records."""
    log, config = partition.log, partition.log.config
    # Below `removals.offset`, an earlier compaction may have removed records.
    is_thinned = config.cleanup_compact or log.removals.offset > log.log_start_offset
    return config.tiering is None and not (
        is_thinned or config.is_mirrored or partition.topic in BROKERS_TOPICS
    )


def continues(log: Log, copied: CopyProgress) -> bool:
    """Return whether a log has the last record that was copied. All earlier records then agree too."""
    start, end, epoch, _ = copied
    return start == end or (end > log.log_start_offset and log.epochs.at(end - 1) == epoch)


def upload_segment(node: NodeContext, chain: ChainId, cut: Cut, offset: int) -> Script[Extent]:
    """Store the batches from an offset up to a cut's boundary, or to the end of their file. Raises BackupError."""
    log = _unchanged(node, cut, offset)
    excerpt = yield from log.excerpt(offset, cut.stored_end, node.settings.number(CHUNK_BYTES), node.codecs)
    generation = _unchanged(node, cut, offset).generation
    if isinstance(excerpt, ErrorCode):
        raise BackupError(f"{log.directory} cannot be read at offset {offset}")
    extent, put = excerpt.upload(
        chain.home, cut.topic_id, cut.partition, BORROWED, node.entropy.below(1 << 32)
    )
    ensure_stored((yield put))
    if led(node.partitions, cut).log is not log or log.generation != generation:
        raise BackupError(f"{log.directory} was rewritten while it was copied")
    return extent


def _unchanged(node: NodeContext, cut: Cut, offset: int) -> Log:
    """Return the log of a cut, if it still has the records from an offset to the boundary. Raises BackupError."""
    partition = led(node.partitions, cut)
    log = partition.log
    has_range = log.log_start_offset <= offset < cut.stored_end <= decided_end(partition)
    if not has_range or not could_be_tiered(partition):
        raise BackupError(f"records of {log.directory} were removed before they were copied")
    return log
