"""Finds the gaps of a backup: offsets of tiered partitions whose records the cluster had lost before they were copied.

A segment is the backup's copy of one object of a tiered topic. If that object is missing or damaged, the segment has
empty batches in place of the unreadable records (`node/backup/salvage.py`), so that the other records can still be
backed up and restored. The row of such a segment has GAP_TIMESTAMP as its first timestamp. Versions that do not know
this value take it, like any negative one, for an unknown time.
"""

from collections.abc import Iterable
from struct import Struct
from typing import Final, NamedTuple

from rafka.core.backup.names import PointId
from rafka.core.backup.rows import SEGMENT_BYTES, Cut, LogKey
from rafka.core.backup.segments import read_extents
from rafka.core.metadata.image import Image
from rafka.core.script import Script
from rafka.core.types import Buffer

GAP_TIMESTAMP: Final = -(2**62)
_ROW: Final = Struct(f">16siqq8xq{SEGMENT_BYTES - 52}x")
"""Picks the partition, the offsets and the first timestamp from a segment row."""


class RecordGap(NamedTuple):
    """A range of a partition's offsets of which the backup lacks some or all records."""

    key: LogKey
    start_offset: int
    end_offset: int

    def text(self, image: Image) -> str:
        """Describe the gap. `image` has its topic."""
        topic_id, partition = self.key
        offsets = f"offsets {self.start_offset} to {self.end_offset - 1}"
        return f"{offsets} of {image.topics_by_id[topic_id].name}-{partition}"


def gaps_in(rows: Buffer) -> list[RecordGap]:
    """Return the gaps among the segment rows of a restore point."""
    return [
        RecordGap((topic_id, partition), start, end)
        for topic_id, partition, start, end, first_timestamp in _ROW.iter_unpack(rows)
        if first_timestamp == GAP_TIMESTAMP
    ]


def joined(gaps: Iterable[RecordGap]) -> list[RecordGap]:
    """Return gaps in order, with those that touch each other joined."""
    result: list[RecordGap] = []
    for gap in sorted(gaps):
        if result and result[-1].key == gap.key and gap.start_offset <= result[-1].end_offset:
            result[-1] = result[-1]._replace(end_offset=max(gap.end_offset, result[-1].end_offset))
        else:
            result.append(gap)
    return result


def read_gaps(point: PointId, cuts: Iterable[Cut]) -> Script[list[RecordGap]]:
    """Return the gaps that a restore point has in these partitions. Raises BackupError."""
    lists = yield from read_extents(point, cuts)
    return joined(
        RecordGap(key, extent.start_offset, extent.end_offset)
        for key, extents in lists.items()
        for extent in map(extents.at, range(len(extents)))
        if extent.first_timestamp == GAP_TIMESTAMP
    )
