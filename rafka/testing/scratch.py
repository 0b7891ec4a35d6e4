"""The temporary directories of test brokers."""

import os
import shutil
import tempfile
import weakref
from contextlib import suppress

MEMORY = "/dev/shm"  # noqa: S108 – the parent of a private directory
MEMORY_BYTES_MIN = 1 << 30
"""The free space that MEMORY needs in order to be used. A container has only 64 MB there by default."""


class ScratchDirectory:
    """A directory that lasts until `remove`, or as long as this object. A forked child leaves it alone."""

    def __init__(self, prefix: str, parent: str | None = None) -> None:
        self.path = tempfile.mkdtemp(prefix=prefix, dir=parent)
        self.remove = weakref.finalize(self, _remove, self.path, os.getpid())


def parent_for_data() -> str | None:
    """Return TMPDIR if it is set, else MEMORY if it has room; None stands for the system's choice."""
    with suppress(OSError):
        if chosen := os.environ.get("TMPDIR"):
            return chosen if os.access(chosen, os.W_OK) else None
        if os.access(MEMORY, os.W_OK) and shutil.disk_usage(MEMORY).free >= MEMORY_BYTES_MIN:
            return MEMORY
    return None


def _remove(path: str, pid: int) -> None:
    if os.getpid() == pid:
        shutil.rmtree(path, ignore_errors=True)
