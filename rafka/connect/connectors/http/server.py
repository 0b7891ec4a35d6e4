"""A small HTTP/1.1 server for webhooks, with bounds on connections, bytes and time. h11 is its parser."""

import socket
import ssl
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from http import HTTPStatus
from itertools import islice

import attrs
import h11

CONNECTIONS_MAX = 128
HEAD_BYTES_MAX = 16 << 10
REQUEST_S = 30.0
"""The time that a connection has to send the whole of its next request."""
SILENT_S = 1.0
"""A connection that is silent for longer may have to make room for another."""
LINGER_S = 2.0


class WebhookRefusal(Exception):
    """The status and the reason with which a request is answered."""


@attrs.frozen
class WebhookRequest:
    """headers: by their names in lower case."""

    method: bytes
    path: bytes
    headers: Mapping[bytes, bytes]
    body: bytes = b""


class WebhookServer:
    """Serves each connection in a thread. admit: looks at a request's head; take: returns once it is stored.

    Both raise WebhookRefusal.
    """

    def __init__(
        self,
        listener: socket.socket,
        tls: ssl.SSLContext | None,
        body_bytes_max: int,
        admit: Callable[[WebhookRequest], None],
        take: Callable[[WebhookRequest], None],
    ) -> None:
        self._listener, self._tls, self._body_bytes_max = listener, tls, body_bytes_max
        self._admit, self._take = admit, take
        self._lock = threading.Lock()
        self._connections: dict[threading.Thread, socket.socket] = {}
        self._reading: dict[threading.Thread, float] = {}
        """The connections that wait for their clients, and since when; the longest first."""
        self._is_closed = False
        listener.settimeout(0.1)
        self._acceptor = threading.Thread(target=self._accept, name="rafka-webhooks", daemon=True)
        self._acceptor.start()

    def close(self) -> None:
        """Stop listening and reading, and give the answers that are due a moment to leave."""
        self._is_closed = True
        self._acceptor.join()
        self._listener.close()
        with self._lock:
            threads = list(self._connections)
            for sock in self._connections.values():
                _stop_reading(sock)
        deadline = time.monotonic() + LINGER_S
        for thread in threads:
            thread.join(max(0, deadline - time.monotonic()))

    def _accept(self) -> None:
        while not self._is_closed:
            if not self._make_room():
                time.sleep(0.01)
                continue
            with suppress(OSError):
                sock, _ = self._listener.accept()
                sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                if self._tls is not None:
                    sock = self._tls.wrap_socket(sock, server_side=True, do_handshake_on_connect=False)
                thread = threading.Thread(target=self._serve, args=[sock], daemon=True)
                with self._lock:
                    self._connections[thread] = sock
                thread.start()

    def _make_room(self) -> bool:
        """Return whether another connection fits. If not, drop the one that has been silent the longest."""
        with self._lock:
            if len(self._connections) < CONNECTIONS_MAX:
                return True
            for thread, since in islice(self._reading.items(), 1):
                if time.monotonic() - since > SILENT_S:
                    _stop_reading(self._connections[thread])
            return False

    def _serve(self, sock: socket.socket) -> None:
        parser = h11.Connection(h11.SERVER, HEAD_BYTES_MAX)
        try:
            with suppress(OSError, h11.LocalProtocolError):
                while self._exchange(sock, parser):
                    parser.start_next_cycle()
                deadline = time.monotonic() + LINGER_S
                sock.shutdown(socket.SHUT_WR)
                while self._receive(sock, deadline):  # closing over unread bytes would reset the answer
                    pass
        finally:
            with self._lock:
                del self._connections[threading.current_thread()]
                sock.close()

    def _exchange(self, sock: socket.socket, parser: h11.Connection) -> bool:
        """Answer one request; return whether another may follow."""
        status, reason = HTTPStatus.OK, "stored"
        try:
            if (request := self._read(sock, parser)) is None:
                return False
            self._take(request)
        except h11.RemoteProtocolError as error:
            status, reason = HTTPStatus(error.error_status_hint), "this is not a request of HTTP/1.1"
        except WebhookRefusal as refusal:
            status, reason = refusal.args
        body = f"{reason}\n".encode()
        headers = [("Content-Type", "text/plain; charset=utf-8"), ("Content-Length", str(len(body)))]
        if status == HTTPStatus.SERVICE_UNAVAILABLE:
            headers.append(("Retry-After", "1"))
        if status == HTTPStatus.METHOD_NOT_ALLOWED:
            headers.append(("Allow", "POST"))
        if parser.their_state is not h11.DONE:
            headers.append(("Connection", "close"))
        sock.settimeout(REQUEST_S)
        sock.sendall(parser.send(h11.Response(status_code=status, reason=status.phrase, headers=headers)))
        sock.sendall(parser.send(h11.Data(data=body)) + parser.send(h11.EndOfMessage()))
        return parser.our_state is h11.DONE and parser.their_state is h11.DONE

    def _read(self, sock: socket.socket, parser: h11.Connection) -> WebhookRequest | None:
        deadline, request, body = time.monotonic() + REQUEST_S, None, bytearray()
        while True:
            match parser.next_event():
                case h11.Request() as head:
                    request = WebhookRequest(head.method, head.target.partition(b"?")[0], dict(head.headers))
                    self._admit(request)
                    self._check_size(int(request.headers.get(b"content-length", 0)))
                    if parser.they_are_waiting_for_100_continue:
                        sock.sendall(parser.send(h11.InformationalResponse(status_code=100, headers=[])))
                case h11.Data(data=data):
                    body += data
                    self._check_size(len(body))
                case h11.EndOfMessage() if request is not None:
                    return attrs.evolve(request, body=bytes(body))
                case h11.ConnectionClosed():
                    return None
                case _:
                    parser.receive_data(self._receive(sock, deadline))

    def _check_size(self, size: int) -> None:
        if size > self._body_bytes_max:
            why = f"a body has at most {self._body_bytes_max} bytes"
            raise WebhookRefusal(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, why)

    def _receive(self, sock: socket.socket, deadline: float) -> bytes:
        if (left_s := deadline - time.monotonic()) <= 0:
            raise TimeoutError
        sock.settimeout(left_s)
        thread = threading.current_thread()
        with self._lock:
            self._reading[thread] = time.monotonic()
        try:
            return sock.recv(HEAD_BYTES_MAX)
        finally:
            with self._lock:
                del self._reading[thread]


def _stop_reading(sock: socket.socket) -> None:
    with suppress(OSError):
        socket.socket.shutdown(sock, socket.SHUT_RD)  # a TLS socket's own method would drop its encryption
