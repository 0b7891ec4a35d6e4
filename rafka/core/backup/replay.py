"""Reads the records of a restore point.

A point has a partition's older records as segments, which are objects in the format of tiered storage and are read
in chunks. It has the other records as pieces, which are runs of the partition's batches. The pieces that one broker
has uploaded at once share an object, called a bundle. A partition's cut says which offsets the point has.

A point stores only the pieces that are new since its parent, the previous point of its chain. `plan_replay` walks
from the point back through its ancestors to find where each partition begins. `replay` then reads the bytes, oldest
first.

A partition that was copied again from its start also has older pieces in the chain. These are skipped. Memory grows
with the number of partitions, points and segments, but not with the number of pieces.
"""

from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from itertools import groupby, islice
from typing import Final

from rafka.core.backup.names import PointId
from rafka.core.backup.points import read_pieces
from rafka.core.backup.reads import READ_AHEAD, DamagedBackup, read_until
from rafka.core.backup.rows import CopiedPiece, Cut, LogKey
from rafka.core.backup.segments import ExtentsByLog, read_chunk, read_extents, read_index
from rafka.core.effects import GetObject
from rafka.core.record.batch import Batch, split
from rafka.core.record.crc32c import crc32c
from rafka.core.script import Script
from rafka.core.shape import value
from rafka.core.store.extents import Extent

TakeBatches = Callable[[LogKey, list[Batch]], Script[None]]
AHEAD_MAX: Final = 32
AHEAD_BYTES_MAX: Final = 64 << 20
"""With AHEAD_MAX, the limit on the bundles and chunks that are prefetched."""


@value
class ReplayPlan:
    """What `replay` must read to restore some partitions."""

    points: list[PointId]
    """The points that have needed pieces, oldest first."""
    firsts: dict[LogKey, tuple[int, int]]
    """Each partition's first needed piece: the number of its point, and its index among that point's pieces."""
    extents: ExtentsByLog
    """Each partition's segments, whose records come before those of its pieces."""
    size_bytes: int


def plan_replay(point: PointId, cuts: Sequence[Cut]) -> Script[ReplayPlan]:
    """Find the segments and pieces of the partitions in `cuts`, which belong to `point`. Raises BackupError."""
    extents = yield from read_extents(point, cuts)
    # A cut's tail is the part after its segments, which must come from pieces.
    tails = (cut.tail for cut in cuts)
    # For each partition, the range of offsets for which no piece has been found yet. It shrinks from its end.
    missing_ranges = {
        cut.key: (cut.start_offset, cut.end_offset) for cut in tails if cut.start_offset < cut.end_offset
    }
    points = []
    first_pieces = {}
    size_bytes = sum(segments.size_bytes for segments in extents.values())
    ancestor: PointId | None = point
    while missing_ranges and ancestor is not None:
        pieces, parent = yield from read_pieces(ancestor)
        size_before = size_bytes
        for piece_index, piece in reversed(list(enumerate(pieces))):
            if piece.key not in missing_ranges:
                continue
            start, end = missing_ranges[piece.key]
            if piece.end_offset != end:
                raise DamagedBackup(
                    f"{ancestor.name} has a piece that ends at {piece.end_offset}, not at {end}"
                )
            size_bytes += piece.size_bytes
            missing_ranges[piece.key] = start, piece.start_offset
            if piece.start_offset <= start:
                del missing_ranges[piece.key]
                first_pieces[piece.key] = ancestor.number, piece_index
        if size_bytes > size_before:
            points.append(ancestor)
        ancestor = parent
    if missing_ranges:
        raise DamagedBackup(
            f"the chain of {point.name} lacks the first records of {len(missing_ranges)} partition(s)"
        )
    return ReplayPlan(points[::-1], first_pieces, extents, size_bytes)


def replay(plan: ReplayPlan, take: TakeBatches) -> Script[None]:
    """Give `take` the checked batches of each partition, in order. The first may lie below the log start offset.

    This costs one request for each bundle, and one for each chunk of a segment. Raises BackupError.
    """
    stored_ends = {}
    for key, extents in plan.extents.items():
        for extent in map(extents.at, range(len(extents))):
            stored_ends[key] = extent.end_offset
            yield from _take_segment(key, extent, take)
    prefetched: deque[tuple[GetObject, list[CopiedPiece]]] = deque()
    for point in plan.points:
        pieces, _ = yield from read_pieces(point)
        needed = (
            piece
            for piece_index, piece in enumerate(pieces)
            if piece.key in plan.firsts and plan.firsts[piece.key] <= (point.number, piece_index)
        )
        for bundle, bundle_pieces in groupby(needed, key=lambda needed_piece: needed_piece.bundle):
            group = list(bundle_pieces)
            start, end = group[0].position, group[-1].position + group[-1].size_bytes
            prefetched.append((GetObject(point.chain.bundle(bundle), start, end - start, READ_AHEAD), group))
            # This only starts a prefetch. `_take_bundle` reads the bytes later.
            yield prefetched[-1][0]
            while len(prefetched) > AHEAD_MAX or sum(get.length for get, _ in prefetched) > AHEAD_BYTES_MAX:
                yield from _take_bundle(*prefetched.popleft(), stored_ends, take)
    while prefetched:
        yield from _take_bundle(*prefetched.popleft(), stored_ends, take)


def _take_segment(key: LogKey, extent: Extent, take: TakeBatches) -> Script[None]:
    """Read one segment chunk by chunk, and give `take` the batches of each."""
    index = yield from read_index(extent)
    ranges = map(index.range_of, range(len(index.chunks)))
    prefetches = (GetObject(extent.object_id.name, start, size, READ_AHEAD) for start, size, _ in ranges)
    # Prefetch as many chunks as fit into AHEAD_BYTES_MAX at their average size.
    prefetch_count = min(AHEAD_MAX, AHEAD_BYTES_MAX * len(index.chunks) // max(extent.size_bytes, 1))
    for number in range(len(index.chunks)):
        # Start the prefetch of the first chunks at once, and then of one more for each chunk that is read.
        for prefetch in islice(prefetches, 1 if number else 1 + prefetch_count):  # noqa: UP028 – each gets an answer
            yield prefetch
        yield from take(key, (yield from read_chunk(extent, index, number, key[0])))


def _take_bundle(
    get: GetObject, pieces: list[CopiedPiece], stored_ends: dict[LogKey, int], take: TakeBatches
) -> Script[None]:
    """Read a bundle, and give `take` the batches of its pieces, except for those that the segments already had."""
    data = yield from read_until(get.name, get.position, get.length, partial(_fit, pieces))
    for piece in pieces:
        batches, stored_end = split(_part(data, piece, get.position)), stored_ends.get(piece.key, 0)
        yield from take(piece.key, [batch for batch in batches if batch[1].last_offset >= stored_end])


def _part(data: bytes, piece: CopiedPiece, start: int) -> memoryview:
    """Return a piece's bytes from `data`, which is the bundle's content from the position `start` on."""
    return memoryview(data)[piece.position - start :][: piece.size_bytes]


def _fit(pieces: list[CopiedPiece], data: bytes) -> bool:
    """Return whether the bytes that were read match the CRC of every piece."""
    return all(crc32c(_part(data, piece, pieces[0].position)) == piece.crc for piece in pieces)
