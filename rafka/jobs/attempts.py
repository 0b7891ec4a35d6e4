"""One attempt at a job: what an executor is given, and what it returns. Both can be sent to another process."""

from collections.abc import Callable
from contextvars import ContextVar
from typing import Final

from msgspec import Struct

from rafka.client.dead_letters.tracebacks import JobException
from rafka.core.errors import RafkaError
from rafka.jobs.policy import Duration, length_ms


class Attempt(Struct, frozen=True):
    """One run of a job."""

    id: str
    """The job's id, which is the same in all its attempts."""
    task: str
    number: int
    """The number of the attempt, from 1. An attempt that a crash has interrupted is repeated with its number."""
    args: bytes
    """The arguments, as a JSON object."""


class Outcome(Struct, frozen=True):
    """How an attempt has ended."""

    result: bytes = b"null"
    error: JobException | None = None
    retry_after_s: float | None = None
    """The pause that the task has asked for."""
    is_final: bool = False
    """Whether a retry is pointless."""
    is_cancelled: bool = False


Executor = Callable[[Attempt, float | None, Callable[[], bool]], Outcome]
"""Runs an attempt, and ends it early at a time limit in seconds, or once a function says that it is cancelled."""

CANCELLED: Final = Outcome(is_cancelled=True)
CURRENT_ATTEMPT: Final = ContextVar[Attempt]("current_job")


class Retry(Exception):
    """Raise this in a task to choose the pause before the next attempt. The attempt counts as failed."""

    def __init__(self, after: Duration) -> None:
        super().__init__(after)
        is_header = isinstance(after, str) and after.isdecimal()  # HTTP's Retry-After has seconds
        self.after_s = length_ms("after", f"{after}s" if is_header else after) / 1000

    def __str__(self) -> str:
        return f"after {self.after_s:g} s"


def current_job() -> Attempt:
    """Return the attempt that the calling task is running. Raises RafkaError outside a job."""
    if (attempt := CURRENT_ATTEMPT.get(None)) is None:
        raise RafkaError("current_job() works only in a task that a worker is running")
    return attempt


def timed_out(timeout_s: float) -> Outcome:
    """Return the outcome of an attempt that was ended at its time limit."""
    return Outcome(error=JobException("TimeoutError", f"the job has run for over {timeout_s:g} s", ""))
