"""What a worker needs of asyncio or trio, to run its jobs as tasks."""

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from typing import Any, Protocol, TypeVar

T = TypeVar("T")
Spawn = Callable[[Callable[[], Coroutine[Any, Any, None]]], object]
"""Starts a task in a task group."""


class JobLoop(Protocol):
    """The running event loop."""

    def task_group(self) -> AbstractAsyncContextManager[Spawn]:
        """Return a block that waits for its tasks at its end, and cancels them if it is cancelled."""

    def wake(self) -> None:
        """End the current or the next `woken`. Any thread may call this."""

    async def woken(self) -> None:
        """Wait for `wake`."""

    async def woken_within(self, timeout_s: float | None) -> bool:
        """Wait for `wake` up to a timeout, and return whether it has come."""

    async def in_thread(self, function: Callable[[], T]) -> T:
        """Call a blocking function in another thread."""

    async def sleep(self, seconds: float, *, is_shielded: bool = False) -> None:
        """Sleep. With `is_shielded`, a cancellation that has already been raised does not end the sleep."""


def running_loop() -> JobLoop:
    """Return the event loop of the calling task."""
    return _AsyncioLoop() if is_asyncio_task() else _TrioLoop()


def is_asyncio_task() -> bool:
    """Return whether the caller is a task of asyncio."""
    try:
        return asyncio.current_task() is not None
    except RuntimeError:
        return False


class _AsyncioLoop:
    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._event = asyncio.Event()
        self._is_woken = False

    @asynccontextmanager
    async def task_group(self) -> AsyncIterator[Spawn]:
        async with asyncio.TaskGroup() as group:
            yield lambda function: group.create_task(function())

    def wake(self) -> None:
        if not self._is_woken:
            self._is_woken = True
            with suppress(RuntimeError):  # the loop is closed
                self._loop.call_soon_threadsafe(self._event.set)

    async def woken(self) -> None:
        await self._event.wait()
        self._event.clear()
        self._is_woken = False

    async def woken_within(self, timeout_s: float | None) -> bool:
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await self.woken()
                return True
        return False

    async def in_thread(self, function: Callable[[], T]) -> T:
        return await asyncio.to_thread(function)

    async def sleep(self, seconds: float, *, is_shielded: bool = False) -> None:
        del is_shielded  # asyncio raises each cancellation only once
        await asyncio.sleep(seconds)


class _TrioLoop:
    def __init__(self) -> None:
        import trio

        self._trio = trio
        self._token = trio.lowlevel.current_trio_token()
        self._event = trio.Event()
        self._is_woken = False

    @asynccontextmanager
    async def task_group(self) -> AsyncIterator[Spawn]:
        async with self._trio.open_nursery() as nursery:
            yield nursery.start_soon

    def wake(self) -> None:
        if not self._is_woken:
            self._is_woken = True
            with suppress(self._trio.RunFinishedError):
                self._token.run_sync_soon(self._event.set)

    async def woken(self) -> None:
        await self._event.wait()
        self._event = self._trio.Event()
        self._is_woken = False

    async def woken_within(self, timeout_s: float | None) -> bool:
        with self._trio.move_on_after(float("inf") if timeout_s is None else timeout_s):
            await self.woken()
            return True
        return False

    async def in_thread(self, function: Callable[[], T]) -> T:
        return await self._trio.to_thread.run_sync(function, abandon_on_cancel=True)

    async def sleep(self, seconds: float, *, is_shielded: bool = False) -> None:
        with self._trio.CancelScope(shield=is_shielded):
            await self._trio.sleep(seconds)
