"""A client session on one blocking socket, without a state machine or a thread.

The command line and the test helpers open all their connections here.
"""

import socket

from rafka.core.message import Message
from rafka.net.kafka.client_session import ClientSession

RECEIVE_BYTES = 64 << 10


class DirectConnection:
    """One connection. Methods raise OSError, ProtocolError, or EOFError if the broker closes the connection."""

    def __init__(self, address: tuple[str, int], client_id: str, timeout_s: float) -> None:
        self.session = ClientSession(client_id)
        self.socket = socket.create_connection(address, timeout_s)

    def handshake(self) -> None:
        """Make the session ready for requests."""
        self.socket.sendall(self.session.greet())
        while not self.session.is_ready:
            self._receive()

    def exchange(self, *requests: Message, version_max: int | None = None) -> list[Message]:
        """Send requests together, and wait for all their responses."""
        self.socket.sendall(b"".join(self.session.send(one, version_max=version_max) for one in requests))
        responses: list[Message] = []
        while len(responses) < len(requests):
            responses += self._receive()
        return responses

    def close(self) -> None:
        self.socket.close()

    def _receive(self) -> list[Message]:
        data = self.socket.recv(RECEIVE_BYTES)
        if not data:
            raise EOFError("the broker closed the connection")
        return self.session.receive(memoryview(data))
