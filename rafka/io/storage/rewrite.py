"""Performs `Rewrite`: writes to many files, and makes them durable together.

A sync for each of 50,000 files takes five times the CPU of their writes. So where `syncfs` is known to cover the data
and to report a failed write-back, one call replaces them. It also waits for what other programs have written to the
volume, which is why a few files are synced one by one.
"""

import ctypes
import os
import re
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import ExitStack
from itertools import islice

from rafka.core.effects import Write
from rafka.core.errors import DISK_FULL
from rafka.core.types import File
from rafka.io.storage.files import BINARY, OpenFiles, write_all
from rafka.io.storage.positional_io import sync_data

MANY_FILES = 1_000
FILES_AT_ONCE = 32
SYNCFS_SINCE = (5, 17)
"""Earlier kernels drop some of the errors."""
SYNCFS_FILE_SYSTEMS = frozenset({0xEF53, 0x58465342})
"""The magic numbers of ext4 and XFS. On others, such as FUSE, `syncfs` may not reach the device."""
STATFS_LONGS = 32


class Rewriter:
    """make_room: frees space for a write that met a full disk, and returns whether to retry it."""

    def __init__(self, files: OpenFiles, make_room: Callable[[Write], bool]) -> None:
        self._files = files
        self._make_room = make_room
        self.file = File("")
        """The file that an error is about."""

    def run(self, writes: Mapping[File, Sequence[Write]]) -> None:
        """Write to the files that exist, and sync them. Raises OSError."""
        if len(writes) < MANY_FILES or not _has_syncfs(self._files.root):
            self._sync_each(self._written(writes))
            return
        # The descriptor reports the errors that occur after it was opened.
        root = os.open(self._files.root, os.O_RDONLY | os.O_DIRECTORY)
        try:
            on_volume: list[File] = []
            self._sync_each(_elsewhere(self._written(writes), os.fstat(root).st_dev, on_volume))
            self.file = File("")
            if ctypes.CDLL(None, use_errno=True).syncfs(root):
                raise OSError(number := ctypes.get_errno(), os.strerror(number))
            # XFS flushes the drive's cache only with its log, which an overwrite may leave empty.
            self._sync_each(self._written({file: writes[file] for file in on_volume[:1]}))
        finally:
            os.close(root)

    def _written(self, writes: Mapping[File, Sequence[Write]]) -> Iterator[tuple[File, int]]:
        """Write to each file that exists, and yield it with a descriptor that the caller closes."""
        for self.file, parts in writes.items():
            try:
                fd = os.open(self._files.path(self.file), os.O_WRONLY | BINARY)
            except FileNotFoundError:
                continue
            try:
                for write in parts:
                    self._write(fd, write)
            except OSError:
                os.close(fd)
                raise
            yield self.file, fd

    def _write(self, fd: int, write: Write) -> None:
        while True:
            try:
                write_all(fd, write.position, write.buffers)
            except OSError as error:
                if error.errno not in DISK_FULL or not self._make_room(write):
                    raise
            else:
                return

    def _sync_each(self, written: Iterator[tuple[File, int]]) -> None:
        with ThreadPoolExecutor(FILES_AT_ONCE) as pool:
            while self._sync_some(islice(written, FILES_AT_ONCE), pool):
                pass

    def _sync_some(self, written: Iterator[tuple[File, int]], pool: ThreadPoolExecutor) -> bool:
        """Sync files side by side and close them; return whether there were any."""
        syncs: list[tuple[File, Future[None]]] = []
        with ExitStack() as descriptors:
            for file, fd in written:
                descriptors.callback(os.close, fd)
                syncs.append((file, pool.submit(sync_data, fd)))
                descriptors.callback(wait, [syncs[-1][1]])
        for self.file, sync in syncs:
            sync.result()
        return bool(syncs)


def _elsewhere(
    written: Iterator[tuple[File, int]], device: int, on_device: list[File]
) -> Iterator[tuple[File, int]]:
    """Close and collect the files on a device, and yield the rest: a log's directory may be a link or a mount."""
    for file, fd in written:
        if os.fstat(fd).st_dev == device:
            os.close(fd)
            on_device.append(file)
        else:
            yield file, fd


def _has_syncfs(directory: str) -> bool:
    if sys.platform != "linux" or tuple(map(int, re.findall(r"\d+", os.uname().release)[:2])) < SYNCFS_SINCE:
        return False
    status = (ctypes.c_long * STATFS_LONGS)()  # `struct statfs`, which begins with the magic number
    is_known = ctypes.CDLL(None).statfs(os.fsencode(directory), status) == 0
    return is_known and status[0] & 0xFFFFFFFF in SYNCFS_FILE_SYSTEMS
