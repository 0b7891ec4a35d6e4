"""A worker of an application: a `Worker` for its queues, an instance of its dispatcher, and a supervising thread.

The handler reports each job's end to the events, and returns only when that is stored. So the broker delivers a job
again until its end is known.
"""

import asyncio
import logging
import os
import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from itertools import starmap
from typing import Any, Final, Self

import msgspec
from msgspec.structs import replace

from rafka.client.blocking.worker import Worker
from rafka.client.blocking.worker_run import RejectJob
from rafka.client.dead_letters.letters import QUEUE_SETTING
from rafka.client.dead_letters.tracebacks import JobException
from rafka.client.drivers.stop_signals import listening_for_stop
from rafka.client.errors import ClientError, Closed
from rafka.client.jobs.records import UNREADABLE, Announced, Ended, JobState, Schedule, queued_job
from rafka.client.jobs.topics import adopt_topics
from rafka.client.network.topology import Topology
from rafka.client.script import Sleep, Steps, persist
from rafka.client.share.declaration import declare_queue, own_settings
from rafka.client.share.finished_jobs import trim_finished_jobs
from rafka.client.share.records import ShareRecord
from rafka.client.share.worker import TRIM_MS
from rafka.client.view_reader.follower import TopicFollower
from rafka.jobs.attempts import Executor
from rafka.jobs.client import JobClient
from rafka.jobs.deliveries import JobDelivery
from rafka.jobs.outbox import OutboxRelay
from rafka.jobs.tasks import Task
from rafka.jobs.threads import ThreadExecutor
from rafka.jobs.topology import SETTINGS, dispatcher_topology
from rafka.net.compression import Compression
from rafka.streams.runtime.application import Application

LOOK_S: Final = 0.05
RUNNING_MS: Final = 100
"""A job's start is reported once it has run this long."""
ANNOUNCE_S: Final = 30.0
FOLLOW_MS: Final = 5000
_LOG: Final = logging.getLogger("rafka.jobs")


