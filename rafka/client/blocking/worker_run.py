"""One run of a `Worker`: it calls the handler with the jobs that the state machine (`share/worker.py`) gives out.

The client's own thread drives the machine, so locks are renewed even while a handler blocks an event loop. The thread
that calls `serve` logs warnings and closes the client. The jobs run in further threads, or as tasks.
"""

import atexit
import logging
import threading
import time
import traceback
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from inspect import isawaitable
from queue import SimpleQueue
from typing import Any, Final

from rafka.client.blocking.base import BlockingClient
from rafka.client.dead_letters.tracebacks import JobException
from rafka.client.drivers import django_jobs
from rafka.client.drivers.lifetime import EXIT_FLUSH_S
from rafka.client.drivers.process_id import process_id
from rafka.client.drivers.system import ClientEnvironment
from rafka.client.outputs import Pending
from rafka.client.settings import ShareConsumerOptions, ShareConsumerSettings, settings_from
from rafka.client.share.records import ShareRecord
from rafka.client.share.worker import WorkerMachine, WorkerPhase, WorkerSettings
from rafka.core.shape import mutable
from rafka.net.compression import Compression

POLL_S: Final = 0.05
"""The longest time between two looks at a request to stop."""
FRAMES_MAX: Final = 5
"""How many of an exception's innermost frames its dead letter gets."""
NOT_A_HANDLER: Final = (
    "the handler must be a plain function or an `async def` function: "
    "to give it further arguments, use functools.partial instead of a lambda"
)
_CALLERS: Final = (__name__, django_jobs.__name__)
"""The modules that call a handler. A dead letter's traceback begins below them."""
_LOG = logging.getLogger("rafka.client")


class RejectJob(Exception):
    """Makes a job a dead letter with an exception that the handler has already described and logged."""

    def __init__(self, exception: JobException) -> None:
        super().__init__(exception)
        self.exception = exception


@mutable(repr=False)
class WorkerSpec:
    """What all runs of one `Worker` share."""

    bootstrap: str | Sequence[str]
    options: Mapping[str, object]
    environment: ClientEnvironment
    settings: WorkerSettings
    handler: Callable[[ShareRecord], Any]
    is_async: bool
    reject_on: tuple[type[Exception], ...]
    is_stopped: bool = False
    is_interrupted: bool = False
    """Whether Ctrl-C has stopped the worker."""


class _JobThread(threading.Thread):
    """A daemon, so that an abandoned job does not keep the process alive.

    A new thread copies `daemon` from the thread that creates it. Once this one runs, the attribute is therefore
    `starts_daemons`: otherwise the process would not wait for the threads that a job starts.
    """

    def __init__(self, target: Callable[[], None], name: str, *, starts_daemons: bool) -> None:
        super().__init__(target=target, name=name, daemon=True)
        self._shown_daemon = True
        self._starts_daemons = starts_daemons

    @property
    def daemon(self) -> bool:  # type: ignore[override]
        return self._shown_daemon

    def run(self) -> None:
        self._shown_daemon = self._starts_daemons
        super().run()


