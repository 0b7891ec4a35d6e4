"""Reads from the device instead of the page cache, in a thread (the `ReadDirect` effect).

The scrub uses it. An ordinary read would check the cached copy instead of the disk, and would push the data that
consumers need out of the cache. Each read opens its own descriptor, because O_DIRECT applies to a descriptor as a
whole.
"""

import errno
import mmap
import os
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial

from rafka.core.effects import ReadDirect
from rafka.core.events import Loaded
from rafka.io.storage.disk import Disk
from rafka.io.storage.positional_io import BLOCK_BYTES, read_into


class DirectReader:
    """Performs the O_DIRECT reads of one driver. `soon` schedules a call on the event loop from another thread."""

    def __init__(self, disk: Disk, soon: Callable[[Callable[[], None]], None]) -> None:
        self._disk = disk
        self._soon = soon
        self._pool = ThreadPoolExecutor(1, "rafka-scrub")

    def perform(self, effect: ReadDirect) -> None:
        """Begin to read, and answer in a later turn."""
        try:
            self._pool.submit(self._read, effect)
        except RuntimeError:  # no thread is available, or the interpreter is ending
            self._pool.shutdown(cancel_futures=True)
            self._pool = ThreadPoolExecutor(1, "rafka-scrub")
            self._disk.fail(
                effect.file, effect.token, "read", OSError(errno.EAGAIN, "no thread is available")
            )
        else:
            self._disk.pending += 1

    def close(self) -> None:
        """Wait for the thread."""
        self._pool.shutdown(cancel_futures=True)

    def _read(self, effect: ReadDirect) -> None:
        result: bytes | OSError
        try:
            result = read_direct(self._disk.files.path(effect.file), effect.position, effect.length)
        except OSError as error:
            result = error
        with suppress(RuntimeError):  # the driver has ended
            self._soon(partial(self._finish, effect, result))

    def _finish(self, effect: ReadDirect, result: bytes | OSError) -> None:
        disk = self._disk
        disk.pending -= 1
        if isinstance(result, OSError):
            disk.fail(effect.file, effect.token, "read", result)
        else:
            disk.answer(Loaded(effect.file, effect.token, result))
        disk.retry_queued()


def read_direct(path: str, position: int, length: int) -> bytes:
    """Read up to `length` bytes past the page cache; fewer only at the end of the file. Raises OSError."""
    skipped_bytes = position % BLOCK_BYTES
    wanted_bytes = skipped_bytes + length
    block_count = wanted_bytes // BLOCK_BYTES + 1
    # An anonymous mapping begins at a page boundary. It is freed with its last view.
    buffer = memoryview(mmap.mmap(-1, block_count * BLOCK_BYTES))
    filled_bytes = 0
    fd = _open_direct(path)
    try:
        while filled_bytes < wanted_bytes:
            read_bytes = read_into(fd, buffer[filled_bytes:], position - skipped_bytes + filled_bytes)
            filled_bytes += read_bytes
            if read_bytes == 0 or read_bytes % BLOCK_BYTES:  # the end of the file
                break
    finally:
        os.close(fd)
    return bytes(buffer[skipped_bytes : min(filled_bytes, wanted_bytes)])


def _open_direct(path: str) -> int:
    if sys.platform != "linux":
        raise OSError(errno.ENOTSUP, "direct reads need Linux")
    return os.open(path, os.O_RDONLY | os.O_DIRECT)  # type: ignore[unreachable, unused-ignore]  # Linux only
