"""Finds out whether the store still has all that a chain's points name.

Each point builds on those before it, so one lost object spoils all later points too. Only names are compared:
`rafka backup verify` checks the bytes.
"""

from collections.abc import Callable
from struct import Struct
from typing import Final

from rafka.core.backup.names import DATA, POINTS, ROOT, SEGMENTS, PointId, bundle_of, point_of
from rafka.core.backup.points import read_head
from rafka.core.backup.reads import DamagedBackup, each_entry
from rafka.core.backup.segments import TURN_ENTRIES_BYTES, segment_id, segment_ids
from rafka.core.effects import GetObject
from rafka.core.script import Script
from rafka.core.shape import field, mutable

_ID: Final = Struct(">Q")


@mutable(repr=False)
class Inventory:
    """The objects that a point and its ancestors name, with eight bytes for each. Each point is read once."""

    _points: bytearray = field(factory=bytearray)
    _bundles: bytearray = field(factory=bytearray)
    _segments: bytearray = field(factory=bytearray)
    _unread: list[tuple[PointId, int]] = field(factory=list)
    """The walks that a failure has cut short: the next point of each, and the number at which it ends."""
    _count: int = 0

    def check(self, point: PointId) -> Script[None]:
        """Take the last checked point or a descendant. Raises DamagedBackup if an object is gone, and BackupError."""
        if point.number >= self._count:
            self._unread.append((point, self._count))
            self._count = point.number + 1
        while self._unread:
            step, last = self._unread[-1]
            parent = yield from self._add(step)
            self._unread[-1:] = [(parent, last)] if parent is not None and step.number > last else []
        chain = point.chain
        yield from _find(chain.folder(POINTS), _point_id, self._points, point)
        yield from _find(chain.folder(DATA), bundle_of, self._bundles, point)
        yield from _find(f"{ROOT}/{chain.source}/{SEGMENTS}", segment_id, self._segments, point)

    def _add(self, point: PointId) -> Script[PointId | None]:
        head, segments = (yield from read_head(point)), []
        bundles = dict.fromkeys(one.bundle for one in (yield from head.read_pieces()))
        for position in head.segment_pages:
            segments.append(segment_ids((yield from head.read_segments(position))))  # noqa: PERF401 – it yields
        self._points += _ID.pack(point.number << 32 | point.nonce)
        self._bundles += b"".join(map(_ID.pack, bundles))
        self._segments += b"".join(segments)
        return head.parent


def _point_id(name: str) -> int | None:
    point = point_of(name)
    return None if point is None else point.number << 32 | point.nonce


def _find(folder: str, id_of: Callable[[str], int | None], named: bytearray, point: PointId) -> Script[None]:
    """Between long stretches, a small read of the point lets a broker serve others."""
    if not named:
        return
    listed: set[int | None] = set()
    yield from each_entry(folder, lambda one: listed.add(id_of(one.name)))
    for start in range(0, len(named), TURN_ENTRIES_BYTES):
        if start:
            yield GetObject(point.name, 0, 1)
        if any(one not in listed for (one,) in _ID.iter_unpack(named[start : start + TURN_ENTRIES_BYTES])):
            raise DamagedBackup(f"an object in {folder} is missing")
