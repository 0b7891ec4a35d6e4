"""Filters a partition's batches in a backup down to the records that a read_committed consumer would get.

A restore point, which is the backed-up state of a cluster at one moment, holds batches as the log stored them.
These include aborted and open transactions, and records that were deleted or erased. An erasure is an order to
remove the records with certain keys from a topic.
"""

from collections.abc import Iterable, Iterator

from rafka.core.backup.rows import Cut
from rafka.core.config.security.erasures import Erasure, Erasures
from rafka.core.record.batch import Batch
from rafka.core.record.builder import Record, records_of
from rafka.core.record.compression import Codecs
from rafka.core.record.marker import marker_of


class CommittedRecords:
    """A filter that needs two passes: give all batches to `study`, and then all of them again to `records`.

    `cut` has the partition's offsets in the restore point, and `erasures` name the keys whose records must not come
    back. Both methods raise CorruptRecord.
    """

    def __init__(self, cut: Cut, erasures: Iterable[Erasure], codecs: Codecs) -> None:
        self._cut = cut
        self._codecs = codecs
        self._erasures = Erasures()
        for number, erasure in enumerate(erasures, 1):
            self._erasures.add(str(number), erasure.text)
        self._open: dict[int, list[int]] = {}
        """The base offsets of each producer's batches since its last marker."""
        self._uncommitted: set[int] = set()
        """The base offsets of the transactional batches for which no commit marker has been seen."""

    @property
    def stable_offset(self) -> int:
        """The first offset of the oldest transaction that is open after `study`, or else the end of the cut."""
        return min((offsets[0] for offsets in self._open.values()), default=self._cut.end_offset)

    def study(self, batches: list[Batch]) -> None:
        """Note the batches whose transaction has no commit marker."""
        for view, header in batches:
            if header.is_transactional and not header.is_control:
                self._open.setdefault(header.producer_id, []).append(header.base_offset)
                self._uncommitted.add(header.base_offset)
            elif header.is_control and header.count and (marker := marker_of(header, records_of(view)[0])):
                ended = self._open.pop(header.producer_id, ())
                if marker.is_commit:
                    self._uncommitted.difference_update(ended)

    def records(self, batches: list[Batch]) -> Iterator[Record]:
        """Yield the records that are committed, and neither deleted nor erased."""
        for view, header in batches:
            if header.is_control or not header.count or header.base_offset in self._uncommitted:
                continue
            records = [
                record for record in records_of(view, self._codecs) if record.offset >= self._cut.start_offset
            ]
            keys = {record.key for record in records if record.key is not None}
            erased = self._erasures.erased(keys, self._cut.partition, header.leader_epoch)
            yield from (record for record in records if record.key not in erased)
