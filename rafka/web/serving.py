"""Serves Starlette applications with uvicorn, each on its own socket, in one asyncio loop."""

import asyncio
import logging
import os
import signal
import socket
import ssl
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Collection, Iterator, Sequence
from contextlib import AsyncExitStack, aclosing, asynccontextmanager, contextmanager, suppress
from functools import partial
from ipaddress import ip_address
from typing import TYPE_CHECKING, Any, TypeVar

import anyio
import attrs
import uvicorn
from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.middleware.body_limit import RequestBodyLimitMiddleware
from starlette.requests import Request
from starlette.types import ASGIApp, Message, Receive, Scope, Send
from uvicorn.protocols.http.h11_impl import H11Protocol

from rafka.core.errors import RafkaError
from rafka.io.drivers.sockets import listening_socket
from rafka.web.guard import OriginGuard

if TYPE_CHECKING:
    from rafka.web.https import HttpsContext

T = TypeVar("T")
BODY_BYTES_MAX = 16 << 20
IDLE_S = 75
"""The time that a connection has to send the head of its next request."""
BODY_S = 30
BODY_BYTES_PER_S = 8 << 10
"""A request body has BODY_S to arrive, plus one second for each BODY_BYTES_PER_S bytes received."""
SHUTDOWN_S = 5
"""The time that running requests have to finish."""


@attrs.frozen
class WebSite:
    """A web application, and the socket on which it is served."""

    app: Starlette
    sock: socket.socket
    hosts: Collection[str] = ()
    """Further host names, or patterns with *, that the site answers to (see `OriginGuard`)."""
    tls: ssl.SSLContext | None = None
    body_bytes_max: int = BODY_BYTES_MAX
    """A route may set its own limit with `max_body_size`."""
    has_tls_proxy: bool = False
    """Whether the user says that a proxy in front of the site ends TLS."""

    @property
    def url(self) -> str:
        """The address at which this machine reaches the site."""
        host, port = self.sock.getsockname()[:2]
        name = "localhost" if ip_address(host).is_unspecified else f"[{host}]" if ":" in host else host
        return f"{'https' if self.tls else 'http'}://{name}:{port}"


def listen(host: str, port: int) -> socket.socket:
    """Open a listening socket. Raises RafkaError."""
    try:
        return listening_socket(host, port)
    except OSError as error:
        raise RafkaError(
            f"cannot listen on {host}:{port}: {error.strerror}; choose another address with --listen"
        ) from error


def is_loopback(sock: socket.socket) -> bool:
    """Return whether only this machine can reach a listening socket."""
    return ip_address(sock.getsockname()[0]).is_loopback


def serve(sites: Sequence[WebSite], on_ready: Callable[[], object]) -> None:
    """Serve until SIGINT or SIGTERM. An error in an application's lifespan is raised."""

    async def main() -> None:
        stop, loop = asyncio.Event(), asyncio.get_running_loop()
        async with serving(sites):
            for number in (signal.SIGINT, signal.SIGTERM):
                signal.signal(number, lambda *_: loop.call_soon_threadsafe(stop.set))
            on_ready()
            await stop.wait()
            for number in (signal.SIGINT, signal.SIGTERM):
                signal.signal(number, signal.SIG_DFL)

    os.environ["PYTHONSAFEPATH"] = "1"  # worker processes must not import from the current directory
    logging.getLogger("asyncio").addFilter(_is_no_lost_exit_status)
    asyncio.run(main())


def _is_no_lost_exit_status(record: logging.LogRecord) -> bool:
    """Drop asyncio's warning about a worker that `kill` has reaped. anyio kills twice, and reads no exit status."""
    return "will report returncode 255" not in str(record.msg)


@asynccontextmanager
async def serving(sites: Sequence[WebSite]) -> AsyncIterator[None]:
    """Serve within the block, and close the sockets after it. A lifespan keeps its objects in `app.state`."""
    stopping = asyncio.get_running_loop().create_future()
    async with AsyncExitStack() as stack:
        for site in sites:
            stack.enter_context(site.sock)
        for site in sites:
            site.app.state.stopping = stopping
            await stack.enter_async_context(site.app.router.lifespan_context(site.app))
        for https in set(filter(None, map(_https_of, sites))):
            stack.enter_context(https.watched())
        servers = {_Server(_config(site)): site.sock for site in sites}
        running = asyncio.gather(*(server.serve([sock]) for server, sock in servers.items()))
        try:
            yield
        finally:
            stopping.set_result(None)
            for server in servers:
                server.should_exit = True
            await running


