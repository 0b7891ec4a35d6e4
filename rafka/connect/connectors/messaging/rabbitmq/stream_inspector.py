"""Asks RabbitMQ, through its stream protocol, what a reader of AMQP does not get of a stream.

AMQP 0-9-1 skips three kinds of offsets alike: those that retention has removed, those of compressed batches, and those
in which other readers have stored their positions. Only the last are harmless. The stream protocol delivers "chunks" of
messages as they are stored, and their headers tell the kinds apart. No message is decoded here.
"""

import socket
import struct
from collections.abc import Iterator
from contextlib import suppress
from typing import NamedTuple

from rafka.connect import FatalError, RetriableError
from rafka.connect.connectors.endpoints import network_failure
from rafka.connect.connectors.messaging.messages import TIMEOUT_S
from rafka.connect.connectors.messaging.rabbitmq.link import RabbitServer

# The keys of commands. That of an answer also has the bit ANSWER.
SUBSCRIBE, DELIVER, CREDIT, UNSUBSCRIBE = 0x07, 0x08, 0x09, 0x0C
PEER_PROPERTIES, SASL_HANDSHAKE, SASL_AUTHENTICATE, TUNE, OPEN, STREAM_STATS = (
    0x11,
    0x12,
    0x13,
    0x14,
    0x15,
    0x1C,
)
ANSWER = 0x8000
OK = 1
REFUSALS = (0x07, 0x08, 0x0B, 0x0C, 0x10)
"""The codes of a login or a right that the server refuses."""
BY_OFFSET, BY_TIME = 4, 5
SUBSCRIPTION = b"\1"
CHUNK_HEADER = struct.Struct(">BBHI16xQ16x")
"""Version, type, the counts of entries and of messages, and the first offset."""
BATCH_HEADER = struct.Struct(">BH4xI")
"""Of an entry that is a batch: its flags, the count of its messages, and the size of its data."""
IS_BATCH, COMPRESSION = 0x80, 0x70
FRAME_BYTES_MAX = 1 << 30
QUIET_S = 1.0
"""The end of a stream is reached if no chunk comes for this long."""


class StreamChunk(NamedTuple):
    """The offsets of a chunk's messages, and those of its compressed batches."""

    offsets: range
    compressed: list[range]


def _text(content: str) -> bytes:
    return len(data := content.encode()).to_bytes(2) + data


def _parsed_chunk(data: bytes) -> StreamChunk:
    _, _, entry_count, message_count, first_offset = CHUNK_HEADER.unpack_from(data)
    chunk = StreamChunk(range(first_offset, first_offset + message_count), [])
    position, offset = CHUNK_HEADER.size, first_offset
    for _ in range(entry_count):
        if data[position] & IS_BATCH:
            flags, count, size = BATCH_HEADER.unpack_from(data, position)
            position += BATCH_HEADER.size + size
            if flags & COMPRESSION:
                chunk.compressed.append(range(offset, offset + count))
        else:
            count = 1
            position += 4 + int.from_bytes(data[position : position + 4])
        offset += count
    return chunk


