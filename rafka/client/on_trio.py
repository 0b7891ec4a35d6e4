"""The client for trio.

    async with Producer("127.0.0.1:9092") as producer:
        await producer.send("greetings", b"hello")
    async with Consumer("127.0.0.1:9092", "greetings", auto_offset_reset="earliest") as consumer:
        async for record in consumer:
            ...

Each client has a task for its timer and two for each connection. They are children of a system task of trio's: they
go on while the user's task is being cancelled, so that a consumer can still leave its group, and a user's exception is
not wrapped into a group of exceptions.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Unpack, cast

import trio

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
from rafka.core.shape import field, mutable
from rafka.core.types import Buffer

__all__ = ["Admin", "Consumer", "Producer", "ShareConsumer", "View"]

RECEIVE_BYTES = 256 << 10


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
        super().__init__(machine, TrioDriver(machine, environment.now))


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
        super().__init__(machine, TrioDriver(machine, environment.now), topic_names(topics), callbacks)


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
        super().__init__(machine, TrioDriver(machine, environment.now))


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
        super().__init__(machine, TrioDriver(machine, environment.now))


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
        super().__init__(machine, TrioDriver(machine, environment.now), name, allow_stale=allow_stale)


@mutable
class TrioLink:
    """A connection, or an attempt to connect."""

    number: int
    scope: trio.CancelScope = field(factory=trio.CancelScope)
    unsent: list[Buffer] = field(factory=list)
    """The data that waits for the writing task."""
    news: trio.Event = field(factory=trio.Event)
    """Wakes the writing task."""
    sending_bytes: int = 0
    """The bytes that the writing task has taken and not sent yet."""
    is_ending: bool = False
    """Whether no more data will be queued."""

    def end(self) -> None:
        """Let the writer close the link once all bytes are sent."""
        self.is_ending = True
        self.news.set()


class TrioDriver(EventLoopDriver):
    """Drives a machine with the tasks of a nursery. A task's exception is raised when the client closes."""

    def __init__(self, machine: ApplicationMachine, clock: ClientClock = SYSTEM.now) -> None:
        super().__init__(machine, clock)
        self._links: dict[int, TrioLink] = {}
        self._moved = trio.Event()
        """Set when the timer's deadline has changed."""
        self._all_closed = trio.Event()
        self._ended = trio.Event()
        self._crash: BaseException | None = None

    async def start(self) -> None:
        """Start driving the machine."""
        self._note_start()
        self._trio_token = trio.lowlevel.current_trio_token()
        started = trio.Event()
        trio.lowlevel.spawn_system_task(self._run_all, started, name="rafka client")
        with trio.CancelScope(shield=True):
            await started.wait()

    async def stop(self) -> None:
        """Close all links and stop the driver. Raises a task's exception, if any."""
        self.machine.abandon()
        self.turn()
        if self._links:
            with trio.move_on_after(LINGER_S, shield=True):
                await self._all_closed.wait()
        self._nursery.cancel_scope.cancel()
        with trio.CancelScope(shield=True):
            await self._ended.wait()
        if self._crash is not None:
            raise self._crash

    async def wait(self, pending: Pending[object], timeout_s: float | None = None) -> bool:
        """Wait for a result, up to a timeout; return whether it is done."""
        self.check_open()
        self.turn()
        if pending.is_done:
            await trio.lowlevel.checkpoint()
        else:
            if pending.waiter is None:  # trio's events have no truth value
                pending.waiter = trio.Event()
            with trio.move_on_after(float("inf") if timeout_s is None else timeout_s):
                await cast("trio.Event", pending.waiter).wait()
        return pending.is_done

    async def wait_shielded(self, pending: Pending[object], timeout_s: float) -> bool:
        """Wait up to a timeout, even while the task is being cancelled."""
        with trio.CancelScope(shield=True):
            await self.wait(pending, timeout_s)
        return pending.is_done

    def unsent_bytes(self) -> int:
        """Return the number of unsent bytes on all links."""
        return sum(link.sending_bytes + sum(map(len, link.unsent)) for link in self._links.values())

    async def checkpoint(self) -> None:
        """Let other tasks run."""
        await trio.lowlevel.checkpoint()

    # ---- tasks ---------------------------------------------------------------------------------------

    async def _run_all(self, started: trio.Event) -> None:
        try:
            async with trio.open_nursery() as self._nursery:
                started.set()
                await self._run_timer()
                await trio.sleep_forever()
        finally:
            self._ended.set()

    async def _run_timer(self) -> None:
        while not self.machine.is_closed:
            self._moved = trio.Event()
            delay_s = float("inf") if self._armed == NEVER else max(self._armed - self.now().mono, 0) / 1e9
            with trio.move_on_after(delay_s):
                await self._moved.wait()
            if self._armed <= self.now().mono:
                self._armed = NEVER
                self._guarded(self.turn)

    async def _run(self, link: TrioLink, host: str, port: int) -> None:
        reason = "the connection ended"
        try:
            with link.scope:
                stream = await trio.open_tcp_stream(host, port)
                async with stream:
                    await self._receive(link, stream)
        except (OSError, UnicodeError) as error:  # the latter for an invalid host name
            reason = str(error)
        except trio.BrokenResourceError as error:
            reason = str(error.__cause__ or error)
        except Exception as error:  # noqa: BLE001 – it would cancel the user's task: raised by stop instead
            self._crash = error
            self.machine.abandon()
        link.end()
        self._links.pop(link.number, None)
        if not self._links:
            self._all_closed.set()
        self._guarded(lambda: self.on_closed(link.number, reason))

    async def _receive(self, link: TrioLink, stream: trio.SocketStream) -> None:
        self.on_connected(link.number)
        self._nursery.start_soon(self._write, link, stream)
        while True:
            data = await stream.receive_some(RECEIVE_BYTES)
            if not data:
                return
            self.on_received(link.number, memoryview(data))

    async def _write(self, link: TrioLink, stream: trio.SocketStream) -> None:
        try:
            while True:
                if not link.unsent:
                    if link.is_ending:
                        link.scope.cancel()
                        return
                    link.news = trio.Event()
                    await link.news.wait()
                unsent, link.unsent = link.unsent, []
                link.sending_bytes = sum(map(len, unsent))
                for data in unsent:
                    await stream.send_all(data)
                    link.sending_bytes -= len(data)
        except (trio.BrokenResourceError, trio.ClosedResourceError):
            link.scope.cancel()  # the reader reports the closed link

    def _guarded(self, turn: Callable[[], None]) -> None:
        """Take a turn; an error in it must not cancel the user's task."""
        try:
            turn()
        except Exception as error:  # noqa: BLE001 – raised by stop; the closed machine has woken all callers
            self._crash = error

    # ---- outputs ---------------------------------------------------------------------------------------

    def _dial(self, link: int, host: str, port: int) -> None:
        self._links[link] = TrioLink(link)
        self._all_closed = trio.Event()
        self._nursery.start_soon(self._run, self._links[link], host, port)

    def _transmit(self, link: int, data: Buffer) -> None:
        trio_link = self._links.get(link)
        if trio_link is not None:
            trio_link.unsent.append(data)
            trio_link.news.set()

    def _hang_up(self, link: int) -> None:
        trio_link = self._links.get(link)
        if trio_link is None:
            return
        trio_link.end()
        if trio_link.unsent or trio_link.sending_bytes:
            trio_link.scope.deadline = trio.current_time() + LINGER_S
        else:
            trio_link.scope.cancel()

    def _call_from_thread(self, function: Callable[[], None]) -> None:
        with suppress(trio.RunFinishedError):
            self._trio_token.run_sync_soon(function)

    def _wake(self, waiter: object) -> None:
        cast("trio.Event", waiter).set()

    def schedule_turn(self) -> None:
        """Schedule a turn if the machine needs one. Work from before the start waits for the start."""
        is_started = self.pid is not None
        if is_started:
            self.check_open()
        super().schedule_turn()

    def _arm(self) -> None:
        self._moved.set()
