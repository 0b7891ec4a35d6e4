"""The client for asyncio.

async with Producer("127.0.0.1:9092") as producer:
    await producer.send("greetings", b"hello")
async with Consumer("127.0.0.1:9092", "greetings", auto_offset_reset="earliest") as consumer:
    async for record in consumer:
        ...
"""

import asyncio
import socket
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from typing import Unpack, cast

from rafka.client import asynchronous
from rafka.client.consumer.callbacks import Callback, callbacks_of
from rafka.client.drivers.base import LINGER_S
from rafka.client.drivers.event_loop import EventLoopDriver
from rafka.client.drivers.factory import make_admin, make_consumer, make_producer, make_share_consumer
from rafka.client.drivers.system import SYSTEM, ClientClock, ClientEnvironment
from rafka.client.machine import ApplicationMachine
from rafka.client.network.link import NEVER
from rafka.client.outputs import Pending
from rafka.client.settings import (
    ClientOptions,
    ConsumerOptions,
    ProducerOptions,
    ShareConsumerOptions,
    topic_names,
)
from rafka.core.types import Buffer

__all__ = ["Admin", "Consumer", "Producer", "ShareConsumer", "View"]

NEXT_AFTER_S = 2.0
"""The longest wait for one address of a host before the next is tried."""


class Producer(asynchronous.Producer):
    """Sends records.

    `bootstrap` is the address of a broker as `host:port`, or several. The `options` are the fields of
    `ClientSettings` and `ProducerSettings`.
    """

    def __init__(
        self,
        bootstrap: str | Sequence[str],
        *,
        environment: ClientEnvironment = SYSTEM,
        **options: Unpack[ProducerOptions],
    ) -> None:
        machine = make_producer(bootstrap, options, environment)
        super().__init__(machine, AsyncioDriver(machine, environment.now))


class Consumer(asynchronous.Consumer):
    """Reads records.

    With a `group_id`, the partitions of `topics` are shared among the members of that group. Without one, the
    consumer reads all their partitions. The `options` are the fields of `ClientSettings` and `ConsumerSettings`.

    `on_assign`, `on_revoke` and `on_lost` are rebalance callbacks, called with the consumer and the partitions.
    """

    def __init__(
        self,
        bootstrap: str | Sequence[str],
        *topics: str,
        on_assign: Callback["Consumer"] | None = None,
        on_revoke: Callback["Consumer"] | None = None,
        on_lost: Callback["Consumer"] | None = None,
        environment: ClientEnvironment = SYSTEM,
        **options: Unpack[ConsumerOptions],
    ) -> None:
        machine = make_consumer(bootstrap, options, environment)
        callbacks = callbacks_of(on_assign, on_revoke, on_lost, machine.consuming.group_id)
        super().__init__(machine, AsyncioDriver(machine, environment.now), topic_names(topics), callbacks)


class ShareConsumer(asynchronous.ShareConsumer):
    """Takes records from the queue that the share group `group_id` makes of the topics."""

    def __init__(
        self,
        bootstrap: str | Sequence[str],
        *topics: str,
        environment: ClientEnvironment = SYSTEM,
        **options: Unpack[ShareConsumerOptions],
    ) -> None:
        machine = make_share_consumer(bootstrap, options, environment)
        machine.subscribe(topic_names(topics), environment.now())
        super().__init__(machine, AsyncioDriver(machine, environment.now))


class Admin(asynchronous.Admin):
    """Manages topics, groups and configs."""

    def __init__(
        self,
        bootstrap: str | Sequence[str],
        *,
        environment: ClientEnvironment = SYSTEM,
        **options: Unpack[ClientOptions],
    ) -> None:
        machine = make_admin(bootstrap, options, environment)
        super().__init__(machine, AsyncioDriver(machine, environment.now))


class View(asynchronous.View):
    """Looks up rows of the materialized view `name`. With `allow_stale`, it does so even if the view has failed."""

    def __init__(
        self,
        bootstrap: str | Sequence[str],
        name: str,
        *,
        allow_stale: bool = False,
        environment: ClientEnvironment = SYSTEM,
        **options: Unpack[ClientOptions],
    ) -> None:
        machine = make_admin(bootstrap, options, environment)
        super().__init__(machine, AsyncioDriver(machine, environment.now), name, allow_stale=allow_stale)


