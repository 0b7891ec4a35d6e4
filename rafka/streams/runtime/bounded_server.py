"""A TCP server with a thread for each connection, and a limit on both."""

import math
import socket
import socketserver
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any, Final

CONNECTIONS_MAX: Final = 64
IDLE_S: Final = 1.0
"""How long a connection may keep a full server waiting, for a request or for a response to be read."""
LOOK_S: Final = 0.1


class BoundedServer(socketserver.ThreadingTCPServer):
    """When it is full, new connections wait in the kernel's queue, and the one that has idled longest makes room."""

    allow_reuse_address = daemon_threads = True
    block_on_close = False
    request_queue_size = 128

    def __init__(self, address: tuple[str, int], handler: Callable[..., Any]) -> None:
        self.address_family = socket.AF_INET6 if ":" in address[0] else socket.AF_INET
        self._idle_since: dict[socket.socket, float] = {}
        """All connections. One whose request is being worked on has infinity."""
        self._changed = threading.Condition()
        self._is_closing = False
        super().__init__(address, handler)

    @property
    def is_full(self) -> bool:
        """Whether a handler should close its connection after the response."""
        return len(self._idle_since) >= CONNECTIONS_MAX

    @contextmanager
    def working_for(self, connection: socket.socket) -> Iterator[None]:
        """Keep a connection from being closed as idle."""
        with self._changed:
            self._idle_since[connection] = math.inf
        try:
            yield
        finally:
            with self._changed:
                self._idle_since[connection] = time.monotonic()

    def process_request(self, request: Any, client_address: Any) -> None:
        with self._changed:
            while self.is_full and not self._is_closing:
                idlest = min(self._idle_since, key=self._idle_since.__getitem__)
                if self._idle_since[idlest] + IDLE_S <= time.monotonic():
                    _hang_up(idlest)
                self._changed.wait(LOOK_S)
            self._idle_since[request] = time.monotonic()
        super().process_request(request, client_address)

    def shutdown_request(self, request: Any) -> None:
        with self._changed:
            self._idle_since.pop(request, None)
            self._changed.notify()
        super().shutdown_request(request)

    def handle_error(self, request: Any, client_address: Any) -> None:
        if not isinstance(sys.exception(), ConnectionError):
            super().handle_error(request, client_address)

    def shutdown(self) -> None:
        """Stop accepting, and end all connections."""
        self._is_closing = True
        super().shutdown()
        with self._changed:
            for connection in self._idle_since:
                _hang_up(connection)


def _hang_up(connection: socket.socket) -> None:
    """Wake a connection's thread, which then closes it."""
    with suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)
