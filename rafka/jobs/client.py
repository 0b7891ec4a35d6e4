"""The part of an application that needs no tasks: its cluster and its clock, and how its jobs are stored."""

import os
import threading
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, Final, NamedTuple, TypeVar, Unpack

from rafka.client.drivers.system import now
from rafka.client.jobs.records import EVENT_BYTES_MAX, Enqueued, JobRecord, Priority, encode, new_id
from rafka.client.jobs.topics import JobTopics
from rafka.client.settings import ClientOptions
from rafka.jobs.connection import JobConnection
from rafka.jobs.deliveries import needs_dispatcher
from rafka.jobs.outbox import connector, insert, insert_async

T = TypeVar("T")
_SECURITY_VARIABLES: Final = ("RAFKA_SECURITY_", "RAFKA_SASL_", "RAFKA_SSL_")


class JobOptions(NamedTuple):
    """The arguments of `Task.using`."""

    delay_ms: int = 0
    at_ms: int = 0
    priority: Priority | None = None
    unique: bool | None = None
    id: str = ""
    connection: object = None


class JobClient:
    """The cluster of one `Jobs`. It connects when it is first used."""

    def __init__(
        self,
        name: str,
        bootstrap: str | Sequence[str] | None,
        options: Mapping[str, Any],
        outbox: str | Callable[[], Any] | None,
    ) -> None:
        self.name = name
        self.connect_to_outbox = None if outbox is None else connector(outbox)
        self.topics = JobTopics(name)
        self.now_ms: Callable[[], int] = lambda: now().wall
        """The clock of delays and schedules."""
        self.target = bootstrap, options
        """The cluster's address and the clients' options, as they were given."""
        self._connection: JobConnection | None = None
        self._lock = threading.Lock()

    def new_id(self, now_ms: int) -> str:
        return new_id(now_ms, os.urandom(10))

    def submit(self, jobs: list[JobRecord], options: JobOptions) -> None:
        """Store a job or a flow."""
        record = self._record(jobs, options)
        if options.connection is not None:
            insert(options.connection, self.name, record)
            return
        connection, job = self.connection, jobs[0]
        records = [connection.record(*record)]
        if job.is_direct and job.keeps_args:
            records.append(connection.event_record(Enqueued(job.id, jobs)))
        connection.send(records)

    async def submit_async(self, jobs: list[JobRecord], options: JobOptions) -> None:
        if options.connection is not None:
            await insert_async(options.connection, self.name, self._record(jobs, options))
        else:
            await in_thread(partial(self.submit, jobs, options))

    def _record(self, jobs: list[JobRecord], options: JobOptions) -> tuple[str, bytes, bytes]:
        """Return a topic, a key and a value. Only the dispatcher drops a repeated id, as from an outbox's relay."""
        if options.connection is not None and self.connect_to_outbox is None:
            raise ValueError(
                "no worker would find this job: name the connection's database in Jobs(outbox=…)"
            )
        last = jobs[0]
        is_flow = len(jobs) > 1 or last.gathers is not None
        if not (is_flow or needs_dispatcher(last) or options.id or options.connection is not None):
            last.is_direct = True
            return self.topics.queues[last.priority], last.id.encode(), encode(last)
        value = encode(Enqueued(last.id, jobs))
        if len(value) > EVENT_BYTES_MAX:
            raise ValueError(
                f"the flow's {len(jobs):,} jobs have {len(value):,} bytes, and the limit is {EVENT_BYTES_MAX:,}: give "
                "each job a range of the work"
            )
        return self.topics.events, last.id.encode(), value

    # ---- the connection ------------------------------------------------------------------------------

    @property
    def connection(self) -> JobConnection:
        if (connection := self._connection) is not None:
            return connection
        with self._lock:
            if self._connection is None:
                self._connection = JobConnection(self.topics, *self._resolved_target(), lambda: self.now_ms())  # noqa: PLW0108 – a test replaces the clock
            return self._connection

    def connect(self, bootstrap: str | Sequence[str] | None, **options: Unpack[ClientOptions]) -> None:
        """Use another cluster, or other options, from now on."""
        self.close()
        self.target = bootstrap, options

    def close(self) -> None:
        """Close the connection. A later use opens another."""
        with self._lock:
            connection, self._connection = self._connection, None
        if connection is not None:
            connection.close()

    def _resolved_target(self) -> tuple[str | Sequence[str], Mapping[str, Any]]:
        bootstrap, options = self.target
        if bootstrap is not None:  # the environment's credentials are meant for the environment's cluster
            return bootstrap, options
        credentials = {
            name.removeprefix("RAFKA_").lower(): text
            for name, text in os.environ.items()
            if name.startswith(_SECURITY_VARIABLES) and "security" not in options
        }
        return os.environ.get("RAFKA_BOOTSTRAP") or "127.0.0.1:9092", {**credentials, **options}


async def in_thread(function: Callable[[], T]) -> T:
    """Call a blocking function without blocking the loop of asyncio or trio."""
    from rafka.client.drivers.job_loops import running_loop

    return await running_loop().in_thread(function)