async def until_shutdown(request: Request, stream: AsyncGenerator[T, None]) -> AsyncIterator[T]:
    """Pass on an endless response body until the server stops, and close it."""
    stopping: asyncio.Future[None] = request.app.state.stopping
    queue: asyncio.Queue[T] = asyncio.Queue(1)

    async def read() -> None:
        async with aclosing(stream):
            async for item in stream:
                await queue.put(item)

    # In its own task the stream is cancelled once, and can clean up. Starlette would cancel each of its awaits.
    reader = asyncio.create_task(read())
    try:
        while not stopping.done() and not (reader.done() and queue.empty()):
            getter = asyncio.create_task(queue.get())
            try:
                await asyncio.wait((getter, reader, stopping), return_when=asyncio.FIRST_COMPLETED)
            finally:
                has_item = not getter.cancel()
            if has_item:
                yield getter.result()
        if reader.done():
            reader.result()
    finally:
        reader.cancel()


def allow_endless_body(request: Request) -> None:
    """Lift the time limit on a request's body. Call it only after the caller is authenticated."""
    request.state.is_endless = True


def _with_body_time(app: ASGIApp) -> ASGIApp:
    """Wrap an application so that a request body that arrives too slowly fails with status 408."""

    async def timed(scope: Scope, receive: Receive, send: Send) -> None:
        state, left_s, has_more = scope.setdefault("state", {}), float(BODY_S), True

        async def receive_in_time() -> Message:
            nonlocal left_s, has_more
            if not has_more or state.get("is_endless"):
                return await receive()
            began = anyio.current_time()
            with anyio.move_on_after(left_s):
                message = await receive()
                left_s += len(message.get("body", b"")) / BODY_BYTES_PER_S - (anyio.current_time() - began)
                has_more = message.get("more_body", False)
                return message
            raise HTTPException(408, "The body has not arrived in time.", {"connection": "close"})

        await app(scope, receive_in_time, send)

    return timed


def _https_of(site: WebSite) -> "HttpsContext | None":
    if site.tls is None:
        return None
    from rafka.web.https import HttpsContext

    return site.tls if isinstance(site.tls, HttpsContext) else None


def _config(site: WebSite) -> uvicorn.Config:
    config = uvicorn.Config(
        OriginGuard(_with_body_time(RequestBodyLimitMiddleware(site.app, site.body_bytes_max)), site.hosts),
        http=partial(_Connection, site.app.state.stopping, _https_of(site)),  # type: ignore[arg-type]  # it is only called
        ws="none",
        lifespan="off",
        log_config=None,
        log_level="error",
        access_log=False,
        server_header=False,
        timeout_keep_alive=IDLE_S,
        timeout_graceful_shutdown=SHUTDOWN_S,
    )
    config.load()
    config.ssl = site.tls  # older versions of uvicorn have no argument for a context
    return config


class _Server(uvicorn.Server):
    @contextmanager
    def capture_signals(self) -> Iterator[None]:
        """Leave signals to `serve`, which has several servers."""
        yield


class _Connection(H11Protocol):
    """A connection that is closed if it never completes a request's head. uvicorn would keep it for ever."""

    def __init__(
        self, stopping: asyncio.Future[None], https: "HttpsContext | None", **arguments: Any
    ) -> None:
        super().__init__(**arguments)
        self._stopping, self._https = stopping, https
        self._is_refused = False

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]  # as in uvicorn
        super().connection_made(transport)
        self._socket = transport.get_extra_info("socket")
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.timeout_keep_alive_task = self.loop.call_later(self.timeout_keep_alive, transport.close)
        if self._stopping.done():  # uvicorn closes only the connections that were made before the stop
            self.shutdown()
        if self._https is not None:
            self._is_refused = not self._https.admit(transport)

    def connection_lost(self, exc: Exception | None) -> None:
        super().connection_lost(exc)
        if self._https is not None:
            self._https.forget(self.transport)

    def data_received(self, data: bytes) -> None:
        if self._is_refused:  # a request may have come with the handshake
            return
        self.conn.receive_data(data)
        self.handle_events()  # a complete head stops the timer

    def shutdown(self) -> None:
        """Stop reading an idle connection. TLS would wait for an answer to its close, which idle clients never give."""
        super().shutdown()
        if self.transport.is_closing():
            with suppress(OSError):
                self._socket.shutdown(socket.SHUT_RD)