class StreamInspector:
    """A connection to the stream protocol's port, which is opened on demand.

    Its methods raise FatalError and RetriableError.
    """

    def __init__(self, server: RabbitServer, port: int | None, stream: str) -> None:
        self._server, self._stream = server, stream
        # Beside an unusual port for AMQP, the usual one for streams may belong to another server.
        usual_ports = (5671, 5551) if server.uses_tls else (5672, 5552)
        self._port = port or (usual_ports[1] if server.port in (None, usual_ports[0]) else None)
        self._socket: socket.socket | None = None
        self.has_answered = False
        """Whether a login has worked, so that a later failure is probably temporary."""

    def first_offset(self) -> int:
        """Return the first offset that retention has left."""
        answer = self._request(STREAM_STATS, _text(self._stream))
        _, _, rest = answer.partition(_text("first_chunk_id"))
        return int.from_bytes(rest[:8], signed=True)

    def compressed_offsets(self, start: int, stop: int | None, *, is_time: bool = False) -> list[range]:
        """Return the compressed batches from an offset, or a time in ms, to the message `stop` or the stream's end."""
        where = struct.pack(">Hq", BY_TIME if is_time else BY_OFFSET, start)
        self._request(SUBSCRIBE, SUBSCRIPTION + _text(self._stream) + where + struct.pack(">HI", 1, 0))
        batches: list[range] = []
        for chunk in self._chunks(may_end=stop is None):
            batches += chunk.compressed
            if chunk.offsets.stop > stop if stop is not None else not chunk.compressed:
                break  # without `stop`, AMQP is about to deliver a message of this chunk
        self._request(UNSUBSCRIBE, SUBSCRIPTION)
        return [
            batch
            for batch in batches
            if (is_time or batch.start >= start) and (stop is None or batch.start < stop)
        ]

    def _chunks(self, *, may_end: bool) -> Iterator[StreamChunk]:
        while (frame := self._frame(QUIET_S if may_end else TIMEOUT_S)) is not None:
            key, body = frame
            if key == DELIVER:
                yield _parsed_chunk(body[1:])
                self._send(CREDIT, SUBSCRIPTION + b"\0\1")
        if not may_end:
            raise self._failure("it does not answer")

    def _connect(self) -> None:
        server = self._server
        if self._port is None:
            raise FatalError("set stream_port")
        try:
            self._socket = socket.create_connection((server.host, self._port), TIMEOUT_S)
            self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if tls := server.client_tls():
                self._socket = tls.wrap_socket(self._socket, server_hostname=server.host)
        except OSError as error:
            raise self._failure(f"{error}; enable the plugin rabbitmq_stream, or set stream_port") from error
        self._request(PEER_PROPERTIES, bytes(4))
        self._request(SASL_HANDSHAKE, b"")
        login = f"\0{server.user or 'guest'}\0{server.plain_password() or 'guest'}".encode()
        self._request(SASL_AUTHENTICATE, _text("PLAIN") + len(login).to_bytes(4) + login)
        self._send(TUNE, self._await(TUNE)[:4] + bytes(4))  # the server's frame size, and no heartbeats
        self._request(OPEN, _text(server.virtual_host))
        self.has_answered = True

    def _request(self, key: int, body: bytes) -> bytes:
        if self._socket is None:
            self._connect()
        self._send(key, bytes(4) + body)  # one request at a time needs no correlation id
        answer = self._await(key | ANSWER)
        if (code := int.from_bytes(answer[4:6])) != OK:
            failure = self._failure(f"it answers the command {key} with the code {code}")
            raise FatalError(str(failure)) if code in REFUSALS else failure
        return answer[6:]

    def _await(self, key: int) -> bytes:
        while (frame := self._frame(TIMEOUT_S)) is not None:
            if frame[0] == key:
                return frame[1]
        raise self._failure("it does not answer")

    def _send(self, key: int, body: bytes) -> None:
        assert self._socket is not None
        try:
            self._socket.sendall(struct.pack(">IHH", 4 + len(body), key, 1) + body)
        except OSError as error:
            raise self._failure(str(error)) from error

    def _frame(self, timeout_s: float) -> tuple[int, bytes] | None:
        """Return the next frame's key and body; None if none begins in time."""
        assert self._socket is not None
        try:
            self._socket.settimeout(timeout_s)
            try:
                first_byte = self._read(1)
            except TimeoutError:
                return None
            self._socket.settimeout(TIMEOUT_S)
            size, key, _ = struct.unpack(">IHH", first_byte + self._read(7))
            if not 4 <= size <= FRAME_BYTES_MAX:
                raise ConnectionError("it speaks another protocol")
            return key, self._read(size - 4)
        except OSError as error:
            raise self._failure(str(error)) from error

    def _read(self, size: int) -> bytes:
        assert self._socket is not None
        data = bytearray()
        while len(data) < size:
            if not (received := self._socket.recv(min(size - len(data), 1 << 20))):
                raise ConnectionError("it has closed the connection")
            data += received
        return bytes(data)

    def _failure(self, problem: str) -> RetriableError:
        self.close()
        return network_failure(f"RabbitMQ's port {self._port} for streams: {problem}")

    def close(self) -> None:
        if self._socket is not None:
            with suppress(OSError):
                self._socket.close()
            self._socket = None
