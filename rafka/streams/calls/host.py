"""The environment of the user's functions: their open resources, and an event loop thread for the async ones.

A "resource" is something that the functions need open, such as a connection. Its "hook" is the user's generator
that opens it, yields it and closes it. A "call" is one record's invocation of a `map_async` function, and may take
several attempts. `queue.py` decides when each attempt starts, and this module runs it.
"""

import asyncio
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager, contextmanager
from typing import Any, Final, Self

from rafka.streams.calls.queue import CallOutcome, PendingCall
from rafka.streams.calls.resources import OPEN, StreamResource
from rafka.streams.errors import ProcessingFailed

CANCEL_S: Final = 5.0
"""How long cancelled calls may take to end, before their resources are closed."""
Outcomes = list[tuple[PendingCall, CallOutcome]]


@contextmanager
def _blamed(resource: StreamResource[Any]) -> Iterator[None]:
    """Turn any error in the block into a ProcessingFailed that names the resource which could not be opened."""
    try:
        yield
    except Exception as error:
        why = f"{type(error).__name__}: {error}"
        raise ProcessingFailed(f"The resource {resource.name} could not be opened: {why}") from error


async def _attempt(call: PendingCall) -> CallOutcome:
    assert call.argument is not None
    limit = asyncio.timeout(call.rule.timeout_ms / 1000)
    try:
        async with limit:
            return CallOutcome(await call.rule.function(call.argument()))
    except Exception as error:  # noqa: BLE001 – the function is the user's
        timeout_error = TimeoutError(f"the call took more than {call.rule.timeout_ms} ms")
        return CallOutcome(error=timeout_error if limit.expired() else error)
    except (asyncio.CancelledError, SystemExit) as error:
        # The function may raise these itself, and its call must still get an outcome.
        return CallOutcome(error=RuntimeError(f"the call has ended with {error!r}"))


class FunctionHost:
    """Opens a topology's resources, and runs attempts of its async functions.

    Enter it with `with` in the thread that calls the plain functions. Entering raises ProcessingFailed if a
    resource cannot be opened.
    """

    def __init__(self, resources: Sequence[StreamResource[Any]]) -> None:
        self._resources = resources
        self._open: dict[StreamResource[Any], Any] = {}
        self._stack = ExitStack()
        self._loop: asyncio.AbstractEventLoop | None = None
        self._closing = Future[None]()
        self._attempts: dict[PendingCall, asyncio.Task[None]] = {}
        self._ended: Outcomes = []

    def __enter__(self) -> Self:
        with ExitStack() as stack:
            if self._resources:
                outer_resources = OPEN.get({})
                self._open.update(outer_resources)
                OPEN.set(self._open)
                stack.callback(OPEN.set, outer_resources)
            for resource in self._resources:
                if not resource.is_async:
                    with _blamed(resource):
                        self._open[resource] = stack.enter_context(contextmanager(resource.hook)())
            if any(resource.is_async for resource in self._resources):
                self._running_loop()
                # The loop's clean-up joins the stack last, so that the loop ends before the plain resources are
                # closed.
                stack.push(self._stack.pop_all())
            self._stack = stack.pop_all()
        return self

    def __exit__(self, *exception: object) -> None:
        self._stack.close()

    def abandon(self) -> None:
        """Let the loop end, without waiting for it."""
        if not self._closing.done():
            self._closing.set_result(None)

    def start(
        self, starting: list[PendingCall], cancelled: list[PendingCall], on_end: Callable[[Outcomes], None]
    ) -> None:
        """Start and cancel attempts. `on_end` is called in the loop's thread, with the attempts that have ended
        together.
        """
        self._running_loop().call_soon_threadsafe(self._change, starting, cancelled, on_end)

    def perform(self, call: PendingCall) -> CallOutcome:
        """Make one attempt, and wait for it."""
        ended = Future[Outcomes]()
        self.start([call], [], ended.set_result)
        return ended.result()[0][1]

    def _running_loop(self) -> asyncio.AbstractEventLoop:
        """Return the loop. It begins when it is first needed, and ends with the host."""
        if self._loop is None:
            opened, closed = Future[asyncio.AbstractEventLoop](), Future[None]()
            serving = self._serve(opened, closed)
            threading.Thread(target=asyncio.run, args=(serving,), name="rafka-calls", daemon=True).start()
            self._loop = opened.result()
            self._stack.callback(closed.result)
            self._stack.callback(self.abandon)
        return self._loop

    # ---- in the loop's thread --------------------------------------------------------------------------

    async def _serve(self, opened: "Future[asyncio.AbstractEventLoop]", closed: "Future[None]") -> None:
        """Keep the async resources open. One task opens and closes them, as many libraries require."""
        try:
            async with AsyncExitStack() as stack:
                OPEN.set(self._open)
                for resource in self._resources:
                    if resource.is_async:
                        with _blamed(resource):
                            self._open[resource] = await stack.enter_async_context(
                                asynccontextmanager(resource.hook)()
                            )
                opened.set_result(asyncio.get_running_loop())
                await asyncio.wrap_future(self._closing)
                for attempt in self._attempts.values():
                    attempt.cancel()
                if self._attempts:
                    await asyncio.wait(list(self._attempts.values()), timeout=CANCEL_S)
        except BaseException as error:  # noqa: BLE001 – raised again in the thread that waits
            (closed if opened.done() else opened).set_exception(error)
        else:
            closed.set_result(None)

    def _change(
        self, starting: list[PendingCall], cancelled: list[PendingCall], on_end: Callable[[Outcomes], None]
    ) -> None:
        OPEN.set(self._open)
        for call in starting:
            self._attempts[call] = asyncio.create_task(self._run(call, on_end))
        for call in cancelled:
            if attempt := self._attempts.pop(call, None):
                attempt.cancel()

    async def _run(self, call: PendingCall, on_end: Callable[[Outcomes], None]) -> None:
        outcome = await _attempt(call)
        self._attempts.pop(call, None)
        # Only the first outcome schedules a report, so that outcomes which come together are reported together.
        if not self._ended:
            asyncio.get_running_loop().call_soon(self._report, on_end)
        self._ended.append((call, outcome))

    def _report(self, on_end: Callable[[Outcomes], None]) -> None:
        ended, self._ended = self._ended, []
        on_end(ended)
