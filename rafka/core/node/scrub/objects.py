"""Scrubs the objects of the tiered and diskless partitions that a broker leads.

To scrub is to read stored data in order to find damage. An *extent* is a range of a partition's offsets that is stored
in one object. The object consists of *chunks* of batches, and an index with the position and CRC of each chunk.

Requests and downloads cost money, so a pass reads each object's index, but only a sample of its chunks. The index is
at the object's end, so reading it finds every object that is missing, truncated or replaced. The sample moves on with
each pass. The chunks bypass the cache that serves consumers.

A damaged object is handed to the partition's `Archiver`, which reports it, and uploads its records again if the local
log still has them.
"""

from bisect import bisect_right
from typing import TYPE_CHECKING, Final, cast

from rafka.core.events import Failed
from rafka.core.node.context import NodeContext
from rafka.core.node.scrub.target import ScrubResult, Soundness
from rafka.core.node.tiering.chunks import read_checked
from rafka.core.replication.partition import Partition
from rafka.core.script import Script
from rafka.core.shape import mutable
from rafka.core.store.extents import Extent
from rafka.core.store.failures import StoreFailure
from rafka.core.store.layout import ExtentIndex, index_in

if TYPE_CHECKING:
    from rafka.core.node.tiering.archiver import Archiver
    from rafka.core.node.tiering.service import TieringService

REQUEST_COST_BYTES: Final = 1 << 20
"""The least that a request counts as, so that the rate limit also bounds the number of requests."""


@mutable(repr=False)
class ObjectTarget:
    """The `ScrubTarget` for the object store. A step checks one chunk, and first its object's index if necessary."""

    node: NodeContext
    percent: int
    """The share of each object's chunks that a pass reads."""
    _last_index: tuple[Extent, ExtentIndex] | None = None
    """The index of the object whose chunks are being checked."""

    def end_offset(self, partition: Partition) -> int | None:
        """Return the end of the uploaded records; None unless this broker leads and knows the partition's objects."""
        archiver = self._archivers().get(partition)
        return None if archiver is None or partition.log.remote is None else archiver.end_offset

    def check(self, partition: Partition, offset: int, pass_number: int) -> Script[ScrubResult]:
        """Check the next chunk of the sample, at or after an offset."""
        return self._check_chunk(partition, offset, 100 // self.percent, pass_number)

    def check_again(self, partition: Partition, offset: int) -> Script[ScrubResult]:
        """Check the index and the chunk of an offset, and withdraw the report of damage if they are sound now."""
        self._last_index = None
        archiver = self._archivers()[partition]
        extent = archiver.extents.after(offset)
        result = yield from self._check_chunk(partition, offset, 1, 0)
        if extent is not None and result.soundness is Soundness.SOUND:
            archiver.damaged.remove(extent)
        return result

    def count_damaged(self) -> int:
        """Return the number of damaged objects that the led partitions still use."""
        return sum(len(archiver.damaged.listed(archiver.extents)) for archiver in self._archivers().values())

    def _archivers(self) -> "dict[Partition, Archiver]":
        tiering = cast("TieringService | None", self.node.services["tiering"])
        return {} if tiering is None else tiering.archivers

    def _check_chunk(self, partition: Partition, offset: int, stride: int, shift: int) -> Script[ScrubResult]:
        """Check the first chunk of the sample that ends after `offset`.

        The sample has every `stride`-th chunk of an object, and at least one. `shift` chooses among such samples.
        """
        archiver = self._archivers()[partition]
        extent = archiver.extents.after(offset)
        if extent is None:
            return ScrubResult(Soundness.SOUND, max(archiver.end_offset, offset + 1))
        cost_bytes = 0
        if self._last_index is not None and self._last_index[0] == extent:
            index = self._last_index[1]
        else:
            answer = yield from read_checked(
                extent, (extent.size_bytes, extent.index_bytes, extent.index_crc)
            )
            if answer is None or isinstance(answer, Failed):
                return self._failed(archiver, extent, answer, max(offset, extent.start_offset))
            index = index_in(bytes(answer))
            self._last_index = extent, index
            cost_bytes = REQUEST_COST_BYTES
        end_offsets = [chunk.end_offset for chunk in index.chunks]
        start_offsets = [extent.start_offset, *end_offsets[:-1]]
        sample = range(shift % min(stride, len(end_offsets)), len(end_offsets), stride)
        unchecked = [number for number in sample if number >= bisect_right(end_offsets, offset)]
        if not unchecked:
            return ScrubResult(Soundness.SOUND, extent.end_offset, cost_bytes=cost_bytes)
        answer = yield from read_checked(extent, index.range_of(unchecked[0]))
        if answer is None or isinstance(answer, Failed):
            return self._failed(archiver, extent, answer, start_offsets[unchecked[0]])
        next_offset = start_offsets[unchecked[1]] if len(unchecked) > 1 else extent.end_offset
        cost_bytes += max(len(answer), REQUEST_COST_BYTES)
        return ScrubResult(Soundness.SOUND, next_offset, len(answer), cost_bytes)

    def _failed(
        self, archiver: "Archiver", extent: Extent, failure: Failed | None, offset: int
    ) -> ScrubResult:
        """Return the result of a read at an offset that has failed, or that gave wrong bytes if `failure` is None."""
        soundness = Soundness.DAMAGED
        if not archiver.extents.has(extent.object_id):
            soundness = Soundness.SOUND  # it was deleted or replaced during the read
        elif failure is not None and failure.errno != StoreFailure.NOT_FOUND:
            soundness = Soundness.UNKNOWN
        else:
            archiver.damaged.add(extent, self.node.out, is_missing=failure is not None)
        return ScrubResult(soundness, extent.end_offset, cost_bytes=REQUEST_COST_BYTES, damaged_offset=offset)
