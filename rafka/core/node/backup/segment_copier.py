"""A leader's part in copying segments: it continues a chain's copies of one partition's extents.

An object may take minutes, so no request waits for it. The response is empty until the copy is there.
"""

from itertools import pairwise
from typing import Final

from rafka.core.api.back_up_logs_response import BackUpLogsResponse
from rafka.core.backup.names import ChainId
from rafka.core.backup.reads import BackupError, ensure_stored
from rafka.core.backup.rows import CopyProgress, Cut
from rafka.core.backup.segments import read_index
from rafka.core.effects import ObjectSlice, PutObject
from rafka.core.errors import ErrorCode
from rafka.core.node.backup.copier import led
from rafka.core.node.context import NodeContext
from rafka.core.script import Script, run
from rafka.core.shape import field, mutable
from rafka.core.store.extents import BORROWED, Extent, Extents

DIVERGED: Final = ErrorCode.INVALID_UPDATE_VERSION
"""The partition's list does not continue the copies."""
RESULTS_MAX: Final = 64
"""Those of requests that were given up are forgotten beyond this number."""


@mutable(repr=False)
class SegmentCopier:
    """There is one for each node."""

    node: NodeContext
    _results: dict[tuple[ChainId, Extent], Extent | str | None] = field(factory=dict)
    """The copy of an extent, or why there is none; None: it is under way."""

    def answer(
        self, chain: ChainId, cut: Cut, copied: CopyProgress, spare: list[Extent]
    ) -> BackUpLogsResponse:
        """Return the next copies. spare: those of an earlier chain, which serve again if they have the same bytes."""
        try:
            extents = self._extents(cut, copied.end_offset)
            first = extents.index_of(copied.end_offset)
            if copied.start_offset < copied.end_offset and not _has_end(extents, first, copied):
                return BackUpLogsResponse(error_code=DIVERGED)
            last = max(min(extents.index_of(cut.stored_end), first + len(spare)), first + 1)
            wanted = [extents.at(index) for index in range(first, last)]
            copies = _reused(wanted, spare) or self._copies(chain, wanted[0])
        except BackupError as error:
            return BackUpLogsResponse(error_code=ErrorCode.KAFKA_STORAGE_ERROR, reason=str(error))
        return BackUpLogsResponse(rows=b"".join(one.row for one in copies))

    def _extents(self, cut: Cut, offset: int) -> Extents:
        log = led(self.node.partitions, cut).log
        if log.remote is None or offset < log.remote_start or log.remote.extents.after(offset) is None:
            raise BackupError(f"records of {log.directory} were removed before they were copied")
        return log.remote.extents

    def _copies(self, chain: ChainId, extent: Extent) -> list[Extent]:
        key = chain, extent
        if key not in self._results:
            if len(self._results) >= RESULTS_MAX:
                del self._results[next(iter(self._results))]
            self._results[key] = None
            run(self._copy(chain, extent), self.node.out)
        if (result := self._results[key]) is None:
            return []
        del self._results[key]
        if isinstance(result, str):
            raise BackupError(result)
        return [result]

    def _copy(self, chain: ChainId, extent: Extent) -> Script[None]:
        """The copy keeps the uploader's topic id, by which a fork knows what it has inherited."""
        copy = extent._replace(home=chain.home, version=BORROWED, nonce=self.node.entropy.below(1 << 32))
        result: Extent | str = copy
        try:
            name, index = extent.object_id.name, (yield from read_index(extent))
            ranges = pairwise([0, *(one.end_position for one in index.chunks)])
            slices = [
                ObjectSlice(name, start, end - start, chunk.crc)
                for (start, end), chunk in zip(ranges, index.chunks, strict=True)
            ]
            ensure_stored((yield PutObject(copy.object_id.name, [*slices, index.encode()])))
        except BackupError as error:
            result = str(error)
        if (chain, extent) in self._results:
            self._results[chain, extent] = result


def _has_end(extents: Extents, count: int, copied: CopyProgress) -> bool:
    """Return whether the last of some extents ends with the same record as the copies. All before it then agree too."""
    last = extents.at(count - 1) if count else None
    return last is not None and (last.end_offset, last.last_epoch) == (copied.end_offset, copied.last_epoch)


def _reused(wanted: list[Extent], spare: list[Extent]) -> list[Extent]:
    """Return the spare copies of the first extents. The index has the CRCs of all other bytes."""
    known, copies = {_content(one): one for one in spare}, []
    for extent in wanted:
        if (copy := known.get(_content(extent))) is None:
            break
        copies.append(copy._replace(start_offset=extent.start_offset))
    return copies


def _content(extent: Extent) -> tuple[object, ...]:
    return extent.end_offset, extent.size_bytes, extent.index_crc, extent.last_epoch, extent.topic_id
