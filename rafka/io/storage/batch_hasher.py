"""Reads and hashes record batches in a thread, for the Merkle trees behind receipts (the `HashBatches` effect).

Reading and SHA-256 release the GIL, so the event loop keeps running.
"""

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial

from rafka.core.effects import HashBatches
from rafka.core.events import Loaded
from rafka.core.record.hashing import hash_batches
from rafka.io.storage.disk import Disk
from rafka.io.storage.files import OpenFile
from rafka.io.storage.positional_io import read_into


class BatchHasher:
    """Hashes record batches for one driver. `soon` schedules a call on the event loop from another thread."""

    def __init__(self, disk: Disk, soon: Callable[[Callable[[], None]], None]) -> None:
        self._disk = disk
        self._soon = soon
        self._pool = ThreadPoolExecutor(1, "rafka-hash")
        self._buffer = bytearray()

    def perform(self, effect: HashBatches) -> None:
        """Begin to hash, and answer in a later turn."""
        disk = self._disk
        try:
            opened = disk.files.existing(effect.file)
        except OSError as error:
            disk.fail(effect.file, effect.token, "read", error)
            return
        disk.files.hold(opened)
        disk.pending += 1
        try:
            self._pool.submit(self._hash, opened, effect)
        except RuntimeError:  # no thread is available, or the interpreter is ending
            self._pool.shutdown(cancel_futures=True)
            self._pool = ThreadPoolExecutor(1, "rafka-hash")
            self._hash(opened, effect)

    def close(self) -> None:
        """Wait for the thread, before its files are closed."""
        self._pool.shutdown(cancel_futures=True)

    def _hash(self, opened: OpenFile, effect: HashBatches) -> None:
        if len(self._buffer) < effect.length:
            self._buffer = bytearray(effect.length)
        view, filled = memoryview(self._buffer)[: effect.length], 0
        result: bytes | OSError
        try:
            while filled < len(view) and (
                count := read_into(opened.fd, view[filled:], effect.position + filled)
            ):
                filled += count
            result = hash_batches(view[:filled])
        except OSError as error:
            result = error
        with suppress(RuntimeError):  # the driver has ended
            self._soon(partial(self._finish, opened, effect, result))

    def _finish(self, opened: OpenFile, effect: HashBatches, result: bytes | OSError) -> None:
        if isinstance(result, OSError):
            self._disk.fail(effect.file, effect.token, "read", result)
        else:
            self._disk.answer(Loaded(effect.file, effect.token, result))
        self._disk.ended(opened)
