"""What all blocking clients share: a driver, and how they close.

A client's logic is a state machine without I/O (`client/machine.py`). Its driver owns the sockets and the clock.
"""

from collections.abc import Callable
from types import TracebackType
from typing import Generic, NoReturn, Self, TypeVar

from rafka.client.drivers.lifetime import ApplicationDriver, ClientRuntime
from rafka.client.drivers.system import SYSTEM, ClientClock
from rafka.client.errors import ClientError, refuse_reopening
from rafka.client.machine import ClientMachine
from rafka.client.outputs import Pending

T = TypeVar("T")
M = TypeVar("M", bound=ClientMachine)
CLOSE_S = 30.0
"""The timeout for closing after an exception. A normal close uses the settings' timeouts."""


def refuse_fork(client: str) -> NoReturn:
    """Raise the error for a client that cannot work in a forked child."""
    raise ClientError(f"{client} cannot be used after a fork: create it in the child process")


class BlockingClient(Generic[M]):
    """The base class of the blocking clients. A thread of its own drives the client's state machine.

    In a forked child, `remake` gets the parent's machine and returns a new one.
    """

    def __init__(
        self,
        machine: M,
        clock: ClientClock = SYSTEM.now,
        remake: Callable[[M], M] = lambda _: refuse_fork("this client"),
    ) -> None:
        self.machine = machine
        """The state machine, which the driver's lock guards.

        In a forked child, `_do` replaces it. Code that runs before `_do` must therefore use `_runtime.machine`.
        """
        self._now = clock
        self._runtime = ClientRuntime(machine, clock, remake)
        self._last_driver = self._runtime.driver

    @property
    def _driver(self) -> ApplicationDriver:
        return self._runtime.driver

    def __enter__(self) -> Self:
        if self._runtime.machine.is_closed:
            refuse_reopening()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._runtime.close(lambda: self._close(is_clean=error is None))

    def close(self) -> None:
        """Close the client, like leaving its `with` block. A second call does nothing."""
        self._runtime.close(lambda: self._close(is_clean=True))

    def _close(self, *, is_clean: bool) -> None:
        try:
            if not self._runtime.machine.is_closed:
                ending = self._do(lambda: self._start_close(is_clean=is_clean))
                self._driver.wait(ending, None if is_clean else CLOSE_S)
        finally:
            self._driver.stop()

    def _start_close(self, *, is_clean: bool) -> Pending[None]:
        raise NotImplementedError

    def _do(self, operation: Callable[[], T]) -> T:
        """Call the machine under the lock, and schedule a turn."""
        driver = self._runtime.driver
        if driver is not self._last_driver:
            self.machine = self._runtime.machine
            self._last_driver = driver
        return driver.call(operation)

    def _wait(self, operation: Callable[[], Pending[T]]) -> T:
        """Start an operation and wait for its result."""
        pending = self._do(operation)
        self._driver.wait(pending)
        return pending.result()
