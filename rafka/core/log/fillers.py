"""Where a segment has fillers: the batches that have no record for a consumer (`erasure/consumer_view.py`).

The positions are not stored. They are noted whenever a batch is appended, recovered, copied by the cleaner or checked
for corruption. No batch is served before one of these has happened to it in this process (`read/trust.py`), so the
positions are complete for every slice that a fetch gets, whichever release wrote the segment.
"""

from array import array
from bisect import bisect_left, bisect_right
from typing import Final

from rafka.core.types import FileSlice

RUNS_MAX: Final = 16_384
"""The most runs that one segment remembers, in 128 KiB."""
SLICES_MAX: Final = 512
"""The most slices into which one partition's records are split. Each costs a system call."""


class FillerRuns:
    """The byte ranges of one segment file that consist of fillers."""

    __slots__ = ("_bounds", "_is_complete")

    def __init__(self) -> None:
        self._bounds = array("I")
        """The start and the end of each run, in ascending order. An odd index is therefore the end of a run."""
        self._is_complete = True
        """False once there have been more than RUNS_MAX runs."""

    def add(self, start: int, end: int) -> None:
        """Note a filler, which may be known already."""
        bounds = self._bounds
        first, last = bisect_left(bounds, start), bisect_right(bounds, end)
        # A position that lies in a run, or touches one, is no longer a bound.
        new_bounds = [position for position, index in ((start, first), (end, last)) if index % 2 == 0]
        if len(bounds) - (last - first) + len(new_bounds) > 2 * RUNS_MAX:
            self._is_complete = False
        else:
            bounds[first:last] = array("I", new_bounds)

    def truncate(self, position: int) -> None:
        """Forget the fillers from a position on."""
        del self._bounds[bisect_left(self._bounds, position) :]
        if len(self._bounds) % 2:
            self._bounds.append(position)

    def around(self, piece: FileSlice) -> list[FileSlice] | None:
        """Return the parts of a slice that are no fillers, or the first SLICES_MAX of them.

        `piece` begins with a whole batch, and so does the result. It is None if that cannot be ensured.
        """
        if not self._is_complete:
            return None
        bounds, end = self._bounds, piece.position + piece.length
        first = bisect_right(bounds, piece.position)
        inner_bounds = bounds[first : min(bisect_left(bounds, end), first + 2 * SLICES_MAX)].tolist()
        begins_with_filler = first % 2 == 1
        # The slice may end inside the batch after its first run. Only a second run proves that it does not.
        if begins_with_filler and len(inner_bounds) < 2:
            return None
        edges = [*inner_bounds, end] if begins_with_filler else [piece.position, *inner_bounds, end]
        ranges = zip(edges[::2], edges[1::2], strict=False)
        return [FileSlice(piece.file, start, stop - start) for start, stop in ranges][:SLICES_MAX]
