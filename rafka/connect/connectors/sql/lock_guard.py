"""Ends a snapshot's transaction as soon as the application has to wait for it.

A transaction that reads a table makes an ALTER TABLE wait, and all later queries of the table queue behind that
ALTER. The source cannot notice this itself, because it may be waiting for the broker. So a thread keeps watch.
"""

import threading
from abc import ABC, abstractmethod
from collections.abc import Callable

CHECK_EVERY_S = 0.2


class LockGuard(ABC):
    """A thread that watches one connection of a source, through a connection of its own.

    When it has ended the watched connection, the source's next read fails. The source then restarts, and continues
    the snapshot after its last committed chunk.
    """

    def __init__(self, log: Callable[[str], None]) -> None:
        self._log = log
        self._is_closed = threading.Event()
        self._thread = threading.Thread(target=self._watch, name="snapshot lock guard", daemon=True)

    @abstractmethod
    def _connect(self) -> None:
        """Open the guard's own connection."""

    @abstractmethod
    def _end_if_blocking(self) -> bool:
        """End the watched connection if a statement waits for one of its locks, and return whether that was so."""

    @abstractmethod
    def _disconnect(self) -> None:
        """Close the guard's own connection."""

    def start(self) -> None:
        """Begin to watch. If the database has no connection to spare, the snapshot runs without a guard."""
        try:
            self._connect()
        except Exception as error:  # noqa: BLE001 – each database's driver has its own errors
            self._log(
                f"the snapshot cannot notice that it blocks other statements: allow one more connection ({error})"
            )
            return
        self._thread.start()

    def _watch(self) -> None:
        try:
            while not self._is_closed.wait(CHECK_EVERY_S):
                if self._end_if_blocking():
                    self._log(
                        "the snapshot is interrupted, because another statement waits for its table:"
                        " rows that were written since the snapshot began may be delivered twice"
                    )
                    return
        except Exception as error:  # noqa: BLE001 – each database's driver has its own errors
            self._log(f"the snapshot can no longer notice that it blocks other statements: {error}")
        finally:
            self._disconnect()

    def close(self) -> None:
        self._is_closed.set()
        if self._thread.is_alive():
            self._thread.join()
