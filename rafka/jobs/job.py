"""The handle of an enqueued job."""

from collections.abc import Callable
from functools import partial
from typing import Generic, TypeVar

from rafka.client.errors import TimedOut
from rafka.client.jobs.records import JOB_ID, Asked, Cancelled, JobState, JobStatus, encode
from rafka.core.errors import RafkaError
from rafka.jobs.client import JobClient, in_thread

R_co = TypeVar("R_co", covariant=True)


class JobFailed(RafkaError):
    """A job has failed for good, or a step before it has. `status.error` has the exception, as text."""

    def __init__(self, status: JobStatus) -> None:
        super().__init__(status)
        self.status = status
        if status.error is not None and status.error.stack_trace:
            self.add_note(f"In the worker:\n{status.error.stack_trace.rstrip()}")

    def __str__(self) -> str:
        return (
            f"the job {self.status.id} has failed: {self.status.error.summary if self.status.error else ''}"
        )


class JobCancelled(JobFailed):
    """A job has been cancelled, or a step before it has."""

    def __str__(self) -> str:
        return f"the job {self.status.id} has been cancelled"


class Job(Generic[R_co]):
    """An enqueued job. Any process can get the same from its `id`, with `Jobs.job`. The methods raise ClientError."""

    def __init__(self, client: JobClient, job_id: str, decode: Callable[[JobStatus], R_co]) -> None:
        self.id = checked_id(job_id)
        self._client = client
        self._decode = decode

    def __repr__(self) -> str:
        return f"<Job {self.id}>"

    def status(self) -> JobStatus:
        """Return where the job is now."""
        return self._client.connection.status(self.id)

    def result(self, timeout_s: float | None = None) -> R_co:
        """Wait for the job's end, and return what its task has returned. Raises JobFailed, JobCancelled or TimedOut."""
        connection = self._client.connection
        connection.declare()
        if timeout_s is not None and timeout_s <= 0:
            return self._result_of(self.status(), timeout_s)
        final = connection.watch(self.id)
        try:
            has_ended = connection.wait(final, timeout_s)
        finally:
            connection.end(final)
        return self._result_of(final.result() if has_ended else None, timeout_s)

    def cancel(self) -> bool:
        """Keep the job from running, or interrupt it. Return False if it had already ended.

        For a flow, this cancels all steps. A running job may still finish before its worker learns of this.
        """
        connection = self._client.connection
        status = self.status()
        if status.state.is_final:
            return False
        # Workers must find the mark even if they start before the dispatcher.
        connection.send([connection.record(connection.topics.cancels, status.id.encode(), encode(status.id))])
        connection.send([connection.event_record(Cancelled(status.id))])
        return True

    def forget(self) -> None:
        """Cancel the job, and have the dispatcher drop its data, as `rafka erase` does. This needs a running worker.

        For a flow, this applies to all steps. The job's key is free at once, even if the job is still running.
        """
        self._client.connection.ask(Asked(self.id, forgets=True))

    async def status_async(self) -> JobStatus:
        """Like `status`, on asyncio or trio."""
        return await in_thread(self.status)

    async def result_async(self, timeout_s: float | None = None) -> R_co:
        """Like `result`, on asyncio or trio. Waiting takes no thread."""
        from rafka.client.drivers.job_loops import running_loop

        if timeout_s is not None and timeout_s <= 0:
            return await in_thread(partial(self.result, 0))
        connection, loop = self._client.connection, running_loop()
        await in_thread(connection.declare)
        final = connection.watch(self.id, loop.wake)
        try:
            # The script wakes the loop just before its result is stored.
            has_ended = await loop.woken_within(timeout_s) and connection.wait(final, None)
        finally:
            connection.end(final)
        return self._result_of(final.result() if has_ended else None, timeout_s)

    async def cancel_async(self) -> bool:
        """Like `cancel`, on asyncio or trio."""
        return await in_thread(self.cancel)

    def _result_of(self, status: JobStatus | None, timeout_s: float | None) -> R_co:
        if status is None or not status.state.is_final:
            raise TimedOut(
                f"the job {self.id} has not ended within {timeout_s:g} s: see its status(), and start a worker "
                "if none runs"
            )
        if status.state is not JobState.DONE:
            raise JobCancelled(status) if status.state is JobState.CANCELLED else JobFailed(status)
        return self._decode(status)


def checked_id(job_id: object) -> str:
    """Return an id that a user has given. Raises ValueError."""
    if not isinstance(job_id, str) or not JOB_ID.match(job_id):
        raise ValueError(f"{job_id!r:.60} is no id of a job: give 1 to 200 characters without spaces")
    return job_id
