"""Aborts the multipart uploads that are still running when the process ends.

S3 and Google Cloud keep and bill the parts of an unfinished upload, and no listing of objects shows them. obstore
cannot list such uploads, but it aborts an upload whose iterator of chunks raises an exception.
`abandoned_uploads.py` deals with the uploads of a process that was killed.
"""

import atexit
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

ABORT_WAIT_S: Final = 5.0
"""The longest time by which a slow store delays the end of the process."""


class RunningUploads:
    """The multipart uploads that threads are performing."""

    def __init__(self) -> None:
        self._count = 0
        self._has_changed = threading.Condition()
        self._is_aborting = False

    @contextmanager
    def track(self, chunks: Iterator[bytes]) -> Iterator[Iterator[bytes]]:
        """Count the block as an upload, and give it chunks that `abort` can interrupt. Raises InterruptedError."""
        with self._has_changed:
            self._raise_if_aborting()
            self._count += 1
        try:
            yield self._interruptible(chunks)
        finally:
            with self._has_changed:
                self._count -= 1
                self._has_changed.notify_all()

    def abort(self) -> None:
        """Interrupt all uploads, refuse new ones, and wait until the store has been told."""
        with self._has_changed:
            self._is_aborting = True
            self._has_changed.wait_for(lambda: self._count == 0, ABORT_WAIT_S)

    def _interruptible(self, chunks: Iterator[bytes]) -> Iterator[bytes]:
        for chunk in chunks:
            self._raise_if_aborting()
            yield chunk

    def _raise_if_aborting(self) -> None:
        if self._is_aborting:
            raise InterruptedError("the process is ending")


RUNNING_UPLOADS: Final = RunningUploads()
atexit.register(RUNNING_UPLOADS.abort)
