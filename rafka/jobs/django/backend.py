"""The backend for `django.tasks`. Each Django task becomes a task of one `Jobs`, named after its import path.

Django's *result id* is the job's id and a checksum of that path, since a job that waits in the queue has no stored
state which could name its task.
"""

import builtins
import inspect
import os
import socket
import threading
import zlib
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from traceback import format_exception
from typing import Any, Final

import msgspec
from django.conf import settings
from django.db import DEFAULT_DB_ALIAS, connections
from django.tasks.backends.base import BaseTaskBackend
from django.tasks.base import Task, TaskContext, TaskError, TaskResult, TaskResultStatus
from django.tasks.exceptions import TaskResultDoesNotExist
from django.tasks.signals import task_enqueued, task_finished, task_started
from django.utils import timezone
from django.utils.json import normalize_json

from rafka.client.jobs.records import JOB_ID, JobStatus, decode_event, status_after
from rafka.jobs import Jobs, current_job
from rafka.jobs.outbox import waiting_event

_STATUSES: Final = {
    "running": TaskResultStatus.RUNNING,
    "done": TaskResultStatus.SUCCESSFUL,
    "dead": TaskResultStatus.FAILED,
    "cancelled": TaskResultStatus.FAILED,
}
"""A job in any other state is READY."""
_POLICY: Final = ("retries", "pause", "timeout", "rate")


@dataclass(frozen=True, slots=True, kw_only=True)
class RafkaTask(Task):  # type: ignore[misc]
    """A task with the options of `Jobs.task` that replace the backend's. Django 6.1 takes them in `@task(…)`."""

    retries: int | None = None
    pause: str | None = None
    timeout: str | None = None
    rate: str | None = None


class _Application:
    """What the backends of one alias share. Django creates a backend for each thread."""

    def __init__(self, options: dict[str, Any]) -> None:
        self.database = options.pop("database", DEFAULT_DB_ALIAS)
        # Django's other backends do not retry, so its tasks need not be safe to repeat after an exception.
        self.policy: dict[str, Any] = {"retries": 0, "keep_args": True} | {
            name: options.pop(name) for name in _POLICY if name in options
        }
        has_database = connections[self.database].vendor != "unknown"
        outbox = partial(_relay_connection, self.database) if has_database else None
        self.jobs = Jobs(options.pop("name", "django"), outbox=outbox, **options)
        self.tasks: dict[str, Task] = {}
        """By the checksums of their paths."""


_APPLICATIONS: dict[tuple[str, str], _Application] = {}
"""By alias and options, which a test may override."""
_LOCK: Final = threading.Lock()


