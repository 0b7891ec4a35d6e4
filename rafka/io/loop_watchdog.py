"""Reports a system call that blocks the event loop, and ends a process whose shutdown waits for a hanging disk.

Writes, changes of names and `sendfile` are direct calls on the loop's own thread, so a disk that hangs can stop the
whole node, including `core/node/disk_watchdog.py`. A cluster then replaces the node as it does a frozen one, but
only another thread can say why. That thread samples `Tally.performing`. It counts samples rather than time, so a
process that was suspended is not taken for one that is blocked.

After Stop the driver waits for the disk operations in flight, because the kernel still uses their buffers. If they
make no progress, the process exits as if it had been killed. No acknowledged record depends on a clean shutdown.
"""

import os
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Final

from rafka.core.effects import DiskEffect, Note, Send, Stop
from rafka.core.node.disk_watchdog import DISK_HANGS, DISK_WORKS
from rafka.io.log_output import LogOutput
from rafka.observe.tally import Tally

SAMPLES_PER_TIMEOUT: Final = 4
EXIT_CODE: Final = 1
BLOCKED: Final = "the call blocks the event loop, so the node answers no request until it returns"
ABANDONED: Final = "disk operations do not end; the next start recovers the logs as after a crash"


class LoopWatchdog:
    """Watches from another thread what an event loop performs. Call `sample` at intervals of `interval_ms`."""

    def __init__(self, tally: Tally, log_output: LogOutput, timeout_ms: int) -> None:
        self.interval_ms = timeout_ms // SAMPLES_PER_TIMEOUT
        self._tally = tally
        self._log_output = log_output
        self._performing: object = None
        """What the loop was performing at the last sample."""
        self._repeats = 0
        """How many further samples have found the loop at that very object."""

    def sample(self) -> bool:
        """Look at the loop, and log the start and the end of a blocked call. Return whether the process must exit."""
        performing = self._tally.performing
        waited_ms = self._repeats * self.interval_ms
        if performing is None or performing is not self._performing:
            if self._repeats >= SAMPLES_PER_TIMEOUT and _disk_call(self._performing):
                self._log_output(Note("info", DISK_WORKS, {"after_ms": waited_ms}))
            self._performing = performing
            self._repeats = 0
            return False
        self._repeats += 1
        if self._repeats != SAMPLES_PER_TIMEOUT:
            return False
        if isinstance(performing, Stop):
            self._log_output(Note("error", "shutdown abandoned", {"reason": ABANDONED}))
            return True
        if call := _disk_call(performing):
            fields = {**call, "waited_ms": waited_ms + self.interval_ms, "reason": BLOCKED}
            self._log_output(Note("error", DISK_HANGS, fields))
        return False


def _disk_call(performing: object) -> dict[str, object]:
    """Return the fields that describe a call in a log line; none if the call does not use the disk."""
    if isinstance(performing, DiskEffect):
        return {"op": type(performing).__name__.lower(), "file": performing.file}
    # Sockets never block, so a send can only wait for the file that it reads.
    return {"op": "read for a response"} if isinstance(performing, Send | list) else {}


@contextmanager
def watching_loop(tally: Tally, log_output: LogOutput, timeout_ms: int) -> Iterator[None]:
    """Watch the event loop that runs on this thread during the block, if another thread can be started."""
    watchdog = LoopWatchdog(tally, log_output, timeout_ms)
    stopped = threading.Event()
    # A broker on another thread is a guest in somebody's program, which it must not end.
    owns_process = threading.current_thread() is threading.main_thread()

    def watch() -> None:
        while not stopped.wait(watchdog.interval_ms / 1000):
            if watchdog.sample() and owns_process:
                os._exit(EXIT_CODE)

    with suppress(RuntimeError):
        threading.Thread(target=watch, name="loop watchdog", daemon=True).start()
    try:
        yield
    finally:
        stopped.set()
