"""A few threads that drive any number of engines, as the runner of views needs.

One thread at a time is the "leader". It selects on the sockets of all engines and gives the engines their turns. Then
it runs the piece of work that has waited longest, so quick work costs no thread switch. If a piece takes long, another
thread becomes the leader: heartbeats and commits go on, and so does the work of the other engines. If all
threads that may work are stuck, for example on a schema registry, each further piece gets a temporary thread.

Any thread may run any piece, so a topology must have neither resources nor async functions.
"""

import selectors
import socket
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Final

from rafka.client.drivers.system import now
from rafka.client.drivers.thread import RECEIVE_BYTES
from rafka.client.network.link import NEVER
from rafka.core.time_units import MS
from rafka.core.types import MonoNs
from rafka.streams.runtime.engine.machine import StreamsEngine
from rafka.streams.runtime.threads import WATCH_S, EngineTurns

THREADS: Final = 6
"""One of them never runs work, so that there is always a leader."""
ALONE_NS: Final = 500 * MS
"""How long a piece runs before another may begin beside it. Until then, the two would only compete for the GIL."""
STUCK_NS: Final = 2_000 * MS
"""How long all running pieces must have run before another gets a temporary thread."""
CAN_SHARE: Final = not issubclass(selectors.DefaultSelector, selectors.SelectSelector)
"""Whether one selector takes any number of sockets. On Windows it takes 512."""