class RafkaBackend(BaseTaskBackend):  # type: ignore[misc]
    """Enqueues to Rafka. Inside a transaction, the job is committed or rolled back with it."""

    task_class = RafkaTask
    supports_defer = supports_async_task = supports_get_result = supports_priority = True

    def __init__(self, alias: str, params: dict[str, Any]) -> None:
        super().__init__(alias, params)
        with _LOCK:
            if (key := (alias, repr(self.options))) not in _APPLICATIONS:
                _APPLICATIONS[key] = _Application(dict(self.options))
        self._application = _APPLICATIONS[key]
        self.jobs = self._application.jobs
        """For what Django's API lacks, such as `jobs.cron`."""

    def validate_task(self, task: Task) -> None:
        """Django calls this for each new task, so it also declares the task."""
        super().validate_task(task)
        application = self._application

        def run(arguments: dict[str, Any]) -> Any:
            return self._run(task, arguments, policy["retries"])

        own = {name: value for name in _POLICY if (value := getattr(task, name, None)) is not None}
        policy: dict[str, Any] = application.policy | own
        with _LOCK:
            if task.module_path not in self.jobs.tasks:
                self.jobs.task(name=task.module_path, **policy)(run)
                application.tasks[_checksum(task)] = task

    def enqueue(self, task: Task, args: list[Any], kwargs: dict[str, Any]) -> TaskResult:
        self.validate_task(task)
        # With their names, the console's masks find the arguments.
        arguments = normalize_json(_signature(task).bind(*args, **kwargs).arguments)
        connection = connections[self._application.database]
        is_in_transaction = connection.in_atomic_block or (
            connection.connection and not connection.autocommit
        )
        job = (
            self.jobs.tasks[task.module_path]
            .using(
                at=task.run_after and task.run_after.astimezone(UTC),
                priority="high" if task.priority > 0 else "low" if task.priority < 0 else "normal",
                connection=connection if is_in_transaction else None,
            )
            .enqueue(arguments)
        )
        result = self._result(
            task, job.id, TaskResultStatus.READY, args=args, kwargs=kwargs, enqueued_at=timezone.now()
        )
        task_enqueued.send(type(self), task_result=result)
        return result

    def get_result(self, result_id: str) -> TaskResult:
        job_id, _, checksum = result_id.rpartition(".")
        task = self._application.tasks.get(checksum)
        if task is None or not JOB_ID.match(job_id) or not (status := self._status(job_id)).args:
            raise TaskResultDoesNotExist(result_id)
        call = inspect.BoundArguments(_signature(task), msgspec.json.decode(status.args["arguments"]))
        errors = []
        if status.error is not None and status.state != "done":
            errors.append(
                TaskError(
                    exception_class_path=_path(status.error.type_name), traceback=status.error.stack_trace
                )
            )
        result = self._result(
            task,
            job_id,
            _STATUSES.get(status.state, TaskResultStatus.READY),
            args=list(call.args),
            kwargs=call.kwargs,
            enqueued_at=_time(status.enqueued_ms),
            started_at=_time(status.started_ms),
            last_attempted_at=_time(status.started_ms),
            finished_at=_time(status.finished_ms),
            errors=errors,
            worker_ids=[""] * status.attempts,  # Django counts the attempts by this list
        )
        if status.state == "done":
            object.__setattr__(result, "_return_value", msgspec.json.decode(status.result))
        return result

    def _status(self, job_id: str) -> JobStatus:
        """Return a job's status. It has no arguments if the job was rolled back, is forgotten or is over a week old."""
        job = self.jobs.job(job_id)
        status = job.status()
        if status.args or status.state != "queued" or self.jobs.client.connect_to_outbox is None:
            return status
        event = waiting_event(connections[self._application.database], self.jobs.name, job_id)
        # A relay may have moved the job between the two looks.
        return job.status() if event is None else status_after(status, decode_event(event))

    def _run(self, task: Task, arguments: dict[str, Any], retries: int) -> Any:
        attempt = current_job()
        call = inspect.BoundArguments(_signature(task), arguments)
        result = self._result(
            task,
            attempt.id,
            TaskResultStatus.RUNNING,
            args=call.args,
            kwargs=call.kwargs,
            started_at=timezone.now(),
            last_attempted_at=timezone.now(),
            worker_ids=[""] * (attempt.number - 1) + [f"{socket.gethostname()}:{os.getpid()}"],
        )
        task_started.send(type(self), task_result=result)
        context = [TaskContext(task_result=result)] if task.takes_context else []
        try:
            value = normalize_json(task.call(*context, *call.args, **call.kwargs))
        except Exception as error:
            if attempt.number > retries:
                path = f"{type(error).__module__}.{type(error).__qualname__}"
                result.errors.append(
                    TaskError(exception_class_path=path, traceback="".join(format_exception(error)))
                )
                self._finish(result, TaskResultStatus.FAILED, None)
            raise
        self._finish(result, TaskResultStatus.SUCCESSFUL, value)
        return value

    def _finish(self, result: TaskResult, status: TaskResultStatus, value: Any) -> None:
        for name, content in {
            "status": status,
            "finished_at": timezone.now(),
            "_return_value": value,
        }.items():
            object.__setattr__(
                result, name, content
            )  # the class is frozen, and Django's own backends do the same
        task_finished.send_robust(
            type(self), task_result=result
        )  # a receiver's error must not repeat the job

    def _result(self, task: Task, job_id: str, status: TaskResultStatus, **known: Any) -> TaskResult:
        fields: dict[str, Any] = dict.fromkeys(
            ("enqueued_at", "started_at", "last_attempted_at", "finished_at")
        )
        fields |= {"args": [], "kwargs": {}, "errors": [], "worker_ids": []}
        return TaskResult(
            task=task, id=f"{job_id}.{_checksum(task)}", status=status, backend=self.alias, **fields | known
        )


def _relay_connection(alias: str) -> Any:
    connection = connections.create_connection(alias)
    connection.set_autocommit(False)
    return connection


def _signature(task: Task) -> inspect.Signature:
    """Return the parameters that `enqueue` fills."""
    signature = inspect.signature(task.func)
    return signature.replace(parameters=list(signature.parameters.values())[task.takes_context :])


def _checksum(task: Task) -> str:
    return f"{zlib.crc32(task.module_path.encode()):08x}"


def _path(type_name: str) -> str:
    """Return a path from which Django can import an exception's class. A killed job has raised none."""
    if "." in type_name:
        return type_name
    return f"builtins.{type_name}" if hasattr(builtins, type_name) else "rafka.jobs.JobFailed"


def _time(time_ms: int | None) -> datetime | None:
    return datetime.fromtimestamp(time_ms / 1000, UTC if settings.USE_TZ else None) if time_ms else None
