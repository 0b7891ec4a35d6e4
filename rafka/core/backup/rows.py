"""What a backup knows of a partition, as rows of fixed size: the same in requests and in the store."""

from collections.abc import Iterable, Iterator
from struct import Struct
from typing import Final, NamedTuple

from rafka.core.store.extents import EXTENT_BYTES, Extent
from rafka.core.types import Buffer, Uuid

LogKey = tuple[Uuid, int]
"""A topic id and a partition."""

_CUT: Final = Struct(">16siiqqiqi")
_PROGRESS: Final = Struct(">qqiq")
_PIECE: Final = Struct(">16siqqiqqqqI")
_SEGMENT: Final = Struct(f">16si8xq{EXTENT_BYTES - 16}x")
"""A partition and an extent, of which this reads only the end offset."""
_WANTED: Final = Struct(f"{_CUT.size}s{_PROGRESS.size}s")
SEGMENT_BYTES: Final = _SEGMENT.size
WANTED_BYTES: Final = _WANTED.size
OUTDATED: Final = -1
"""The end offset of a piece that says: the log does not continue what is copied."""


class Cut(NamedTuple):
    """The committed offsets of a partition at one moment. last_epoch: of the last record; -1: unknown.

    stored_end, stored_epoch: those of its last extent, or of a boundary that its leader has set; 0: it has none. A
    restore point has the records below that as segments, and the others as pieces.
    """

    topic_id: Uuid
    partition: int
    leader_epoch: int
    start_offset: int
    end_offset: int
    last_epoch: int
    stored_end: int = 0
    stored_epoch: int = -1

    @property
    def key(self) -> LogKey:
        """Its partition."""
        return self.topic_id, self.partition

    @property
    def tail(self) -> "Cut":
        """The same without the records in extents."""
        return self._replace(
            start_offset=max(self.start_offset, self.stored_end), stored_end=0, stored_epoch=-1
        )


class CopyProgress(NamedTuple):
    """The offsets that a chain has copied of a partition.

    least_end: compaction may have removed some of these records in favour of later ones, up to this offset. No
    restore point may end below it.
    """

    start_offset: int
    end_offset: int
    last_epoch: int = -1
    least_end: int = 0


class CopiedPiece(NamedTuple):
    """Consecutive batches of a partition, and their place in a bundle. The offsets are as in `CopyProgress`."""

    topic_id: Uuid
    partition: int
    start_offset: int
    end_offset: int
    last_epoch: int = -1
    least_end: int = 0
    bundle: int = 0
    position: int = 0
    size_bytes: int = 0
    crc: int = 0

    @property
    def key(self) -> LogKey:
        """Its partition."""
        return self.topic_id, self.partition


def cut_rows(cuts: Iterable[Cut]) -> bytes:
    """Encode cuts."""
    return b"".join(_CUT.pack(*one) for one in cuts)


def cuts_in(rows: Buffer) -> list[Cut]:
    """Decode cuts."""
    return [Cut._make(row) for row in _CUT.iter_unpack(rows)]


def piece_rows(pieces: Iterable[CopiedPiece]) -> bytes:
    """Encode pieces."""
    return b"".join(_PIECE.pack(*one) for one in pieces)


def pieces_in(rows: Buffer) -> list[CopiedPiece]:
    """Decode pieces."""
    return [CopiedPiece._make(row) for row in _PIECE.iter_unpack(rows)]


def segment_row(key: LogKey, extent: Extent) -> bytes:
    """Encode the copy of one of a partition's extents."""
    return key[0] + key[1].to_bytes(4) + extent.row


def segments_from_last(rows: bytes) -> Iterator[tuple[LogKey, int, bytes]]:
    """Yield the partition, the end offset and the extent's row of each copy, backwards."""
    for end in range(len(rows), 0, -_SEGMENT.size):
        topic_id, partition, end_offset = _SEGMENT.unpack_from(rows, end - _SEGMENT.size)
        yield (topic_id, partition), end_offset, rows[end - EXTENT_BYTES : end]


def wanted_rows(wanted: Iterable[tuple[Cut, CopyProgress]]) -> bytes:
    """Encode what a leader is asked to copy: from the end of the progress to the end of the cut."""
    return b"".join(_CUT.pack(*cut) + _PROGRESS.pack(*progress) for cut, progress in wanted)


def wanted_in(rows: Buffer) -> list[tuple[Cut, CopyProgress]]:
    """Decode such rows."""
    return [
        (Cut._make(_CUT.unpack(cut)), CopyProgress._make(_PROGRESS.unpack(progress)))
        for cut, progress in _WANTED.iter_unpack(rows)
    ]