class SharedThreads:
    """The threads, which run until `close`, and the drivers that they serve."""

    def __init__(self) -> None:
        self.selector = selectors.DefaultSelector()
        self.receive_buffer = memoryview(bytearray(RECEIVE_BYTES))
        self._wake_reader, self._wake_writer = socket.socketpair()
        for end in (self._wake_reader, self._wake_writer):
            end.setblocking(False)
        self.selector.register(self._wake_reader, selectors.EVENT_READ)
        self._leadership = threading.Lock()
        self._leader: int | None = None
        """The id of the thread that holds `_leadership`."""
        self._vacant_since = 0.0
        self._closing = threading.Event()
        # Any thread may append to these two.
        self._woken: deque[SharedDriver] = deque()
        self._finished: deque[tuple[SharedDriver, int | BaseException]] = deque()
        """The drivers whose work has ended, each with the time that it took or its error."""
        # Only the leader uses these three.
        self._due: dict[SharedDriver, MonoNs] = {}
        """When each driver needs its next turn."""
        self._waiting: dict[SharedDriver, None] = {}
        """The drivers whose work has yet to begin, in their order."""
        self._working: dict[SharedDriver, MonoNs] = {}
        """When each running piece began."""
        self._threads = [
            threading.Thread(target=self._run, name="rafka-engines", daemon=True) for _ in range(THREADS)
        ]
        for thread in self._threads:
            thread.start()

    def close(self) -> None:
        """End the threads. All drivers must have been stopped."""
        self._closing.set()
        self._wake_leader()
        for thread in self._threads:
            thread.join()
        self.selector.close()
        self._wake_reader.close()
        self._wake_writer.close()

    def wake(self, driver: "SharedDriver") -> None:
        """Have the leader look at a driver. If the leader itself calls, it is doing so already."""
        if threading.get_ident() != self._leader:
            self._woken.append(driver)
            self._wake_leader()

    def _wake_leader(self) -> None:
        with suppress(OSError):  # the socket is full of such bytes, or closed
            self._wake_writer.send(b"!")

    def _run(self) -> None:
        while not self._closing.is_set():
            if time.monotonic() - self._vacant_since >= WATCH_S:
                self._lead()
            self._closing.wait(WATCH_S)

    def _lead(self) -> None:
        """Lead and work in turn, for as long as no other thread leads."""
        while not self._closing.is_set() and self._leadership.acquire(blocking=False):
            self._leader = threading.get_ident()
            driver = self._poll_until_work()
            self._leader = None
            self._vacant_since = time.monotonic()
            self._leadership.release()
            if driver is not None:
                self._work(driver)

    def _work(self, driver: "SharedDriver") -> None:
        self._finished.append((driver, driver.run_work()))
        if self._leadership.locked():
            self._wake_leader()

    def _poll_until_work(self) -> "SharedDriver | None":
        """Drive the engines until a piece of work may begin, and return its driver. Return None at `close`."""
        while not self._closing.is_set():
            self._take_finished()
            while self._woken:
                self._attend(self._woken.popleft())
            mono = now().mono
            for driver in [driver for driver, due in self._due.items() if due <= mono]:
                self._attend(driver)
            self._select(min([self._next_work_at(), *self._due.values()]))
            if self._next_work_at() <= now().mono:
                driver = next(iter(self._waiting))
                del self._waiting[driver]
                self._working[driver] = now().mono
                if len(self._working) < THREADS:
                    return driver
                try:
                    threading.Thread(target=self._work, args=[driver], name="rafka-work", daemon=True).start()
                except RuntimeError as error:  # too many threads
                    self._finished.append((driver, error))
        return None

    def _next_work_at(self) -> MonoNs:
        if not self._waiting:
            return NEVER
        head_start_ns = ALONE_NS if len(self._working) < THREADS - 1 else STUCK_NS
        return MonoNs(max(self._working.values()) + head_start_ns if self._working else 0)

    def _take_finished(self) -> None:
        while self._finished:
            driver, outcome = self._finished.popleft()
            del self._working[driver]
            with self._contained(driver):
                if isinstance(outcome, BaseException):
                    raise outcome
                driver.end_work(outcome)
            self._attend(driver)

    def _select(self, until: MonoNs) -> None:
        timeout_s = None if until == NEVER else max(until - now().mono, 0) / 1e9
        for key, mask in self.selector.select(timeout_s):
            if key.data is None:
                with suppress(BlockingIOError):
                    self._wake_reader.recv_into(self.receive_buffer)
            else:
                with self._contained(key.data.driver):
                    key.data.driver.serve(key.data, mask)
                self._attend(key.data.driver)

    def _attend(self, driver: "SharedDriver") -> None:
        """Give a driver its turn if that is due, and note what it needs next."""
        if not driver.is_stopping:
            with self._contained(driver):
                self._due[driver] = driver.turn_if_due()
        if driver.is_stopping:
            self._due.pop(driver, None)
            self._waiting.pop(driver, None)
            if driver not in self._working:
                driver.close_descriptors()
        elif driver.work is not None and driver not in self._working:
            self._waiting[driver] = None

    @staticmethod
    @contextmanager
    def _contained(driver: "SharedDriver") -> Iterator[None]:
        """Let an error in the block end only this driver's engine."""
        try:
            yield
        except BaseException as error:  # noqa: BLE001 – raised again in a waiting caller
            with suppress(Exception):
                driver.crash(error)


class SharedDriver(EngineTurns):
    """Drives a `StreamsEngine` in `SharedThreads`, from now until `stop`."""

    def __init__(self, engine: StreamsEngine, threads: SharedThreads) -> None:
        self._threads = threads
        self._closed = threading.Event()
        super().__init__(engine)

    @property
    def is_stopping(self) -> bool:
        return self._is_stopping or self._crash is not None

    @property
    def work(self) -> Callable[[], None] | None:
        return self._engine.work

    def run_work(self) -> int | BaseException:
        """Run the engine's piece of work, and return the nanoseconds that it took, or its error."""
        try:
            with self.lock:
                began = self.now()
                work = self._engine.begin_work(began)
            work()
        except BaseException as error:  # noqa: BLE001 – the leader ends the engine with it
            return error
        return self.now().mono - began.mono

    def stop(self) -> None:
        with self.lock:
            self.machine.abandon()
            self._is_stopping = True
        self._wake_thread()
        self._closed.wait()

    def close_descriptors(self) -> None:
        for link in self._links.values():
            self._drop(link)
        self._closed.set()

    def _start(self) -> None:
        self._selector = self._threads.selector
        self._receive_buffer = self._threads.receive_buffer
        self._wake_thread()

    def _wake_thread(self) -> None:
        self._threads.wake(self)
