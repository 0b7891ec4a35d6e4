"""Tasks, and the calls and flows that are made of them. A *flow* is a call that waits for other calls."""

# ruff: noqa: SLF001 – a call reads the fields of the calls that it waits for

from collections.abc import Callable, Mapping, Sequence
from datetime import datetime
from functools import update_wrapper
from inspect import isasyncgenfunction, iscoroutinefunction, isgeneratorfunction
from math import ceil
from typing import Any, Concatenate, Generic, ParamSpec, Self, TypeVar, overload

import attrs
import msgspec
from msgspec import Raw

from rafka.client.jobs.records import JobRecord, Priority, step_id
from rafka.jobs.arguments import TaskSignature
from rafka.jobs.client import JobClient, JobOptions
from rafka.jobs.deliveries import with_limits
from rafka.jobs.job import Job, checked_id
from rafka.jobs.policy import Duration, TaskOptions, checked_priority, length_ms, task_policy

P = ParamSpec("P")
Q = ParamSpec("Q")
R_co = TypeVar("R_co", covariant=True)
T = TypeVar("T")


class Task(Generic[P, R_co]):
    """A function that workers run. `Jobs.task` makes it. Calling it calls the function, here and now."""

    def __init__(self, client: JobClient, function: Callable[P, Any], options: TaskOptions) -> None:
        given: object = function
        if not callable(given) or isgeneratorfunction(function) or isasyncgenfunction(function):
            raise TypeError(
                "a task is a plain function or an `async def` function, and its options are keywords"
            )
        update_wrapper(self, function, updated=())
        self.client = client
        self.function = function
        self.name: str = options.get("name") or getattr(function, "__name__", "")
        if not 0 < len(self.name) <= 200:
            raise ValueError("a task needs a name= of up to 200 characters")
        self.is_async = iscoroutinefunction(function)
        self.signature = TaskSignature(self.name, function)
        self.policy = task_policy(options, self.signature.names)
        self.options = JobOptions()

    def __repr__(self) -> str:
        return f"<Task {self.name}>"

    def __call__(self, /, *args: P.args, **kwargs: P.kwargs) -> R_co:
        result: R_co = self.function(*args, **kwargs)
        return result

    def using(
        self,
        *,
        delay: Duration | None = None,
        at: datetime | None = None,
        priority: Priority | None = None,
        unique: bool | None = None,
        id: str | None = None,  # noqa: A002 – the name of the attribute
        connection: object = None,
    ) -> Self:
        """Return this task with options for its jobs. Raises ValueError.

        A job starts no earlier than `delay` after it was enqueued, or than `at`, which needs a time zone. A second job
        with the same `id` is dropped, until a week after the end of the first. With a database's `connection`, the job
        exists only if that connection's transaction commits.
        """
        options = self.options
        if delay is not None and at is not None:
            raise ValueError("give a job either a delay or a time")
        if delay is not None:
            options = options._replace(delay_ms=length_ms("delay", delay), at_ms=0)
        if at is not None:
            given: object = at
            if not isinstance(given, datetime) or at.utcoffset() is None:
                raise ValueError(f"at is {at!r}: give a datetime with a time zone, as datetime.now(UTC) has")
            options = options._replace(delay_ms=0, at_ms=max(ceil(at.timestamp() * 1000), 1))
        changed = object.__new__(type(self))
        changed.__dict__.update(self.__dict__)
        changed.options = options._replace(
            priority=options.priority if priority is None else checked_priority(priority),
            unique=options.unique if unique is None else bool(unique),
            id=options.id if id is None else checked_id(id),
            connection=options.connection if connection is None else connection,
        )
        return changed

    def call(self, /, *args: P.args, **kwargs: P.kwargs) -> "Call[R_co]":
        """Return a job that is not enqueued yet, as a step of a flow. Raises like `enqueue`."""
        return Call(self.client, self, self.signature.encode(args, kwargs))

    def enqueue(self, /, *args: P.args, **kwargs: P.kwargs) -> Job[R_co]:
        """Store a job, and return once the cluster has it.

        Raises TypeError for a wrong argument, ValueError for too large ones, and ClientError.
        """
        return self.call(*args, **kwargs).enqueue()

    async def enqueue_async(self, /, *args: P.args, **kwargs: P.kwargs) -> Job[R_co]:
        """Like `enqueue`, on asyncio or trio."""
        return await self.call(*args, **kwargs).enqueue_async()


