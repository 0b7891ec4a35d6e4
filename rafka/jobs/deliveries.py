"""What a worker does with one delivery of a queue's record, and which event it reports. This does no I/O."""

from typing import Final

from msgspec import Raw
from msgspec.structs import replace

from rafka.client.dead_letters.tracebacks import JobException
from rafka.client.jobs.records import VALUE_BYTES_MAX, Ended, JobRecord, JobState, JobStatus, Started, encode
from rafka.jobs.arguments import TaskSignature
from rafka.jobs.attempts import Attempt, Outcome
from rafka.jobs.policy import TaskPolicy

MISSES_MAX: Final = 300
"""How often a job is passed on by workers that do not know its task. With the pauses, that takes about a day."""
MISS_PAUSE_MS_MAX: Final = 300_000


def with_limits(job: JobRecord, policy: TaskPolicy, signature: TaskSignature) -> JobRecord:
    """Return a job with what the dispatcher must know of its task."""
    is_unique = policy.unique if job.unique is None else job.unique
    if not is_unique and policy.one_at_a_time is None and policy.rate is None:
        return job
    compared = signature.names if is_unique else list(filter(None, (policy.one_at_a_time, policy.rate_per)))
    return replace(
        job,
        compared=signature.normal_forms(job.args, compared),
        unique=is_unique or job.unique,
        one_at_a_time=policy.one_at_a_time,
        rate=policy.rate,
        rate_per=policy.rate_per,
    )


def needs_dispatcher(job: JobRecord) -> bool:
    """Return whether a job may have to wait for more than a worker."""
    return bool(job.at or job.unique or job.rate) or job.one_at_a_time is not None


def _count_limits(job: JobRecord) -> int:
    return bool(job.unique) + (job.one_at_a_time is not None) + (job.rate is not None)


class JobDelivery:
    """A job that a worker holds. `offset` and `timestamp` are those of its record."""

    def __init__(self, job: JobRecord, offset: int, timestamp: int) -> None:
        self.job = job
        self._offset = offset
        self.ticket = job.ticket or max(timestamp, 0)
        self.started_ms = 0
        self._is_redriven = job.ticket not in (0, timestamp)

    @property
    def attempt(self) -> Attempt:
        return Attempt(self.job.id, self.job.task, self.job.attempt, encode(self.job.args))

    @property
    def started(self) -> Started:
        return Started(
            self.job.id, self.job.task, self.job.attempt, self.ticket, self.started_ms, self._offset
        )

    def without_running(self, task: tuple[TaskPolicy, TaskSignature] | None, now_ms: int) -> Ended | None:
        """Return the event for a job that this worker must not run now, or None if it may."""
        job = self.job
        if not job.ticket and sum(map(len, job.args.values())) > VALUE_BYTES_MAX:
            error = JobException("ValueError", f"the arguments have over {VALUE_BYTES_MAX:,} bytes", "")
            return self._ended(JobState.DEAD, now_ms, error=error)
        if self._is_redriven:
            again = replace(job, attempt=1, misses=0)
            return replace(self._again(again, None), is_redriven=True)
        if task is None or not job.args.keys() <= set(task[1].names):
            return self._passed_on(now_ms, is_known=task is not None)
        # Another client, or an older version of the code, has not applied the task's limits.
        limited = with_limits(job, *task)
        is_undispatched = not job.ticket and (needs_dispatcher(job) or not job.is_direct)
        if is_undispatched or _count_limits(limited) > _count_limits(job):
            return self._again(limited, None)
        return None

    def is_reported(self, status: JobStatus) -> bool:
        """Return whether an earlier delivery has run the job and reported it, and only its acknowledgement is lost."""
        if status.ticket == self.ticket:
            return True
        return status.ticket > self.ticket if self.job.ticket else status.attempts > 1

    def after(self, outcome: Outcome, policy: TaskPolicy, now_ms: int) -> Ended:
        """Return the event for an attempt's outcome."""
        job = self.job
        if outcome.is_cancelled:
            return self.cancelled(now_ms)
        if outcome.error is None:
            return replace(self._ended(JobState.DONE, now_ms), result=Raw(outcome.result))
        if outcome.is_final or job.attempt > policy.retries:
            return self._ended(JobState.DEAD, now_ms, error=outcome.error)
        after_s = outcome.retry_after_s
        pause_ms = policy.pause_after(job.attempt) if after_s is None else round(after_s * 1000)
        return self._again(replace(job, attempt=job.attempt + 1, at=now_ms + pause_ms), outcome.error)

    def cancelled(self, now_ms: int) -> Ended:
        return self._ended(JobState.CANCELLED, now_ms)

    def _passed_on(self, now_ms: int, *, is_known: bool) -> Ended:
        """During a deployment, a worker with newer code may know the task, or its new parameter."""
        job = self.job
        lack = "all arguments of the task" if is_known else "the task"
        error = JobException("UnknownTask", f"the worker does not know {lack} {job.task!r}", "")
        if job.misses >= MISSES_MAX:
            return self._ended(JobState.DEAD, now_ms, error=error)
        pause_ms = min(1000 << job.misses // 2, MISS_PAUSE_MS_MAX)
        return self._again(replace(job, misses=job.misses + 1, at=max(job.at, now_ms + pause_ms)), error)

    def _again(self, job: JobRecord, error: JobException | None) -> Ended:
        return replace(
            self._ended(JobState.SCHEDULED, 0, error=error), again=job, attempts=max(job.attempt - 1, 0)
        )

    def _ended(self, state: JobState, now_ms: int, error: JobException | None = None) -> Ended:
        job = self.job
        attempts = job.attempt if self.started_ms else max(job.attempt - 1, 0)
        return Ended(job.id, job.task, attempts, self.ticket, state, self.started_ms, now_ms, error=error)
