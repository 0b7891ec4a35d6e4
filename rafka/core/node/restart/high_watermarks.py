"""Reads `.high-watermarks`, in which a cluster's brokers of releases up to 0.2.0 record what their logs have committed.

The file has a length and a checksum, and then the topic id, index and high watermark of each partition. This release
uses it for one start, and removes it once `.log-ends` has taken over (`end_recorder.py`).
"""

from struct import Struct
from typing import Final
from zlib import crc32

from rafka.core.errors import StorageError
from rafka.core.log.directory import content
from rafka.core.script import Script
from rafka.core.types import File, TopicIdPartition, Uuid

HIGH_WATERMARKS: Final = File(".high-watermarks")
_HEAD: Final = Struct(">II")
"""The length and the CRC of the entries."""
_ENTRY: Final = Struct(">16siq")


def read_high_watermarks(size_bytes: int) -> Script[dict[TopicIdPartition, int]]:
    """Return the high watermarks in the file; none if it is torn or unreadable."""
    try:
        data = yield from content(HIGH_WATERMARKS, size_bytes)
    except StorageError:
        return {}
    length, crc = _HEAD.unpack_from(data) if len(data) >= _HEAD.size else (0, 0)
    entries = bytes(data[_HEAD.size : _HEAD.size + length])
    if crc32(entries) != crc or len(entries) % _ENTRY.size:
        return {}
    return {(Uuid(topic_id), index): offset for topic_id, index, offset in _ENTRY.iter_unpack(entries)}
