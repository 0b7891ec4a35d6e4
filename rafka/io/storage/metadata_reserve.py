"""Preallocates space for the metadata log, so that a topic deletion can still be recorded on a full disk.

Blocks beyond the end of the file are allocated with fallocate(2) and FALLOC_FL_KEEP_SIZE, which leaves the file's
length unchanged. If that is unsupported or the disk is already full, it is retried `RETRY_BYTES` later.
"""

import sys
from typing import Final

from rafka.core.reserve import is_metadata_segment
from rafka.io.libc import libc

RESERVED_BYTES: Final = 64 << 10
"""Enough for several hundred deletions. At least half is always allocated."""
RETRY_BYTES: Final = 4 << 10
NEVER: Final = 1 << 62
_KEEP_SIZE: Final = 1


def first_room_at(name: str) -> int:
    """Return the write position that triggers a file's first preallocation: 0, or NEVER for ordinary files."""
    return 0 if is_metadata_segment(name) else NEVER


def reserve(fd: int, position: int) -> int:
    """Preallocate from `position` on; return the position that triggers the next preallocation."""
    return position + (RESERVED_BYTES // 2 if _allocate(fd, position, RESERVED_BYTES) else RETRY_BYTES)


def _allocate(fd: int, position: int, length: int) -> bool:
    if not sys.platform.startswith("linux"):
        return False
    import ctypes  # type: ignore[unreachable, unused-ignore]  # Linux only

    call = getattr(libc(), "fallocate64", None) or getattr(libc(), "fallocate", None)
    if call is None:
        return False
    status: int = call(fd, _KEEP_SIZE, ctypes.c_int64(position), ctypes.c_int64(length))
    return status == 0