class JobWorker:
    """Runs an application's jobs. `Jobs.worker` makes it. Call `run`, or use it in a `with` or `async with` block.

    It starts once, and raises ClientError or RafkaError if it cannot start or go on. `async def` tasks run on the
    asyncio loop of an `async with` block, and otherwise on a loop in the background.
    """

    def __init__(
        self,
        client: JobClient,
        tasks: Mapping[str, Task[..., Any]],
        schedules: Mapping[str, Schedule],
        concurrency: int,
        prefetch: int,
        state_dir: str | os.PathLike[str],
        executor: Executor | None,
    ) -> None:
        self._client = client
        self._tasks = tasks
        self._schedules = schedules
        self._connection = connection = client.connection
        self._state_dir = state_dir
        self._threads = ThreadExecutor(tasks.__getitem__)
        self._execute = executor or self._threads
        self._worker = Worker(
            connection.bootstrap,
            *client.topics.queues.values(),
            group_id=client.topics.group,
            handler=self._handle,
            concurrency=concurrency,
            prefetch=prefetch,
            looks_ahead=True,  # the stored ends keep a crash from repeating the finished jobs
            by_priority=True,
            **connection.options,
        )
        self._priorities = {topic: priority for priority, topic in client.topics.queues.items()}
        self._cancelled: set[str] = set()
        self._cancels = TopicFollower(
            client.topics.cancels, lambda: time.monotonic_ns() // 1_000_000, notes_changes=True
        )
        self._codecs = Compression()
        self._unreported: set[JobDelivery] = set()
        """The running jobs whose start is not reported yet."""
        self._unreported_lock = threading.Lock()
        self._has_started = False
        self._stopping = threading.Event()
        self._error: Exception | None = None
        self._block = ExitStack()

    def run(self) -> None:
        """Work until `stop`, or in the main thread until SIGTERM or Ctrl-C. Running jobs are finished."""
        with listening_for_stop(lambda _: self.stop(), tells_application=False), self._services():
            self._worker.run()

    def stop(self) -> None:
        """End the worker after the running jobs. Any thread or signal handler may call this."""
        self._worker.stop()

    def __enter__(self) -> Self:
        with ExitStack() as stack:
            stack.enter_context(self._services())
            stack.enter_context(self._worker)
            self._block = stack.pop_all()
        return self

    def __exit__(self, *exception: object) -> None:
        self._block.close()

    async def __aenter__(self) -> Self:
        self._threads.loop = asyncio.get_running_loop()
        starting = asyncio.ensure_future(asyncio.to_thread(self.__enter__))
        try:
            return await asyncio.shield(starting)
        except asyncio.CancelledError:
            await starting
            await self.__aexit__()
            raise

    async def __aexit__(self, *exception: object) -> None:
        await asyncio.to_thread(self._block.close)

    # ---- a job ---------------------------------------------------------------------------------------

    def _handle(self, record: ShareRecord) -> None:
        try:
            job = queued_job(record.value, record.topic, record.partition, record.offset)
        except UNREADABLE as error:
            message = f'the record is no job such as {{"task": "NAME", "args": {{}}}}: {error}'
            _LOG.error("%s at offset %d: %s", record.topic, record.offset, message)
            raise RejectJob(JobException("ValueError", message, "")) from None
        job.priority = self._priorities[record.topic]
        delivery = JobDelivery(job, record.offset, record.timestamp)
        task, now_ms = self._tasks.get(job.task), self._client.now_ms
        ended = delivery.without_running(None if task is None else (task.policy, task.signature), now_ms())
        if job.id in self._cancelled and not (ended and ended.is_redriven):
            ended = delivery.cancelled(now_ms())
        if ended is None and record.delivery_count > 1:
            status = self._connection.status(job.id)
            if delivery.is_reported(status):
                if status.state is JobState.DEAD and status.ticket == delivery.ticket and status.error:
                    raise RejectJob(status.error)
                return
        if ended is None:
            assert task is not None
            self._note_start(delivery)
            try:
                outcome = self._execute(
                    delivery.attempt, task.policy.timeout_s, lambda: job.id in self._cancelled
                )
            finally:
                with self._unreported_lock:
                    self._unreported.discard(delivery)
            ended = delivery.after(outcome, task.policy, now_ms())
        self._report(ended)

    def _note_start(self, delivery: JobDelivery) -> None:
        delivery.started_ms = self._client.now_ms()
        if delivery.job.rate is not None:  # the rate's period begins with this event
            self._connection.post(self._connection.event_record(delivery.started))
        else:
            with self._unreported_lock:
                self._unreported.add(delivery)

    def _report(self, ended: Ended) -> None:
        """Store a job's end, and reject the job if it is dead."""
        if (error := ended.error) is not None:
            fate = "is a dead letter" if ended.again is None else "will be tried again"
            level = logging.ERROR if ended.again is None else logging.WARNING
            trace = f"\n{error.stack_trace.rstrip()}" if error.stack_trace else ""
            _LOG.log(level, "the job %s of %s %s: %s%s", ended.id, ended.task, fate, error.summary, trace)
            ended = replace(ended, error=error.shortened())
        self._connection.send([self._connection.event_record(ended)])
        if ended.state is JobState.DEAD and error is not None:
            raise RejectJob(error)

    # ---- what runs beside the jobs -------------------------------------------------------------------

    @contextmanager
    def _services(self) -> Iterator[None]:
        if self._has_started:
            raise Closed("a worker starts once: make another")
        self._has_started = True
        connection, topics = self._connection, self._client.topics
        connection.declare()
        dead_letters = connection.perform(self._prepare, "preparing the queues")
        while not connection.perform(self._read_cancels, "reading the cancelled jobs"):
            pass
        connection.send([connection.event_record(self._announcement())])
        topology = dispatcher_topology(topics, dead_letters, connection.now_ms)
        settings = {**SETTINGS, **connection.options}
        with ExitStack() as stack:
            dispatcher = stack.enter_context(
                Application(
                    topology,
                    connection.bootstrap,
                    name=topics.dispatcher,
                    state_dir=self._state_dir,
                    **settings,
                )
            )
            supervisor = threading.Thread(
                target=self._supervise, args=[dispatcher], name="rafka-jobs", daemon=True
            )
            supervisor.start()
            stack.callback(supervisor.join)
            stack.callback(self._stopping.set)
            if (connect := self._client.connect_to_outbox) is not None:
                relay = OutboxRelay(
                    connect, self._client.name, lambda rows: connection.send(starmap(connection.record, rows))
                )
                relay.start()
                stack.callback(relay.stop)
            yield
        if self._error is not None:
            raise self._error

    def _prepare(self, topology: Topology) -> Steps[str]:
        """Declare the queues, and return the name of their dead letters."""
        topics = self._client.topics
        yield from adopt_topics(topics)
        yield from declare_queue(topology, topics.group, list(topics.queues.values()))
        if not (dead_letters := (yield from own_settings(topics.group)).get(QUEUE_SETTING)):
            raise ClientError(
                f"jobs need dead letters: delete the empty {QUEUE_SETTING} of group {topics.group}"
            )
        return dead_letters

    def _supervise(self, dispatcher: Application) -> None:
        connection = self._connection
        following = connection.begin(self._follow_cancels, "following the cancelled jobs")
        trimming = connection.begin(self._trim_events, "deleting old events")
        announced = time.monotonic()
        while not self._stopping.wait(LOOK_S):
            self._threads.check()
            if self._error is not None:
                continue  # the running jobs still have their time limits
            try:
                self._report_starts()
                if self._schedules and time.monotonic() - announced > ANNOUNCE_S:
                    announced = time.monotonic()
                    connection.post(connection.event_record(self._announcement()))
                dispatcher.wait(0)
                if following.is_done:
                    following.result()
            except Exception as error:  # noqa: BLE001 – the worker's caller gets it
                _LOG.error("the worker is stopping: %s", error)
                self._error = error
                self.stop()
        connection.end(following)
        connection.end(trimming)

    def _report_starts(self) -> None:
        now_ms = self._client.now_ms()
        with self._unreported_lock:  # so that no start follows its job's end
            for delivery in [
                delivery for delivery in self._unreported if now_ms - delivery.started_ms >= RUNNING_MS
            ]:
                self._unreported.remove(delivery)
                self._connection.post(self._connection.event_record(delivery.started))

    def _announcement(self) -> Announced:
        return Announced("schedules", self._client.now_ms(), list(self._schedules.values()))

    def _read_cancels(self, topology: Topology, wait_ms: int = 0) -> Steps[bool]:
        """Read on in the cancelled jobs, and return whether all are known."""
        is_current = yield from self._cancels.advance(topology, self._codecs, wait_ms)
        while is_current and (changes := self._cancels.index.take_changes(1000)):
            self._cancelled.difference_update(_marked_id(old) for old, new in changes if new is None)
            self._cancelled.update(_marked_id(new) for _, new in changes if new is not None)
        return is_current

    def _follow_cancels(self, topology: Topology) -> Steps[None]:
        while True:
            yield from persist(lambda: self._read_cancels(topology, FOLLOW_MS))

    def _trim_events(self, topology: Topology) -> Steps[None]:
        topics = self._client.topics
        while True:
            try:
                now_ms = self._client.now_ms()
                yield from trim_finished_jobs(
                    topology, topics.dispatcher, [topics.events], self._codecs, now_ms
                )
            except ClientError as error:
                _LOG.debug("old events are left for the next time: %s", error)
            yield Sleep(TRIM_MS)


def _marked_id(value: bytes | None) -> str:
    try:
        return msgspec.json.decode(value or b"", type=str)
    except UNREADABLE:
        return ""
