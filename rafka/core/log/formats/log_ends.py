"""The format of `.log-ends`, the record of how far each log of a data directory is durable.

The file consists of slots of SLOT_BYTES. The first holds the digest of a single broker's clean shutdown as a line
of text, or zeros. Each other slot is either zeros or the entry of one log:

    topic id (16)   partition (4)   synced offset (8)   committed offset (8)   zeros (24)   CRC-32 of all that (4)

An entry keeps its slot, and has its own checksum. A torn write therefore leaves each entry old, new or invalid.
The file may also end after the digest.
"""

from struct import Struct
from typing import Final, NamedTuple
from zlib import crc32

from rafka.core.types import File, TopicIdPartition, Uuid

LOG_ENDS: Final = File(".log-ends")
HIGH_WATERMARKS: Final = File(".high-watermarks")
"""A file that stands in for this one until its first save; see `core/migrations.py`."""
SLOT_BYTES: Final = 64
EMPTY_SLOT: Final = bytes(SLOT_BYTES)
_FIELDS: Final = Struct(">16siqq24x")


class DurableEnd(NamedTuple):
    """How far a log is known to have reached. Both offsets are exclusive, and the log may be longer."""

    synced: int
    """The batches below this offset were synced, so a crash cannot have torn them."""
    committed: int
    """The high watermark. With flush=os it may be above `synced`."""


NO_END: Final = DurableEnd(0, 0)


def encode_entry(key: TopicIdPartition, end: DurableEnd) -> bytes:
    """Return the content of a log's slot."""
    fields = _FIELDS.pack(*key, *end)
    return fields + crc32(fields).to_bytes(4)


def decode_entries(data: bytes) -> dict[int, tuple[TopicIdPartition, DurableEnd]]:
    """Return the valid entries of the file by their positions."""
    entries = {}
    for position in range(SLOT_BYTES, len(data) - SLOT_BYTES + 1, SLOT_BYTES):
        topic_id, index, synced, committed = _FIELDS.unpack_from(data, position)
        key, end = (Uuid(topic_id), index), DurableEnd(synced, committed)
        if encode_entry(key, end) == data[position : position + SLOT_BYTES]:
            entries[position] = key, end
    return entries


def digest_in(data: bytes) -> bytes:
    """Return the digest in the file's first slot; empty if there is none."""
    return data[:SLOT_BYTES].rstrip(b"\0")
