"""Manages the file `.reserve`: disk space that is set aside so that data can still be deleted on a full disk.

Deleting needs small writes and renames of its own. When such an operation finds the disk full, the file shrinks and
the operation is repeated. The file grows back before producers get space again. `core/reserve.py` decides which
operations may have how much; each start divides the remaining reserve anew.
"""

import contextlib
import os
from collections.abc import Callable, Iterator
from typing import Final

from rafka.core.effects import MakeDir, Rename, Write
from rafka.core.errors import DISK_FULL
from rafka.core.log.formats.checkpoint import TEMPORARY
from rafka.core.log.formats.index import INDEX, TIME_INDEX
from rafka.core.reserve import BLOCK_BYTES, BYTES_MAX, Reserve, is_metadata_segment, reserve_bytes

FILE: Final = ".reserve"
START_BYTES: Final = 32 << 10
"""Enough for a start and some deletions."""


class Headroom:
    """The reserve of one data directory; it does nothing where `set_aside` has made none."""

    def __init__(self, root: str) -> None:
        self._root = root
        self._path = f"{root}/{FILE}"
        self._wanted = _wanted_bytes(root) if os.path.exists(self._path) else 0
        self._reserve = Reserve(_size_of(self._path))

    @property
    def is_short(self) -> bool:
        """Whether the reserve has given up space that it has not got back."""
        return self._reserve.size_bytes < self._wanted

    def retry(self, effect: Write | Rename | MakeDir, operation: Callable[[], None]) -> bool:
        """Repeat an operation that found the disk full, if it may use the reserve. Return whether it succeeded."""
        try:
            for _ in self._releases(effect):
                try:
                    operation()
                except OSError as error:
                    if error.errno not in DISK_FULL:
                        return False
                else:
                    return True
        except OSError:
            return False
        finally:
            self.refill()
        return False

    def _releases(self, effect: Write | Rename | MakeDir) -> Iterator[None]:
        """Release ever more of the reserve, and yield after each step. Raises OSError."""
        target = f"{self._root}/{effect.file}"
        if self._reserve.take(effect, _size_of(target)):
            # Only what the operation needs, because another program may take whatever is free.
            os.truncate(self._path, self._reserve.size_bytes)
            yield
            # XFS demands more free blocks than it then uses, and Btrfs frees only whole extents.
            os.truncate(self._path, 0)
            yield
        needs_inode = effect.file.endswith(TEMPORARY) and not os.path.exists(target)
        if self._wanted and needs_inode:
            os.unlink(self._path)
            self._reserve.resize(0)
            yield

    def refill(self) -> None:
        """Grow the reserve back, as far as there is space."""
        if self.is_short:
            self._reserve.resize(_grow(self._path, self._wanted))


def set_aside(root: str) -> None:
    """Create or refill the reserve before a start, as far as there is space."""
    path, wanted = f"{root}/{FILE}", _wanted_bytes(root)
    if _grow(path, wanted) < START_BYTES:
        with contextlib.suppress(OSError):
            _reclaim(root)
        _grow(path, wanted)


def _reclaim(root: str) -> None:
    """Find START_BYTES on a disk that filled up without a reserve. Raises OSError.

    First come the blocks behind the end of the metadata log (`metadata_reserve.py`), then indexes, which a log
    rebuilds.
    """
    files = list(_log_files(root))
    for name in filter(is_metadata_segment, files):
        # Truncating a file to its own length frees the blocks that were preallocated beyond its end.
        os.truncate(f"{root}/{name}", os.path.getsize(f"{root}/{name}"))
    missing = START_BYTES - _grow(f"{root}/{FILE}", START_BYTES)
    for name in files:
        if missing > 0 and name.endswith((INDEX, TIME_INDEX)) and (size := _size_of(f"{root}/{name}")):
            os.unlink(f"{root}/{name}")
            missing -= max(size, BLOCK_BYTES)


def _log_files(root: str) -> Iterator[str]:
    """Yield the files of all partitions, the oldest segments of each first."""
    for directory in sorted(os.listdir(root)):
        if directory.rpartition("-")[2].isdecimal() and os.path.isdir(f"{root}/{directory}"):
            yield from (f"{directory}/{name}" for name in sorted(os.listdir(f"{root}/{directory}")))


def _grow(path: str, wanted: int) -> int:
    """Make a file `wanted` bytes long, or as long as the disk allows; return its size."""
    with contextlib.suppress(OSError), open(path, "ab", buffering=0) as file:
        if hasattr(os, "posix_fallocate"):
            with contextlib.suppress(OSError):
                os.posix_fallocate(file.fileno(), 0, wanted)
        file.writelines(bytes(BLOCK_BYTES) for _ in range(_size_of(path), wanted, BLOCK_BYTES))
    return _size_of(path)


def _size_of(path: str) -> int:
    try:
        return os.path.getsize(path)
    except OSError:
        return 0


def _wanted_bytes(root: str) -> int:
    if not hasattr(os, "statvfs"):  # Windows
        return BYTES_MAX
    volume = os.statvfs(root)
    return reserve_bytes(volume.f_blocks * volume.f_frsize)
