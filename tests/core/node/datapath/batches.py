"""Valid batches, and ways to make them invalid."""

import struct

from rafka.core.record.builder import Record, build_batch
from rafka.core.record.crc32c import crc32c
from tests.core.node.world import WALL_MS

DAY_MS = 86_400_000
EDITS = [
    (0, ">q", 1),  # base offset
    (8, ">i", 48),  # length
    (12, ">i", 9),  # leader epoch
    (16, ">b", 1),  # magic
    *((21, ">h", attributes) for attributes in (-1, 4, 5, 7, 8, 16, 32, 64, 128)),
    (23, ">i", 1),  # last offset delta
    (23, ">i", -1),
    (57, ">i", 0),  # count
    (57, ">i", -1),
    (27, ">q", WALL_MS - 2 * DAY_MS),  # the first timestamp
    (35, ">q", WALL_MS + DAY_MS),  # the largest
    (35, ">q", -1),
    (35, ">q", WALL_MS + 5),
    (61, ">b", 4),  # the length of the first record
    (43, ">q", 5),  # producer id, of sequence -1
]


def made(values, timestamp=WALL_MS, key=None, **fields):
    return bytes(build_batch([Record(key, value) for value in values], timestamp=timestamp, **fields))


def damaged(data, at, by):
    return bytes(byte ^ by if n == at else byte for n, byte in enumerate(data))


def doctored(data, edit):
    """Another header, with the sum that it should have."""
    position, form, number = edit
    changed = bytearray(data)
    struct.pack_into(form, changed, position, number)
    changed[17:21] = crc32c(bytes(changed[21:])).to_bytes(4, "big")
    return bytes(changed)
