"""Runs a function on the jobs of a queue. The share group's settings decide on retries and dead letters."""

import logging
import signal
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from inspect import isasyncgenfunction, isawaitable, iscoroutinefunction, isgeneratorfunction
from typing import Unpack

from rafka.client.blocking.consumer import ShareConsumer
from rafka.client.dead_letters.share_groups import drop_warnings, setting_of, share_queues
from rafka.client.errors import ClientError
from rafka.client.network.topology import Topology
from rafka.client.script import PROBE_MS, Steps
from rafka.client.settings import ShareConsumerOptions
from rafka.client.share.records import ShareRecord
from rafka.core.config.group import RETRY_BACKOFF
from rafka.core.metadata.image import GROUP

POLL_S = 0.1
"""The longest time between two looks at the locks and at a request to stop."""
_NOT_PLAIN = (
    "the handler must be a plain function: for a coroutine, use lambda record: asyncio.run(handle(record))"
)
_LOG = logging.getLogger("rafka.client")


class Worker:
    """A member of a share group that calls `handler` with each record, in up to `concurrency` threads.

    A record is accepted when the handler returns, and stays locked until then. If the handler raises one of the
    exceptions in `reject_on`, the record becomes a dead letter. After any other exception it is delivered again.
    The `options` are those of `ShareConsumer`.
    """

    def __init__(
        self,
        bootstrap: str | Sequence[str],
        *topics: str,
        handler: Callable[[ShareRecord], object],
        concurrency: int = 1,
        reject_on: type[Exception] | Sequence[type[Exception]] = (),
        **options: Unpack[ShareConsumerOptions],
    ) -> None:
        is_lazy = iscoroutinefunction(handler) or isgeneratorfunction(handler) or isasyncgenfunction(handler)
        if is_lazy or not callable(handler):
            raise TypeError(_NOT_PLAIN)
        if concurrency < 1 or not topics:
            raise ValueError("a worker needs a topic, and a concurrency of at least 1")
        # In any other mode, records would be accepted or locked before a thread is free for them.
        options["share_acknowledgement_mode"] = "explicit"
        options["share_acquire_mode"] = "record_limit"
        self._connect = partial(_JobConsumer, bootstrap, *topics, **options)
        self._handler = handler
        self._concurrency = concurrency
        self._reject_on = (reject_on,) if isinstance(reject_on, type) else tuple(reject_on)
        self._is_stopping = False
        self._has_failed = False

    def run(self) -> None:
        """Process records until `stop`, or in the main thread until SIGTERM or Ctrl-C. Running jobs are finished.

        Raises ClientError if the group cannot be read, for example without permission.
        """
        with (
            self._stopping_at_signals(),
            self._connect() as consumer,
            ThreadPoolExecutor(self._concurrency, "rafka-worker") as threads,
        ):
            jobs: set[Future[None]] = set()
            try:
                while not self._is_stopping:
                    for record in consumer.poll(POLL_S, self._concurrency - len(jobs)):
                        jobs.add(threads.submit(self._process, consumer, record))
                    _wait_for_jobs(consumer, jobs, self._concurrency - 1)
            finally:
                consumer.subscribe([])  # releases the records of a fetch that is still in flight
                _wait_for_jobs(consumer, jobs, 0)

    def stop(self) -> None:
        """Make `run` return after the running jobs. Any thread or signal handler may call this."""
        self._is_stopping = True

    def _process(self, consumer: "_JobConsumer", record: ShareRecord) -> None:
        try:
            result = self._handler(record)
        except Exception as error:  # noqa: BLE001 – a failed job must not stop the others
            is_rejected = isinstance(error, self._reject_on)
            job = f"{record.topic}-{record.partition} at offset {record.offset}"
            outcome = "rejected" if is_rejected else "released"
            _LOG.exception("%s has failed in delivery %d, and is %s", job, record.delivery_count, outcome)
            if is_rejected:
                consumer.reject(record)
            else:
                consumer.release(record)
            if not self._has_failed:
                self._has_failed = True
                consumer.warn_of_settings()
            return
        if isawaitable(result):
            raise TypeError(_NOT_PLAIN)
        consumer.accept(record)

    @contextmanager
    def _stopping_at_signals(self) -> Iterator[None]:
        def on_signal(number: int, _frame: object) -> None:
            self.stop()
            if number == signal.SIGINT:
                signal.signal(number, signal.SIG_DFL)  # a second Ctrl-C ends the process at once

        with ExitStack() as restorations:
            if threading.current_thread() is threading.main_thread():
                for number in (signal.SIGINT, signal.SIGTERM):
                    previous = signal.signal(number, on_signal)
                    restorations.callback(signal.signal, number, previous or signal.SIG_DFL)
            yield


class _JobConsumer(ShareConsumer):
    """A share consumer with the further operations that a worker needs."""

    def keep_locks(self) -> None:
        """Renew the locks that are due, and log an acknowledgement that has failed."""
        self._do(lambda: self.machine.renew_due_locks(self._now()))
        if failure := self._do(self.machine.take_failure):
            _LOG.warning("%s", failure)

    def warn_of_settings(self) -> None:
        """Log the settings of the group with which failed jobs are easily lost."""
        script = _setting_warnings(self.machine.cluster.topology, self.machine.sharing.group_id)
        with suppress(ClientError):
            for warning in self._wait(lambda: self.machine.run(script, self._now(), "a check", PROBE_MS)):
                _LOG.warning("%s", warning)


def _wait_for_jobs(consumer: _JobConsumer, jobs: set[Future[None]], running_max: int) -> None:
    """Remove finished jobs from `jobs` until at most `running_max` are left, and keep the others' records locked."""
    while True:
        consumer.keep_locks()
        for job in [job for job in jobs if job.done()]:
            jobs.remove(job)
            job.result()
        if len(jobs) <= running_max:
            return
        wait(jobs, POLL_S, FIRST_COMPLETED)


def _setting_warnings(topology: Topology, group: str) -> Steps[list[str]]:
    queues = yield from share_queues([group])
    warnings = yield from drop_warnings(topology, queues)
    if queues.get(group) == "":
        warnings.append(
            f"share group {group} discards the jobs that it gives up on: set errors.deadletterqueue.topic.name"
        )
    if (yield from setting_of(GROUP, [group], RETRY_BACKOFF)).get(group) == "":
        warnings.append(f"share group {group} retries without a pause: set {RETRY_BACKOFF}")
    return warnings
