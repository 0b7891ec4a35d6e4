"""The messages between a worker and one of its job processes, on a socket. Each begins with its length."""

import socket
from typing import Final, NamedTuple

from rafka.jobs.loading import ChosenCluster

LENGTH_BYTES: Final = 4
READ_BYTES: Final = 1 << 16


class ChildSetup(NamedTuple):
    """What a job process reads from its standard input at its start."""

    target: str
    """The application, as `MODULE:NAME`."""
    cluster: ChosenCluster | None
    """None if the application's own cluster is meant."""
    socket_ticket: int | str
    stack_handle: int
    """The pipe to which the process writes the job's stack, if it crashes or is about to be killed."""


class JobChannel:
    """One end of the socket."""

    def __init__(self, sock: socket.socket) -> None:
        self.socket = sock
        self._received = bytearray()

    def send(self, message: bytes) -> None:
        self.socket.sendall(len(message).to_bytes(LENGTH_BYTES) + message)

    def receive(self) -> bytes:
        """Return the next message. Raises OSError. After a TimeoutError, the call can be repeated."""
        received = self._received
        while len(received) < (end := LENGTH_BYTES + int.from_bytes(received[:LENGTH_BYTES])):
            if not (data := self.socket.recv(READ_BYTES)):
                raise ConnectionError("the other process has ended")
            received += data
        message = bytes(received[LENGTH_BYTES:end])
        del received[:end]
        return message
