"""Pipelined, non-blocking connections that cost the load generator as little as possible.

A request is encoded once and may be sent many times: a broker only echoes the correlation id, and answers in order.
Responses are decoded where they were received, so fetched records are not copied again.
"""

import selectors
import ssl
import time
from collections import deque
from collections.abc import Iterator
from contextlib import ExitStack
from struct import unpack_from
from typing import Any

from rafka.cli.network.connection import ANSWER_TIMES, BrokerConnection, broken
from rafka.cli.network.retry import ANSWER_S
from rafka.core.api import APIS, response_header_version
from rafka.core.api.response_header import ResponseHeader
from rafka.core.errors import RafkaError
from rafka.core.message import Message, codec
from rafka.net.frame import SIZE

WOULD_BLOCK = (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError)


class PipelinedConnection:
    """A non-blocking connection that pipelines the requests of one API."""

    def __init__(
        self, wire: BrokerConnection, selector: selectors.BaseSelector, response_bytes_max: int
    ) -> None:
        self.address = wire.address
        self.sent: deque[float] = deque()
        """The time at which each unanswered request was sent, oldest first."""
        self._socket, self._session = wire.unblock()
        self._is_encrypted = isinstance(self._socket, ssl.SSLSocket)
        self._selector = selector
        self._unsent: deque[memoryview] = deque()
        self._is_blocked = False
        self._buffer = memoryview(bytearray(response_bytes_max))
        self._start = self._end = 0
        selector.register(self._socket, selectors.EVENT_READ, self)

    @property
    def has_decrypted_bytes(self) -> bool:
        """Whether TLS holds bytes that did not fit the buffer. The selector does not report them."""
        return isinstance(self._socket, ssl.SSLSocket) and self._socket.pending() > 0

    def encode(self, request: Message) -> bytes:
        """Return the frame of a request, and expect responses of its API and version from now on."""
        frame = self._session.send(request, wants_answer=False)
        key, version = unpack_from(">hh", frame, SIZE.size)
        self._header = codec(ResponseHeader, response_header_version(key, version)).decode
        self._body = codec(APIS[key].response, version).decode
        return frame

    def send(self, frame: bytes, count: int = 1) -> None:
        """Send a frame `count` times. Raises RafkaError."""
        if count:
            self.sent += [time.perf_counter()] * count
            # Small frames share a system call; large ones are not worth the copy.
            self._unsent += [memoryview(frame * count)] if len(frame) < 4096 else [memoryview(frame)] * count
            self.flush()

    def flush(self) -> None:
        """Write as much as the socket takes. Raises RafkaError."""
        unsent = self._unsent
        try:
            while unsent:
                unsent[0] = unsent[0][self._socket.send(unsent[0]) :]
                if not unsent[0]:
                    unsent.popleft()
        except WOULD_BLOCK:
            pass
        except OSError as error:
            raise broken(self.address, error) from error
        if self._is_blocked != bool(unsent):
            self._is_blocked = bool(unsent)
            events = selectors.EVENT_READ | (selectors.EVENT_WRITE if unsent else 0)
            self._selector.modify(self._socket, events, self)

    def receive(self) -> list[Any]:
        """Return the responses that are complete; they are valid until the next call. Raises RafkaError."""
        buffer = self._buffer
        start = 0
        end = self._end - self._start
        # Move the incomplete response of the previous call to the front of the buffer.
        if self._start and end:
            buffer[:end] = buffer[self._start : self._end]
        try:
            if not (received := self._socket.recv_into(buffer[end:])):
                raise RafkaError(f"{self.address} closed the connection")
            end += received
            while (
                self._is_encrypted
                and end < len(buffer)
                and (received := self._socket.recv_into(buffer[end:]))
            ):
                end += received  # TLS returns one record at a time
        except WOULD_BLOCK:
            pass
        except OSError as error:
            raise broken(self.address, error) from error
        responses: list[Message] = []
        while (body := start + SIZE.size) <= end:
            (size,) = SIZE.unpack_from(buffer, start)
            if not 0 < size <= len(buffer) - SIZE.size or len(responses) == len(self.sent):
                raise RafkaError(f"{self.address} sent an unexpected response of {size} bytes")
            if body + size > end:
                break
            start = body + size
            frame = buffer[body:start]
            _, header_end = self._header(frame, 0)
            response, _ = self._body(frame, header_end)
            responses.append(response)
        self._start, self._end = start, end
        return responses


class PipelinedConnections:
    """The connections of one phase. They are closed with the stack."""

    def __init__(self, stack: ExitStack) -> None:
        self._stack = stack
        self._selector = stack.enter_context(selectors.DefaultSelector())
        self._all: list[PipelinedConnection] = []

    def open(self, address: str, response_bytes_max: int = 64 << 10) -> PipelinedConnection:
        """Connect to a broker. Raises RafkaError."""
        self._all.append(
            PipelinedConnection(
                self._stack.enter_context(BrokerConnection(address)), self._selector, response_bytes_max
            )
        )
        return self._all[-1]

    def responses(self) -> Iterator[tuple[PipelinedConnection, list[Any]]]:
        """Yield responses until none is awaited. The caller pops one time from `sent` for each. Raises RafkaError."""
        while waiting := next((connection for connection in self._all if connection.sent), None):
            ready = self._selector.select(ANSWER_S * ANSWER_TIMES)
            if not ready:
                raise RafkaError(f"{waiting.address} does not answer")
            for key, events in ready:
                if events & selectors.EVENT_WRITE:
                    key.data.flush()
                while events & selectors.EVENT_READ and (responses := key.data.receive()):
                    yield key.data, responses
                    if not key.data.has_decrypted_bytes:
                        break
