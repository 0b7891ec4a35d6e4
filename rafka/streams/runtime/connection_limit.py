"""A limit on the connections of a server that has a thread for each."""

import math
import socket
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Final

from rafka.core.errors import RafkaError

CONNECTIONS_MAX: Final = 64
WAITING_MAX: Final = 256
"""Further connections, whose queries wait for another instance or for a task."""
IDLE_S: Final = 1.0
"""How long a connection may keep a full server waiting, for a request or for a response to be read."""
LOOK_S: Final = 0.1


class ConnectionLimit:
    """At the limit, new connections wait in the kernel's queue, and the one that has idled longest makes room.

    A connection that waits for another instance does not count. Otherwise two full instances could each wait for a
    query that stands in the other's queue.
    """

    def __init__(self) -> None:
        self._idle_since: dict[socket.socket, float] = {}
        """All connections. One whose request is being worked on has infinity."""
        self._waiting = 0
        self._changed = threading.Condition()
        self._is_closed = False

    @property
    def is_reached(self) -> bool:
        """Whether a handler should close its connection after the response."""
        return len(self._idle_since) - self._waiting >= CONNECTIONS_MAX

    def admit(self, connection: socket.socket) -> bool:
        """Wait for room, and count a connection. Return False after `close`."""
        with self._changed:
            while self.is_reached and not self._is_closed:
                idlest = min(self._idle_since, key=self._idle_since.__getitem__)
                if self._idle_since[idlest] + IDLE_S <= time.monotonic():
                    _hang_up(idlest)
                self._changed.wait(LOOK_S)
            self._idle_since[connection] = time.monotonic()
            return not self._is_closed

    @contextmanager
    def working_for(self, connection: socket.socket) -> Iterator[None]:
        """Keep a connection from being ended as idle."""
        with self._changed:
            self._idle_since[connection] = math.inf
        try:
            yield
        finally:
            with self._changed:
                self._idle_since[connection] = time.monotonic()

    @contextmanager
    def waiting(self) -> Iterator[None]:
        """Give the caller's place to another connection. Raises RafkaError if too many wait already."""
        with self._changed:
            if self._waiting >= WAITING_MAX:
                raise RafkaError(
                    f"{WAITING_MAX} queries wait for other instances or tasks: send fewer at once"
                )
            self._waiting += 1
            self._changed.notify()
        try:
            yield
        finally:
            with self._changed:
                self._waiting -= 1

    def release(self, connection: socket.socket) -> None:
        """Forget a connection, before it is closed."""
        with self._changed:
            self._idle_since.pop(connection, None)
            self._changed.notify()

    def close(self) -> None:
        """End all connections."""
        with self._changed:
            self._is_closed = True
            for connection in self._idle_since:
                _hang_up(connection)


def _hang_up(connection: socket.socket) -> None:
    """Wake a connection's thread, which then closes it."""
    with suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)
