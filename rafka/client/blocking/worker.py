"""Runs a function on the jobs of a queue. The share group's settings decide on retries and dead letters."""

import signal
import threading
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager, contextmanager
from functools import partial
from inspect import isasyncgenfunction, iscoroutinefunction, isgeneratorfunction
from typing import TYPE_CHECKING, Any, Final, Self, Unpack

from rafka.client.blocking.worker_run import NOT_A_HANDLER, WorkerRun, WorkerSpec
from rafka.client.drivers.stop_signals import listening_for_stop
from rafka.client.drivers.system import SYSTEM, ClientEnvironment
from rafka.client.errors import ClientError, Closed
from rafka.client.settings import ShareConsumerOptions, topic_names
from rafka.client.share.records import ShareRecord
from rafka.client.share.worker import WorkerSettings

if TYPE_CHECKING:
    from rafka.client.drivers.job_loops import JobLoop

START_S: Final = 5.0
"""How long a `with` block waits for the worker's start. During an outage, the application then starts without it."""
LOOK_S: Final = 0.01


class Worker:
    """A member of a share group that calls `handler` with each record, for up to `concurrency` records at a time.

    A plain function runs in threads, and an `async def` function as tasks of one event loop. A record is accepted
    when the handler returns, and stays locked until then. If the handler raises one of the exceptions in `reject_on`,
    the record becomes a dead letter. After any other exception it is delivered again.

    The worker creates the missing topics, and gives the group those settings of a job queue that nobody has set: it
    starts at the beginning, runs committed jobs, retries with a growing pause, and has the dead letters `dlq.GROUP`.
    With `declare=False`, or without the permissions, a new group must already have a start and a dead-letter topic.
    `prefetch` is the number of further records that may wait for the handler. A stop or a crash uses up one of their
    deliveries. Without `prefetch`, `looks_ahead` lets up to 32 wait for 50 ms, and only after short jobs.
    With `by_priority`, the topics are in order of priority. The `options` are those of `ShareConsumer`.

    Call `run` or `run_async`, or let the worker run in the background of a `with` or an `async with` block.
    """

    def __init__(  # noqa: PLR0913 – the keywords are options
        self,
        bootstrap: str | Sequence[str],
        *topics: str,
        handler: Callable[[ShareRecord], object],
        concurrency: int = 1,
        reject_on: type[Exception] | Sequence[type[Exception]] = (),
        declare: bool = True,
        prefetch: int = 0,
        looks_ahead: bool = False,
        by_priority: bool = False,
        environment: ClientEnvironment = SYSTEM,
        **options: Unpack[ShareConsumerOptions],
    ) -> None:
        if isgeneratorfunction(handler) or isasyncgenfunction(handler) or not callable(handler):
            raise TypeError(NOT_A_HANDLER)
        if concurrency < 1 or not topics:
            raise ValueError("a worker needs a topic, and a concurrency of at least 1")
        if prefetch < 0:
            raise ValueError("prefetch is a number of records, 0 or more")
        # In any other mode, records would be accepted or locked before the handler is free for them.
        options["share_acknowledgement_mode"] = "explicit"
        options["share_acquire_mode"] = "record_limit"
        self._spec = WorkerSpec(
            bootstrap,
            options,
            environment,
            WorkerSettings(
                tuple(dict.fromkeys(topic_names(topics))),
                concurrency,
                prefetch,
                declare,
                by_priority,
                looks_ahead=looks_ahead and not prefetch,
            ),
            handler,
            iscoroutinefunction(handler) or iscoroutinefunction(type(handler).__call__),
            (reject_on,) if isinstance(reject_on, type) else tuple(reject_on),
        )
        self._last_run: WorkerRun | None = None
        self._blocks = ExitStack()
        self._async_blocks = AsyncExitStack()

    def run(self) -> None:
        """Process records until `stop`, or in the main thread until SIGTERM or Ctrl-C. Running jobs are finished.

        An `async def` handler gets a new event loop of asyncio.
        Raises ClientError if the group cannot be read, or would skip or discard a job, and Closed if the worker
        has already run and been stopped.
        """
        with listening_for_stop(self._on_signal, tells_application=False):
            if self._spec.is_async:
                import asyncio

                asyncio.run(self._run_on_loop())
            else:
                run = self._begin()
                run.serve()
                _raise_error_of(run)

    async def run_async(self) -> None:
        """Like `run`, on the running event loop of asyncio or trio. A cancellation cancels the jobs, too.

        A signal stops all workers of the loop, and also reaches an application that handles SIGTERM, such as uvicorn.
        """
        with listening_for_stop(self._on_signal, tells_application=True):
            await self._run_on_loop()

    def stop(self) -> None:
        """End the worker for good, after the running jobs. Any thread or signal handler may call this."""
        self._spec.is_stopped = True

    def __enter__(self) -> Self:
        """Work in the background until the block ends, and then finish the running jobs."""
        self._blocks.enter_context(self._in_thread())
        return self

    def __exit__(self, *exception: Any) -> None:
        self._blocks.__exit__(*exception)

    async def __aenter__(self) -> Self:
        """Work on the running event loop until the block ends. Signals are left to the application."""
        await self._async_blocks.enter_async_context(self._in_task())
        return self

    async def __aexit__(self, *exception: Any) -> None:
        await self._async_blocks.__aexit__(*exception)

    def _begin(self, wake: Callable[[], None] = lambda: None) -> WorkerRun:
        # A stop may overtake the first run, which then ends at once.
        if self._last_run is not None and self._spec.is_stopped:
            raise Closed("this worker has been stopped, and runs no more jobs: create a new one")
        if self._last_run is not None and self._last_run.is_active:
            raise ClientError(
                "this worker, or a job of its last run, is still running: "
                "to run more jobs at once, raise its concurrency"
            )
        self._last_run = WorkerRun(self._spec, wake)
        return self._last_run

    @contextmanager
    def _in_thread(self) -> Iterator[None]:
        if self._spec.is_async:
            raise TypeError("an `async def` handler needs `async with worker`, or `run`")
        ended = threading.Event()
        run = self._begin(ended.set)
        run.serve_in_background(logs_error=True)
        try:
            for _ in range(round(START_S / LOOK_S)):
                if not run.is_starting or ended.wait(LOOK_S):
                    break
            _raise_error_of(run)
            yield
        finally:
            run.is_stopping = True
            ended.wait()
        _raise_error_of(run)

    async def _run_on_loop(self) -> None:
        from rafka.client.drivers.job_loops import running_loop

        loop = running_loop()
        run = self._begin(loop.wake)
        run.serve_in_background(logs_error=False)
        await self._start_tasks(run, loop)
        _raise_error_of(run)

    @asynccontextmanager
    async def _in_task(self) -> AsyncIterator[None]:
        from rafka.client.drivers.job_loops import running_loop

        loop = running_loop()
        run = self._begin(loop.wake)
        run.serve_in_background(logs_error=True)
        block_error = None
        try:
            async with loop.task_group() as spawn:
                spawn(partial(self._start_tasks, run, loop))
                try:
                    for _ in range(round(START_S / LOOK_S)):
                        if not run.is_starting:
                            break
                        await loop.sleep(LOOK_S)
                    _raise_error_of(run)
                    yield
                except Exception as error:  # noqa: BLE001 – the task group would wrap it, and cancel the jobs
                    block_error = error
                run.is_stopping = True
        finally:
            run.is_abandoned = True  # for a task that was cancelled before its first step
        if block_error is not None:
            raise block_error
        _raise_error_of(run)

    async def _start_tasks(self, run: WorkerRun, loop: "JobLoop") -> None:
        """Start a task for each job of an asynchronous handler, until the run has ended."""
        try:
            async with loop.task_group() as spawn:
                try:
                    while not run.has_ended:
                        await loop.woken()
                        while self._spec.is_async and (job := run.start_job()) is not None:
                            spawn(partial(run.run_async_job, job))
                finally:
                    run.is_stopping = True
        finally:
            run.is_abandoned = True
            while not run.has_ended:
                await loop.sleep(LOOK_S, is_shielded=True)

    def _on_signal(self, number: int) -> None:
        self.stop()
        if number == signal.SIGINT:
            self._spec.is_interrupted = True


def _raise_error_of(run: WorkerRun) -> None:
    if run.error is not None:
        raise run.error
