"""The part of the extent coordinator that tracks the newest records of diskless partitions.

The older records of such a partition are in *extents*, objects with the records of that partition alone. The
coordinator keeps a list of them, which each new leader *opens* with its leader epoch (`shard.py`). The list's *head*
is the record of its state, which includes that epoch, the offset at which the extents end, and whether the list is
closed because its topic is deleted or no longer tiered.

A broker uploads new records of several diskless partitions in one object, a *bundle*. One partition's part of a
bundle is a *piece*. A partition's *tail* is the sequence of committed pieces that follow its extents. A piece is
*covered*, and leaves the tail, once the partition's extent list reaches its end offset.

A piece is accepted if it has the leader epoch of its list's last open, and begins where the tail ends. Neither
value goes back, so a piece that was once refused or covered is never accepted later. A bundle whose last piece is
covered can therefore be deleted at once, whatever requests are still under way.

Each bundle carries a *generation*, a number that the coordinator raises periodically. A bundle that was never
committed is garbage once its generation is two behind, because the coordinator refuses such a bundle from the
moment that it decides to raise the generation so far. The clock only affects when a bundle is deleted, not whether
deleting it is safe. So the generation can be raised early when an erasure waits for old bundles to be deleted.
"""

from bisect import bisect_right
from collections.abc import Callable, Sequence
from itertools import islice
from typing import Final

from rafka.core.coordinator.extents import records
from rafka.core.coordinator.extents.records import ListHead, ListKey
from rafka.core.coordinator.shard import ShardRecord
from rafka.core.shape import field, mutable
from rafka.core.store.bundles import PIECE_BYTES, PIECES_MAX, BundleKey, BundlePiece, piece_at, pieces_in
from rafka.core.types import MonoNs, Now

GENERATION_NS_MIN: Final = 1_000_000_000
REMOVALS_MAX: Final = 1_000
RETRY_NS: Final = 500_000_000


