"""What a scrub remembers across restarts: its position in the current pass, and the damage that it has found.

The file is overwritten in place and never synced. If it is torn or missing, a new pass begins. Any content is safe to
use, however old: a position only says where to continue, and a finding only says what to check again.

    crc         uint32  CRC-32C of the rest, up to the last finding
    began_ms    int64
    is_done     int8
    end_offset  int64
    count       int16   the number of findings
    the cursor, and then each finding, as: topic id (16 bytes), partition (int32), offset (int64)
"""

from struct import Struct
from typing import Final, NamedTuple

from rafka.core.record.crc32c import crc32c
from rafka.core.shape import field, mutable
from rafka.core.types import ZERO_UUID, Uuid

FINDINGS_MAX: Final = 1_000
UNKNOWN: Final = -1
_CRC: Final = Struct(">I")
_HEAD: Final = Struct(">q?qH")
_POSITION: Final = Struct(">16siq")
FILE_BYTES_MAX: Final = _CRC.size + _HEAD.size + (1 + FINDINGS_MAX) * _POSITION.size


class ScrubPosition(NamedTuple):
    """An offset in a partition. A pass visits positions in ascending order."""

    topic_id: Uuid
    partition: int
    offset: int


@mutable
class ScrubProgress:
    """The state of one scrub's current or last pass."""

    began_ms: int
    """The wall-clock time at which the pass began."""
    is_done: bool = False
    cursor: ScrubPosition = ScrubPosition(ZERO_UUID, 0, 0)
    """The next position to check."""
    end_offset: int = UNKNOWN
    """Where the cursor's partition ended when the pass reached it. The pass leaves the partition there, so that it
    does not chase a fast producer for ever.
    """
    findings: list[ScrubPosition] = field(factory=list)
    """The positions with damage that is not known to be repaired."""

    def encode(self) -> bytes:
        """Return the content of the file."""
        head = _HEAD.pack(self.began_ms, self.is_done, self.end_offset, len(self.findings))
        body = head + b"".join(_POSITION.pack(*position) for position in (self.cursor, *self.findings))
        return _CRC.pack(crc32c(body)) + body


def decode_progress(content: bytes) -> ScrubProgress | None:
    """Decode the content of the file; None if it is incomplete or corrupt."""
    head_end = _CRC.size + _HEAD.size
    if len(content) < head_end:
        return None
    began_ms, is_done, end_offset, count = _HEAD.unpack_from(content, _CRC.size)
    end = head_end + (1 + count) * _POSITION.size
    if len(content) < end or _CRC.unpack_from(content)[0] != crc32c(content[_CRC.size : end]):
        return None
    cursor, *findings = map(ScrubPosition._make, _POSITION.iter_unpack(content[head_end:end]))
    return ScrubProgress(began_ms, is_done, cursor, end_offset, findings)
