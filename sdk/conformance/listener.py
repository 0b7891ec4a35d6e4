"""A port on loopback with a thread for each connection."""

import socket
from collections.abc import Callable
from contextlib import suppress
from threading import Thread


class Listener:
    """Calls `serve` with each connection, and closes it afterwards."""

    def __init__(self, serve: Callable[[socket.socket], None]) -> None:
        self._serve = serve
        self._socket = socket.create_server(("127.0.0.1", 0))
        self._connections: list[socket.socket] = []
        self._is_closed = False
        self.port: int = self._socket.getsockname()[1]
        self.address = f"127.0.0.1:{self.port}"
        self._thread = Thread(target=self._accept, daemon=True)
        self._thread.start()

    def cut_all(self) -> None:
        for connection in list(self._connections):
            cut(connection)

    def close(self) -> None:
        self._is_closed = True
        with suppress(OSError):
            socket.create_connection(("127.0.0.1", self.port)).close()  # the portable way to end an accept
        self._thread.join()
        self.cut_all()

    def _accept(self) -> None:
        with self._socket:
            while not self._is_closed:
                with suppress(ConnectionError):
                    connection, _ = self._socket.accept()
                    self._connections.append(connection)
                    Thread(target=self._run, args=(connection,), daemon=True).start()

    def _run(self, connection: socket.socket) -> None:
        with connection, suppress(OSError):
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if not self._is_closed:
                self._serve(connection)


def cut(connection: socket.socket) -> None:
    """End a connection from any thread. What was sent before still arrives."""
    with suppress(OSError):
        connection.shutdown(socket.SHUT_WR)
