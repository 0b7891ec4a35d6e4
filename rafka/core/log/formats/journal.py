"""The format of the journal's files, which are named `journal/<id, 16 hex digits>`.

The journal is a write-ahead log that all logs of a broker share, so that one sync makes the small writes of many
partitions durable. A file is a sequence of frames. A frame is written and synced as a unit, and has one entry for
each write to a segment. All numbers are big-endian, and sizes are in bytes:

    frame   the file's id (8), the length of the entries (4), their CRC-32C (4), the entries
    entry   a position (8), the length of the data (4), the length of the path (2), a segment's path, the data

An entry says that the segment has this data at this position. A file that is reused gets a new id, so its old
frames are no longer recognized. The id is random, so a producer cannot send a record that would be taken for a
frame.
"""

from collections.abc import Iterator
from struct import Struct
from typing import Final

from rafka.core.record.crc32c import crc32c, summed
from rafka.core.types import Buffer, File
from rafka.speedups import hot

JOURNAL: Final = File("journal")
FINALIZED: Final = File(".finalized")
"""The file that names the release which created a data directory. The previous release needs it to use a journal."""
ID_BYTES: Final = 8
FRAME: Final = Struct(">8sII")
ENTRY: Final = Struct(">qIH")

SegmentBytes = tuple[File, int, memoryview]
"""One entry: the path of a segment, a position in it, and the data at that position."""


def path_of(file_id: bytes) -> File:
    """Return the path of a journal file."""
    return File(f"{JOURNAL}/{file_id.hex()}")


def id_of(name: str) -> bytes | None:
    """Return the id in the name or path of a journal file; None for any other name."""
    digits = name.rpartition("/")[2]
    is_id = len(digits) == 2 * ID_BYTES and not digits.strip("0123456789abcdef")
    return bytes.fromhex(digits) if is_id else None


@hot
def frame(file_id: bytes, parts: list[Buffer]) -> list[Buffer]:
    """Return the buffers of a frame. For each entry, `parts` has the packed ENTRY, the path and the data."""
    body = b"".join(parts)
    return [FRAME.pack(file_id, len(body), summed(body, 0)), body]


def frames_in(data: bytes | bytearray, file_id: bytes) -> Iterator[tuple[int, memoryview]]:
    """Yield the position and the entries of each valid frame, also of those behind a damaged one."""
    view, start = memoryview(data), 0
    while 0 <= (start := data.find(file_id, start)) <= len(data) - FRAME.size:
        _, length, crc = FRAME.unpack_from(data, start)
        body = view[start + FRAME.size : start + FRAME.size + length]
        if 0 < length == len(body) and crc32c(body) == crc:
            yield start, body
            start += FRAME.size + length
        else:
            start += 1


def entries_in(body: memoryview) -> Iterator[SegmentBytes]:
    """Yield the entries of a valid frame."""
    entry_start = 0
    while entry_start < len(body):
        position, length, path_length = ENTRY.unpack_from(body, entry_start)
        data_start = entry_start + ENTRY.size + path_length
        yield (
            File(str(body[entry_start + ENTRY.size : data_start], "utf-8")),
            position,
            body[data_start : data_start + length],
        )
        entry_start = data_start + length
