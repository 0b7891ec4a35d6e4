"""Checks that the store still has every object that the restore points of a chain refer to.

A chain is a full copy followed by incremental restore points. A point refers to its parent point, and to two kinds
of objects with records: bundles, which have batches of several partitions, and segments, which have the format of
tiered storage.

Each point builds on those before it, so one lost object spoils all later points too. Only names are compared;
`rafka backup verify` checks the bytes.
"""

from collections.abc import Callable
from struct import Struct
from typing import Final

from rafka.core.backup.gaps import RecordGap, gaps_in
from rafka.core.backup.names import DATA, POINTS, ROOT, SEGMENTS, PointId, bundle_of, point_of
from rafka.core.backup.points import read_head
from rafka.core.backup.reads import DamagedBackup, each_entry
from rafka.core.backup.segments import TURN_ENTRIES_BYTES, segment_id, segment_ids
from rafka.core.script import GiveWay, Script
from rafka.core.shape import field, mutable

_ID: Final = Struct(">Q")


@mutable(repr=False)
class Inventory:
    """The ids of the objects that a restore point and its ancestors refer to.

    The inventory is kept between checks, so each point is read only once. Each id is packed into eight bytes.
    """

    gaps: dict[RecordGap, None] = field(factory=dict)
    """The gaps among the segments of those points."""
    _points: bytearray = field(factory=bytearray)
    _bundles: bytearray = field(factory=bytearray)
    _segments: bytearray = field(factory=bytearray)
    _unread: list[tuple[PointId, int]] = field(factory=list)
    """The ranges of points that are yet to be read. Each range is read from its newest point through the parents.

    An entry has the next point to read, and the number of the oldest point of the range.
    """
    _count: int = 0
    """The number of points that have been read, or are covered by `_unread`."""

    def check(self, point: PointId, bad_object: str = "") -> Script[None]:
        """Check a point, which must be the last checked point or one of its descendants.

        Raises DamagedBackup if an object is missing or is `bad_object`, and BackupError if the store fails.
        """
        if point.number >= self._count:
            self._unread.append((point, self._count))
            self._count = point.number + 1
        while self._unread:
            ancestor, oldest_number = self._unread[-1]
            parent = yield from self._add(ancestor)
            if parent is not None and ancestor.number > oldest_number:
                self._unread[-1:] = [(parent, oldest_number)]
            else:
                del self._unread[-1:]
        chain = point.chain
        yield from _find(chain.folder(POINTS), _point_id, self._points, bad_object)
        yield from _find(chain.folder(DATA), bundle_of, self._bundles, bad_object)
        yield from _find(f"{ROOT}/{chain.source}/{SEGMENTS}", segment_id, self._segments, bad_object)

    def _add(self, point: PointId) -> Script[PointId | None]:
        """Add the objects of one point, and return its parent."""
        head = yield from read_head(point)
        segments = []
        bundles = dict.fromkeys(piece.bundle for piece in (yield from head.read_pieces()))
        for position in head.segment_pages:
            rows = yield from head.read_segments(position)
            segments.append(segment_ids(rows))
            self.gaps |= dict.fromkeys(gaps_in(rows))
        self._points += _ID.pack(point.number << 32 | point.nonce)
        self._bundles += b"".join(map(_ID.pack, bundles))
        self._segments += b"".join(segments)
        return head.parent


def _point_id(name: str) -> int | None:
    """Return the id of the restore point with this object name: its number and its nonce, in 32 bits each."""
    point = point_of(name)
    return None if point is None else point.number << 32 | point.nonce


def _find(folder: str, id_of: Callable[[str], int | None], named: bytearray, bad_object: str) -> Script[None]:
    """Raise DamagedBackup unless the folder has an object for each id that is packed into `named`.

    `id_of` turns an object's name into its id.
    """
    if not named:
        return
    listed: set[int | None] = set()
    yield from each_entry(
        folder, lambda entry: listed.add(None if entry.name == bad_object else id_of(entry.name))
    )
    for start in range(0, len(named), TURN_ENTRIES_BYTES):
        if start:
            yield GiveWay()
        if any(
            object_id not in listed
            for (object_id,) in _ID.iter_unpack(named[start : start + TURN_ENTRIES_BYTES])
        ):
            raise DamagedBackup(f"an object in {folder} is missing")
