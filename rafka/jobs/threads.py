"""Runs attempts in this process: plain functions in the calling thread, and `async def` on one event loop."""

import asyncio
import ctypes
import os
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from functools import cache
from typing import Any, Final

import attrs
from msgspec.structs import replace

from rafka.client.blocking.worker_run import described_exception
from rafka.client.drivers import django_jobs
from rafka.jobs.attempts import CANCELLED, CURRENT_ATTEMPT, Attempt, Outcome, Retry, timed_out
from rafka.jobs.tasks import Task

REPEAT_S: Final = 5.0
"""How long a job has for its clean-up, before it is interrupted again."""
_CALLERS: Final = (__name__, django_jobs.__name__)


class JobInterrupted(BaseException):
    """Ends a job's thread at its time limit or after a cancellation. `except Exception` does not catch it."""


def perform(task: Task[..., Any], attempt: Attempt) -> Outcome:
    """Run an attempt to its end, without a time limit."""
    return _Run(task, attempt).perform(None)


@attrs.define(eq=False)
class _Run:
    """An attempt that another thread may interrupt."""

    task: Task[..., Any]
    attempt: Attempt
    timeout_s: float | None = None
    is_cancelled: Callable[[], bool] = bool
    began: float = attrs.Factory(time.monotonic)
    verdict: Outcome | None = None
    """Why it has been interrupted."""
    _interrupt: Callable[[], object] | None = None
    """It is set only while the user's function runs."""
    _interrupted_at: float | None = None
    _lock: threading.Lock = attrs.Factory(threading.Lock)

    def perform(self, loop: asyncio.AbstractEventLoop | None) -> Outcome:
        signature = self.task.signature
        try:
            arguments = signature.decode(self.attempt.args)
        except TypeError as error:
            return Outcome(error=described_exception(error.with_traceback(None)), is_final=True)
        token = CURRENT_ATTEMPT.set(self.attempt)
        try:
            if self.task.is_async:
                result = self._await(arguments, loop or _background_loop(os.getpid()))
            else:
                result = django_jobs.call_in_thread(self._call, arguments)
        except BaseException as error:  # noqa: BLE001 – not even sys.exit() in one job may stop the others
            return self._failed(error)
        finally:
            CURRENT_ATTEMPT.reset(token)
        try:
            return Outcome(signature.encode_result(result))
        except (TypeError, ValueError) as error:
            return Outcome(error=described_exception(error.with_traceback(None)), is_final=True)

    def check(self) -> None:
        """Interrupt the function if it is cancelled or over its time."""
        now = time.monotonic()
        if self.is_cancelled():
            self.verdict = CANCELLED
        elif self.timeout_s is not None and now - self.began > self.timeout_s:
            self.verdict = timed_out(self.timeout_s)
        if self.verdict is not None and (
            self._interrupted_at is None or now - self._interrupted_at > REPEAT_S
        ):
            with self._lock:
                if self._interrupt is not None:
                    self._interrupted_at = now
                    self._interrupt()

    def _failed(self, error: BaseException) -> Outcome:
        described = described_exception(error, _CALLERS)
        if self.verdict is not None:  # the traceback shows where the job has hung
            late = self.verdict.error
            return replace(self.verdict, error=late and late._replace(stack_trace=described.stack_trace))
        after_s = error.after_s if isinstance(error, Retry) else None
        is_final = after_s is None and isinstance(error, self.task.policy.reject_on)
        return Outcome(error=described, retry_after_s=after_s, is_final=is_final)

    def _call(self, arguments: dict[str, Any]) -> object:
        thread = threading.get_ident()
        try:
            self._interrupt = lambda: _raise_in(thread, ctypes.py_object(JobInterrupted))
            return self.task.function(**arguments)
        finally:
            with self._lock:
                self._interrupt = None
            if self._interrupted_at is not None:
                _take_pending_exception()

    def _await(self, arguments: dict[str, Any], loop: asyncio.AbstractEventLoop) -> object:
        ended = Future[object]()

        async def call(_: object) -> object:
            running = asyncio.current_task()
            assert running is not None
            self._interrupt = lambda: loop.call_soon_threadsafe(running.cancel)
            try:
                return await self.task.function(**arguments)
            finally:
                self._interrupt = None

        async def run() -> None:
            try:
                ended.set_result(await django_jobs.call_in_task(call, None))
            except BaseException as error:  # noqa: BLE001 – a SystemExit would end the loop
                ended.set_exception(error)

        asyncio.run_coroutine_threadsafe(run(), loop)
        return ended.result()


class ThreadExecutor:
    """The default `Executor`. Somebody must call `check` often. `loop` is the application's, if it has one."""

    def __init__(self, find_task: Callable[[str], Task[..., Any]]) -> None:
        self.loop: asyncio.AbstractEventLoop | None = None
        self._find_task = find_task
        self._runs: set[_Run] = set()

    def __call__(
        self, attempt: Attempt, timeout_s: float | None, is_cancelled: Callable[[], bool]
    ) -> Outcome:
        run = _Run(self._find_task(attempt.task), attempt, timeout_s, is_cancelled)
        self._runs.add(run)
        try:
            return run.perform(self.loop)
        finally:
            self._runs.discard(run)

    def check(self) -> None:
        """Interrupt the jobs that are cancelled or over their time. A thread notices when its call into C returns."""
        for run in list(self._runs):
            run.check()


def _raise_in(thread: int, exception: object) -> None:
    ctypes.pythonapi.PyThreadState_SetAsyncExc(ctypes.c_ulong(thread), exception)


def _take_pending_exception() -> None:
    """Let an interruption that has come just after the function's end be raised here, where it does no harm."""
    with suppress(JobInterrupted):
        for _ in range(2):  # the interpreter looks for it at the end of each iteration
            time.sleep(0)


_LOOP_LOCK: Final = threading.Lock()


def _background_loop(process: int) -> asyncio.AbstractEventLoop:
    with _LOOP_LOCK:
        return _start_loop(process)


@cache
def _start_loop(_process: int) -> asyncio.AbstractEventLoop:
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, name="rafka-jobs-loop", daemon=True).start()
    return loop