@mutable(repr=False)
class Tails:
    """The tails of all diskless partitions, and the bundles that they refer to."""

    interval_ns: int
    """The time between two generations."""
    generation: int = 0
    """The highest committed generation, or 0 if the cluster has never had a diskless partition."""
    bundles: dict[BundleKey, int] = field(factory=dict)
    """The committed bundles, each with the number of its pieces that are in a tail."""
    producers: dict[ListKey, bytes] = field(factory=dict)
    """A snapshot of each partition's producers at the end of its extents."""
    _rows: dict[ListKey, bytearray] = field(factory=dict)
    """Each partition's tail, as encoded pieces of PIECE_BYTES each, in offset order."""
    _spent: dict[BundleKey, None] = field(factory=dict)
    """The committed bundles that have no piece in any tail, and still need a tombstone."""
    _pending: dict[ListKey, None] = field(factory=dict)
    """The partitions that have an uncommitted piece."""
    _given_generation: int = 0
    """The highest generation that was written, which may not be committed yet."""
    _raise_at: int = 0
    """When the generation is next raised, on the monotonic clock."""
    _wanted_generation: int = 0
    """Until this generation is committed, generations last only GENERATION_NS_MIN."""
    _remove_at: int = 0
    """No tombstones are written before this time, so that a failed write is repeated only after a pause."""

    @property
    def current_generation(self) -> int:
        """The generation for new bundles."""
        return max(self.generation, self._given_generation)

    def is_garbage(self, bundle: BundleKey) -> bool:
        """Return whether a bundle is not committed, and never will be with a piece in a tail."""
        generation, _nonce = bundle
        return generation < self.generation - 1 and bundle not in self.bundles

    def is_too_old(self, bundle: BundleKey) -> bool:
        """Return whether a bundle may be garbage by the time that its commit would be applied."""
        generation, _nonce = bundle
        return generation < self.current_generation - 1

    def end_offset(self, key: ListKey, head: ListHead) -> int:
        """Return the offset after a partition's last committed record."""
        rows = self._rows.get(key)
        return head.end_offset if rows is None else piece_at(rows, len(rows) // PIECE_BYTES - 1).end_offset

    def page(self, key: ListKey, offset: int) -> tuple[bytes, bool]:
        """Return the first pieces that end after an offset, and whether more follow."""
        rows = self._rows.get(key, bytearray())
        start = _count_up_to(rows, offset) * PIECE_BYTES
        stop = start + PIECES_MAX * PIECE_BYTES
        return bytes(rows[start:stop]), stop < len(rows)

    # ---- commits -------------------------------------------------------------------------------------

    def is_pending(self, key: ListKey) -> bool:
        """Return whether a partition's piece waits for its commit."""
        return key in self._pending

    def continues(self, piece: BundlePiece, head: ListHead | None) -> bool:
        """Return whether a piece is the next of its partition, and from its leader."""
        if head is None or head.is_closed or head.leader_epoch != piece.leader_epoch:
            return False
        return piece.start_offset == self.end_offset(piece.key, head)

    def ends_with(self, piece: BundlePiece) -> bool:
        """Return whether a piece is the last of its partition's tail."""
        return self._rows.get(piece.key, bytearray()).endswith(piece.row)

    def commit(self, bundle: BundleKey, accepted: list[BundlePiece]) -> ShardRecord:
        """Return the record of a bundle, and mark the partitions of its non-empty pieces as pending."""
        non_empty = [piece for piece in accepted if piece.size_bytes]
        self._pending |= dict.fromkeys(piece.key for piece in non_empty)
        return records.bundle_record(bundle, b"".join(piece.row for piece in non_empty))

    def first_generation(self) -> list[ShardRecord]:
        """Return the record that starts the generations, unless they have started."""
        return [] if self.generation else [records.generation_record(max(self._given_generation, 1))]

    # ---- records -------------------------------------------------------------------------------------

    def add(
        self, bundle: BundleKey, pieces: list[BundlePiece], head_of: Callable[[ListKey], ListHead | None]
    ) -> None:
        """Apply a bundle's record. Compaction may have left it before the heads of its lists."""
        self.bundles.setdefault(bundle, 0)
        for piece in pieces:
            self._pending.pop(piece.key, None)
            head = head_of(piece.key)
            if head is None or (not head.is_closed and piece.end_offset > head.end_offset):
                # A blank head ends at offset 0, so the piece is compared only with the tail, not with the extents.
                assert piece.start_offset >= self.end_offset(piece.key, ListHead()), "pieces do not overlap"
                self._rows.setdefault(piece.key, bytearray()).extend(piece.row)
                self.bundles[bundle] += 1
        if not self.bundles[bundle]:
            self._spent[bundle] = None

    def remove(self, bundle: BundleKey) -> None:
        """Apply a bundle's tombstone."""
        self.bundles.pop(bundle, None)
        self._spent.pop(bundle, None)

    def cover(self, key: ListKey, head: ListHead | None) -> None:
        """Drop the pieces that a list's new head covers, or all pieces if the list is closed or deleted."""
        rows = self._rows.get(key)
        if rows is None:
            return
        count = (
            len(rows) // PIECE_BYTES
            if head is None or head.is_closed
            else _count_up_to(rows, head.end_offset)
        )
        for index in range(count):
            bundle = piece_at(rows, index).bundle
            if bundle in self.bundles:  # during a load, its tombstone may come before this head
                self.bundles[bundle] -= 1
                if not self.bundles[bundle]:
                    self._spent[bundle] = None
        del rows[: count * PIECE_BYTES]
        if not rows:
            del self._rows[key]

    def started(self, head_of: Callable[[ListKey], ListHead | None]) -> None:
        """Drop the pieces of the lists whose every record is compacted away."""
        for key in [list_key for list_key in self._rows if head_of(list_key) is None]:
            self.cover(key, None)

    def keep_producers(self, key: ListKey, snapshot: bytes | None) -> None:
        """Apply the record of a partition's producers."""
        if snapshot is None:
            self.producers.pop(key, None)
        else:
            self.producers[key] = snapshot

    def write_failed(self, failed: Sequence[ShardRecord], now: Now) -> None:
        """Release the partitions of a bundle that was not committed, and schedule failed tombstones again."""
        for key, rows in failed:
            if key[0] == records.BUNDLE and rows is None:
                self._spent[records.BUNDLE_KEY.unpack(key)[1:]] = None
                self._remove_at = now.mono + RETRY_NS
            elif key[0] == records.BUNDLE:
                for piece in pieces_in(rows or b""):
                    self._pending.pop(piece.key, None)

    # ---- upkeep --------------------------------------------------------------------------------------

    def retire(self, bundle: BundleKey) -> None:
        """End a bundle's generation early. If the bundle is not committed, also let it become garbage early."""
        generation, _nonce = bundle
        if generation <= self.current_generation:
            wanted = generation + (1 if bundle in self.bundles else 2)
            self._wanted_generation = max(self._wanted_generation, wanted)

    @property
    def _next_raise_at(self) -> int:
        if self.generation >= self._wanted_generation:
            return self._raise_at
        last_raised_at = self._raise_at - max(self.interval_ns, GENERATION_NS_MIN)
        return last_raised_at + GENERATION_NS_MIN

    def deadline(self) -> MonoNs | None:
        """Return when `due_records` next has records to write."""
        if self._spent:
            return MonoNs(min(self._remove_at, self._next_raise_at))
        return MonoNs(self._next_raise_at) if self.generation else None

    def due_records(self, now: Now) -> list[ShardRecord]:
        """Return the next generation, or tombstones for bundles without a piece in any tail."""
        if (self.generation or self._spent) and now.mono >= self._next_raise_at:
            self._raise_at = now.mono + max(self.interval_ns, GENERATION_NS_MIN)
            self._given_generation = self.current_generation + 1
            return [records.generation_record(self._given_generation)]
        removed = list(islice(self._spent, REMOVALS_MAX if now.mono >= self._remove_at else 0))
        for bundle in removed:
            del self._spent[bundle]
        return [records.bundle_record(bundle, None) for bundle in removed]


def _count_up_to(rows: bytearray, offset: int) -> int:
    """Return how many of the first pieces end at or before an offset."""
    return bisect_right(
        range(len(rows) // PIECE_BYTES), offset, key=lambda index: piece_at(rows, index).end_offset
    )
