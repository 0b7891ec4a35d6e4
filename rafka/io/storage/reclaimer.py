"""Frees the storage of removed files in a thread.

The kernel frees a file's pages and blocks when its last name and its last descriptor are gone, within the call that
takes the last of them. That lasts hundreds of milliseconds for a full segment, and several for any file on a volume
that discards at once. So the loop holds a descriptor while it removes the name, and a thread closes that descriptor.
"""

import os
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from threading import Thread

from rafka.io.limits import is_kept_for_imports

_HOLD: int = getattr(os, "O_PATH", os.O_RDONLY) | getattr(os, "O_NOFOLLOW", 0)
FILES_AT_ONCE = 16
"""The thread ends after these, so a busy loop does not find hundreds of results in one turn."""
Call = Callable[[], None]


class Reclaimer:
    """The removed files of one driver. soon: runs a call on the loop. limit: of the descriptors that it holds."""

    def __init__(self, soon: Callable[[Call], None], limit: int) -> None:
        self._soon = soon
        self._limit = limit
        self._waiting: list[tuple[int, Call]] = []
        self._closing = 0

    def hold(self, path: str) -> int | None:
        """Open what is about to lose its name. None: the removal itself has to free it, if it exists."""
        if os.name != "posix" or len(self._waiting) + self._closing >= self._limit:
            return None
        try:
            fd = os.open(path, _HOLD)
        except OSError:
            return None
        if is_kept_for_imports(fd):
            os.close(fd)
            return None
        return fd

    def release(self, fd: int, then: Call) -> None:
        """Close a descriptor from `hold`, and make a call on the loop afterwards."""
        self._waiting.append((fd, then))
        self._start()

    def _start(self) -> None:
        if self._closing or not self._waiting:
            return
        files, self._waiting = self._waiting[:FILES_AT_ONCE], self._waiting[FILES_AT_ONCE:]
        self._closing = len(files)
        try:
            Thread(target=self._close, args=(files,), name="rafka-reclaim").start()
        except RuntimeError:  # no thread is available, or the interpreter is ending
            self._close(files)

    def _close(self, files: list[tuple[int, Call]]) -> None:
        for fd, then in files:
            with suppress(OSError):  # the descriptor is gone either way
                os.close(fd)
            with suppress(RuntimeError):  # the driver has ended
                self._soon(partial(self._closed, then))

    def _closed(self, then: Call) -> None:
        self._closing -= 1
        self._start()
        then()