@attrs.frozen(eq=False, repr=False)
class Call(Generic[R_co]):
    """A task with its arguments, and the calls that it waits for. `Task.call`, `then` and `Jobs.all` make it."""

    _client: JobClient
    _task: Task[..., Any] | None
    """None for the call whose result is the list of the awaited results."""
    _args: Mapping[str, Raw]
    _awaited: Sequence["Call[Any]"] = ()
    _gathers: bool = False
    _into: str = ""

    @overload
    def then(self, step: "Call[T]", /) -> "Call[T]": ...
    @overload
    def then(
        self, step: Task[Concatenate[R_co, Q], T], /, *args: Q.args, **kwargs: Q.kwargs
    ) -> "Call[T]": ...
    def then(self, step: "Call[T] | Task[..., T]", /, *args: Any, **kwargs: Any) -> "Call[T]":
        """Return a flow that runs a step after this call has succeeded.

        A task gets this call's result as its first argument, followed by the given ones. A call gets no result.
        """
        given: object = step
        if isinstance(step, Task):
            encoded = step.signature.encode(args, kwargs, skips_first=True)
            call: Call[T] = Call(step.client, step, encoded, into=step.signature.names[0])
        elif isinstance(given, Call) and given._task and not (args or kwargs or given._awaited):
            call = step
        else:
            raise TypeError(
                "then() takes a task with its further arguments, or one call such as task.call(7)"
            )
        is_gathering = self._task is None
        awaited = self._awaited if is_gathering else [self]
        return attrs.evolve(call, awaited=awaited, gathers=is_gathering)

    def enqueue(self, *, connection: object = None) -> Job[R_co]:
        """Store all steps at once, and return the job of the last. Raises ValueError for over 8 MB, and ClientError."""
        records, options = self._records(connection)
        self._client.submit(records, options)
        return Job(self._client, records[0].id, lambda status: self._decode(status.result))

    async def enqueue_async(self, *, connection: object = None) -> Job[R_co]:
        """Like `enqueue`, on asyncio or trio."""
        records, options = self._records(connection)
        await self._client.submit_async(records, options)
        return Job(self._client, records[0].id, lambda status: self._decode(status.result))

    def _decode(self, result: Raw) -> Any:
        if self._task is not None:
            return self._task.signature.decode_result(result)
        results = msgspec.json.decode(result, type=list[Raw])
        return [call._decode(part) for call, part in zip(self._awaited, results, strict=True)]

    def _records(self, connection: object) -> tuple[list[JobRecord], JobOptions]:
        """Return the jobs of the flow, each before those that it waits for, and the options of the last step."""
        options = self._task.options if self._task else JobOptions()
        now_ms = self._client.now_ms()
        flow_id = options.id or self._client.new_id(now_ms)
        records = [self._record(flow_id, now_ms)]
        calls: list[Call[Any]] = [self]
        for call, record in zip(calls, records, strict=True):  # both grow
            for position, awaited in enumerate(call._awaited):
                own = awaited._task.options if awaited._task else JobOptions()
                if awaited._client is not self._client or own.id or own.connection is not None:
                    raise ValueError(
                        "a flow's steps need the same Jobs, and only the last has an id or a connection"
                    )
                step = awaited._record(checked_id(step_id(flow_id, len(records) - 1)), now_ms)
                step.then = record.id, position
                calls.append(awaited)
                records.append(step)
        records[0].steps = len(records) - 1
        if len(records) > 1 and any(record.unique for record in records):
            raise ValueError("a step of a flow cannot be unique: give it using(unique=False)")
        return records, options if connection is None else options._replace(connection=connection)

    def _record(self, job_id: str, now_ms: int) -> JobRecord:
        gathers = len(self._awaited) if self._gathers else None
        if (task := self._task) is None:
            return JobRecord("", id=job_id, gathers=gathers)
        options = task.options
        job = JobRecord(
            task.name,
            dict(self._args),
            job_id,
            now_ms + options.delay_ms + 1 if options.delay_ms else options.at_ms,  # `now_ms` is rounded down
            options.priority or task.policy.priority,
            unique=options.unique,
            gathers=gathers,
            follows=bool(self._awaited) and not self._gathers,
            into=self._into,
            keeps_args=task.policy.keep_args,
        )
        return with_limits(job, task.policy, task.signature)