class WorkerRun(BlockingClient[WorkerMachine]):
    """A worker's membership in its group, from joining to leaving. The constructor raises ConfigError.

    `wake` is called from any thread when `serve` has ended, and for an asynchronous handler when a job may start.
    """

    def __init__(self, spec: WorkerSpec, wake: Callable[[], None] = lambda: None) -> None:
        self.is_stopping = False
        """Set this to end the run after the running jobs."""
        self.is_abandoned = False
        """Set this to end the run without waiting for the running jobs, which are then delivered again."""
        self.has_ended = False
        self.error: BaseException | None = None
        """What has ended the run, unless it was asked to stop."""
        self._spec = spec
        self._wake = wake
        self._threads: list[threading.Thread] = []
        self._busy_threads: set[int] = set()
        """The ids of the threads that are in the handler."""
        self._threads_lock = threading.Lock()
        self._is_caller_daemon = threading.current_thread().daemon
        self._pid = process_id()
        self._wakeups: SimpleQueue[None] = SimpleQueue()
        """Each item wakes one idle thread."""
        names = ShareConsumerOptions.__annotations__
        settings, sharing = settings_from(ShareConsumerSettings, names, spec.bootstrap, spec.options)
        on_startable = wake if spec.is_async else self._wake_thread
        entropy = spec.environment.entropy
        machine = WorkerMachine(settings, sharing, entropy, Compression(), spec.settings, on_startable)
        super().__init__(machine, spec.environment.now)

    @property
    def is_starting(self) -> bool:
        """Whether the worker has neither begun to work, nor ended."""
        return self.machine.phase is not WorkerPhase.WORKING and not self.has_ended

    @property
    def is_active(self) -> bool:
        """Whether the run goes on in this process, or has abandoned a job that still runs in its thread."""
        return self._pid == process_id() and (not self.has_ended or bool(self._busy_threads))

    def serve(self) -> None:
        """Work until the run is stopped or fails, and close the client. A failure is left in `error`."""
        try:
            with self:
                if not self._spec.is_async:
                    atexit.register(self._finish_at_exit)
                    self._add_thread()
                self._supervise()
        except Exception as error:  # noqa: BLE001 – the caller of the worker raises it
            self.error = error
        finally:
            atexit.unregister(self._finish_at_exit)
            self.error = self.error or self.machine.error
            self.has_ended = True
            self._wake_thread()
            self._wake()
        if not self.machine.running:
            for thread in self._threads:
                thread.join()

    def serve_in_background(self, *, logs_error: bool) -> None:
        """Call `serve` in a new thread."""

        def serve() -> None:
            self.serve()
            if logs_error and self.error is not None:
                _LOG.error("the worker has stopped: %s", self.error)

        threading.Thread(target=serve, name="rafka-worker", daemon=True).start()

    def _supervise(self) -> None:
        has_told = False
        while not self.is_abandoned:
            is_drained = self._driver.wait(self.machine.drained, POLL_S)
            for warning in self._do(self.machine.take_warnings):
                _LOG.warning("%s", warning)
            if is_drained:
                return
            self._do(self._stop_if_asked)
            if self._spec.is_interrupted and self.machine.running and not has_told:
                has_told = True
                _LOG.warning("the worker is finishing its running jobs; a second Ctrl-C abandons them")

    def _stop_if_asked(self) -> None:
        if self.is_stopping or self._spec.is_stopped:
            self.machine.stop(self._now())

    def _start_close(self, *, is_clean: bool) -> Pending[None]:
        self.machine.stop(self._now())
        return self.machine.close(self._now(), is_processed=is_clean)

    # ---- jobs ----------------------------------------------------------------------------------------

    def start_job(self) -> ShareRecord | None:
        """Return the next job, if one may start."""

        def start() -> ShareRecord | None:
            self._stop_if_asked()
            return self.machine.start_job(self._now())

        return self._do(start)

    async def run_async_job(self, job: ShareRecord) -> None:
        """Await the handler, and acknowledge the job."""
        try:
            await django_jobs.call_in_task(self._spec.handler, job)
        except BaseException as error:
            self._fail(job, error)
            if isinstance(
                error, KeyboardInterrupt
            ):  # it is meant for the program, and has hit this task by chance
                raise
        else:
            self._finish(job)

    def _run_job(self, job: ShareRecord) -> None:
        try:
            result = self._call_handler(job)
        except BaseException as error:  # noqa: BLE001 – not even sys.exit() in one job may stop the others
            self._fail(job, error)
            return
        if isawaitable(result):
            self.is_stopping = True
            self.error = TypeError(NOT_A_HANDLER)
            self._fail(job, self.error)
        else:
            self._finish(job)

    def _call_handler(self, job: ShareRecord) -> object:
        thread = threading.get_ident()
        self._busy_threads.add(thread)
        try:
            return django_jobs.call_in_thread(self._spec.handler, job)
        finally:
            self._busy_threads.remove(thread)

    def _finish(self, job: ShareRecord) -> None:
        def finish() -> None:
            self._stop_if_asked()  # or the acknowledgement would fetch another job
            self.machine.finish_job(job, self._now())

        self._do(finish)

    def _fail(self, job: ShareRecord, error: BaseException) -> None:
        is_rejected = isinstance(error, (RejectJob, *self._spec.reject_on)) and error is not self.error
        if isinstance(error, RejectJob):
            exception = error.exception
        else:
            outcome = "rejected" if is_rejected else "released for another delivery, if it has one left"
            place = f"{job.topic}-{job.partition} at offset {job.offset}"
            _LOG.error(
                "%s has failed in delivery %d, and is %s", place, job.delivery_count, outcome, exc_info=error
            )
            exception = described_exception(error)

        def fail() -> None:
            self._stop_if_asked()
            self.machine.fail_job(job, exception, self._now(), is_rejected=is_rejected)

        self._do(fail)

    # ---- the threads of a blocking handler -----------------------------------------------------------

    def _work(self) -> None:
        try:
            while not self.has_ended:
                job = self.start_job()
                if job is None:
                    self._wakeups.get()
                    continue
                if len(self._threads) <= self.machine.running < self._spec.settings.concurrency:
                    with suppress(RuntimeError):  # the system allows no more threads
                        self._add_thread()
                self._run_job(job)
        except BaseException as error:  # noqa: BLE001 – as from a log handler; nobody would end this thread's job
            self.error = error
            self.is_abandoned = True
        finally:
            self._wake_thread()

    def _add_thread(self) -> None:
        """Start a thread. `concurrent.futures` would refuse to, once the main thread has ended."""
        with self._threads_lock:
            if len(self._threads) < self._spec.settings.concurrency:
                name = f"rafka-worker_{len(self._threads)}"
                thread = _JobThread(self._work, name, starts_daemons=self._is_caller_daemon)
                thread.start()
                self._threads.append(thread)

    def _finish_at_exit(self) -> None:
        """Let the running jobs finish, if the process ends while a daemon thread serves the run."""
        self.is_stopping = True
        if self._pid != process_id() or not self._do(lambda: self.machine.running):
            return
        while self.machine.running and not self.has_ended:
            time.sleep(POLL_S)
        for _ in range(round(EXIT_FLUSH_S / POLL_S)):  # for their acknowledgements
            if not self.has_ended:
                time.sleep(POLL_S)

    def _wake_thread(self) -> None:
        # One wake-up at a time is enough, because a thread that starts a job causes the next.
        if self._wakeups.empty():
            self._wakeups.put(None)


def described_exception(error: BaseException, callers: Sequence[str] = _CALLERS) -> JobException:
    """Return an exception as text. Its traceback begins below the frames of the modules in `callers`."""
    kind = type(error)
    module = "" if kind.__module__ in ("builtins", "__main__") else f"{kind.__module__}."
    message = ""
    with suppress(Exception):
        message = str(error)
    handler_frames = error.__traceback__
    while handler_frames is not None and handler_frames.tb_frame.f_globals.get("__name__") in callers:
        handler_frames = handler_frames.tb_next
    lines = traceback.format_exception(kind, error, handler_frames, limit=-FRAMES_MAX)
    return JobException(module + kind.__qualname__, message, "".join(lines))
