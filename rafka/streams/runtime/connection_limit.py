"""A limit on the connections of a server that has a thread for each."""

import math
import socket
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Final

CONNECTIONS_MAX: Final = 64
IDLE_S: Final = 1.0
"""How long a connection may keep a full server waiting, for a request or for a response to be read."""
LOOK_S: Final = 0.1


class ConnectionLimit:
    """At the limit, new connections wait in the kernel's queue, and the one that has idled longest makes room."""

    def __init__(self) -> None:
        self._idle_since: dict[socket.socket, float] = {}
        """All connections. One whose request is being worked on has infinity."""
        self._changed = threading.Condition()
        self._is_closed = False

    @property
    def is_reached(self) -> bool:
        """Whether a handler should close its connection after the response."""
        return len(self._idle_since) >= CONNECTIONS_MAX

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