class AsyncioDriver(EventLoopDriver):
    """Does the I/O of a client's state machine, from asyncio's transport callbacks and one timer.

    It has tasks only while it connects.
    """

    def __init__(self, machine: ApplicationMachine, clock: ClientClock = SYSTEM.now) -> None:
        super().__init__(machine, clock)
        self._dials: dict[int, asyncio.Task[None]] = {}
        self._links: dict[int, asyncio.Transport] = {}
        self._open: set[AsyncioLink] = set()
        self._all_closed = asyncio.Event()
        self._timer: asyncio.TimerHandle | None = None
        self._timer_due = NEVER

    async def start(self) -> None:
        """Start driving the machine."""
        self._note_start()
        self._loop = asyncio.get_running_loop()

    async def stop(self) -> None:
        """Close all links and stop the driver."""
        self.machine.abandon()
        self.turn()
        for task in self._dials.values():
            task.cancel()
        await asyncio.gather(*self._dials.values(), return_exceptions=True)
        if self._open:
            with suppress(TimeoutError):
                async with asyncio.timeout(LINGER_S):
                    await self._all_closed.wait()
            for link in list(self._open):
                link.abort()

    async def wait(self, pending: Pending[object], timeout_s: float | None = None) -> bool:
        """Wait for a result, up to a timeout; return whether it is done."""
        self.check_open()
        self.turn()
        if not pending.is_done:
            pending.waiter = pending.waiter or asyncio.Event()
            with suppress(TimeoutError):
                async with asyncio.timeout(timeout_s):  # `wait_for` swallows a cancellation now and then
                    await cast("asyncio.Event", pending.waiter).wait()
        return pending.is_done

    async def wait_shielded(self, pending: Pending[object], timeout_s: float) -> bool:
        """Wait up to a timeout. A second cancellation ends the wait, as is usual in asyncio."""
        return await self.wait(pending, timeout_s)

    def unsent_bytes(self) -> int:
        """Return the number of unsent bytes on all links."""
        return sum(transport.get_write_buffer_size() for transport in self._links.values())

    async def checkpoint(self) -> None:
        """Let other tasks run."""
        await asyncio.sleep(0)

    def opened(self, link: "AsyncioLink", transport: asyncio.Transport) -> None:
        """Register a new connection."""
        self._links[link.number] = transport
        self._open.add(link)
        self._all_closed.clear()
        self.on_connected(link.number)

    def closed(self, link: "AsyncioLink", error: Exception | None) -> None:
        """Handle the end of a connection."""
        self._links.pop(link.number, None)
        self._open.discard(link)
        if not self._open:
            self._all_closed.set()
        self.on_closed(link.number, "the connection ended" if error is None else str(error))

    async def _connect(self, link: int, host: str, port: int) -> None:
        try:
            sock = await self._open_socket(host, port)
            await self._loop.create_connection(lambda: AsyncioLink(self, link), sock=sock)
        except (OSError, UnicodeError) as error:  # the latter for an invalid host name
            self.on_closed(link, str(error))
        finally:
            self._dials.pop(link, None)

    async def _open_socket(self, host: str, port: int) -> socket.socket:
        """Connect to the first address that accepts. asyncio's own address race leaks sockets when cancelled."""
        addresses = await self._loop.getaddrinfo(host, port, type=socket.SOCK_STREAM)
        wait_s = min(NEXT_AFTER_S, self.machine.settings.connect_timeout_ms / 1000 / (len(addresses) + 1))
        failure = OSError("no address")
        for index, (family, socket_type, protocol, _, address) in enumerate(addresses, 1):
            with ExitStack() as unless_reached:
                try:
                    sock = unless_reached.enter_context(socket.socket(family, socket_type, protocol))
                    sock.setblocking(False)
                    async with asyncio.timeout(None if index == len(addresses) else wait_s):
                        await self._loop.sock_connect(sock, address)
                except OSError as error:
                    failure = error
                else:
                    unless_reached.pop_all()
                    return sock
        raise failure

    def _dial(self, link: int, host: str, port: int) -> None:
        self._dials[link] = self._loop.create_task(self._connect(link, host, port))

    def _transmit(self, link: int, data: Buffer) -> None:
        transport = self._links.get(link)
        if transport is not None:
            transport.write(data)

    def _hang_up(self, link: int) -> None:
        dial = self._dials.get(link)
        if dial is not None:
            dial.cancel()
        transport = self._links.pop(link, None)
        if transport is not None:
            transport.close()
            if transport.get_write_buffer_size():
                self._loop.call_later(LINGER_S, transport.abort)

    def _call_from_thread(self, function: Callable[[], None]) -> None:
        with suppress(RuntimeError):
            self._loop.call_soon_threadsafe(function)

    def _wake(self, waiter: object) -> None:
        cast("asyncio.Event", waiter).set()

    def schedule_turn(self) -> None:
        """Schedule a turn if the machine needs one. Raises ClientError if the client is not open."""
        if self.pid is not None or self.machine.deadline() is not None:
            self.check_open()
        super().schedule_turn()

    def _arm(self) -> None:
        due = self._armed
        if due == self._timer_due:
            return
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        self._timer_due = due
        if due != NEVER:
            delay_s = max(due - self.now().mono, 0) / 1e9
            self._timer = self._loop.call_later(delay_s, self._on_time)

    def _on_time(self) -> None:
        self._timer = None
        self._timer_due = NEVER
        self.turn()


class AsyncioLink(asyncio.Protocol):
    """One connection."""

    def __init__(self, driver: AsyncioDriver, number: int) -> None:
        self.number = number
        self._driver = driver
        self._transport: asyncio.Transport | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Forward the event to the driver."""
        self._transport = cast("asyncio.Transport", transport)
        self._driver.opened(self, self._transport)

    def data_received(self, data: bytes) -> None:
        """Forward the event to the driver."""
        self._driver.on_received(self.number, memoryview(data))

    def connection_lost(self, exc: Exception | None) -> None:
        """Forward the event to the driver."""
        self._driver.closed(self, exc)

    def abort(self) -> None:
        """Close the connection and discard unsent bytes."""
        if self._transport is not None:
            self._transport.abort()
