"""The format of an object of tiered storage: a partition's batches as the log stored them, then their index.

The index divides the batches into chunks, each of which is read by one request and checked by itself. The extent,
which is the cluster's record of the object (`extents.py`), has the index's size and CRC. So no byte of another
object can pass for this one's.

    version     int8    0
    flags       int8    1: a batch header may state a wrong largest timestamp
    count       int32, then for each chunk:
        end_offset      int64
        end_position    int64
        max_timestamp   int64   no record of the chunk has a larger one
        crc             uint32  CRC-32C of the chunk
    aborted     the entries of `.txnindex` for all aborted transactions with records in the extent
"""

from struct import Struct
from typing import Final, NamedTuple

from rafka.core.shape import value

_VERSION: Final = 0
_HEAD: Final = Struct(">b?i")
_CHUNK: Final = Struct(">qqqI")


class ChunkEnd(NamedTuple):
    """The index entry of one chunk."""

    end_offset: int
    end_position: int
    max_timestamp: int
    crc: int


@value
class ExtentIndex:
    """The decoded index of an extent's object. The module's docstring describes the fields."""

    has_wrong_headers: bool
    chunks: list[ChunkEnd]
    aborted: bytes

    def range_of(self, number: int) -> tuple[int, int, int]:
        """Return a chunk's position in the object, its size and its CRC."""
        start = self.chunks[number - 1].end_position if number else 0
        chunk = self.chunks[number]
        return start, chunk.end_position - start, chunk.crc

    def encode(self) -> bytes:
        """Return the bytes that follow the batches."""
        head = _HEAD.pack(_VERSION, self.has_wrong_headers, len(self.chunks))
        return b"".join([head, *(_CHUNK.pack(*chunk) for chunk in self.chunks), self.aborted])


def index_in(data: bytes) -> ExtentIndex:
    """Decode an index whose CRC is right."""
    _, has_wrong_headers, count = _HEAD.unpack_from(data)
    end = _HEAD.size + count * _CHUNK.size
    chunks = [ChunkEnd._make(row) for row in _CHUNK.iter_unpack(data[_HEAD.size : end])]
    return ExtentIndex(has_wrong_headers, chunks, data[end:])
