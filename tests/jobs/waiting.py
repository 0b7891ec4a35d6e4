"""Waits of the tests of jobs."""

from typing import Any, Final

from rafka.jobs import Job, JobStatus
from rafka.testing.waits import attempts

WAIT_S: Final = 60


def status_once(job: Job[Any], state: str, attempts_made: int | None = None) -> JobStatus:
    """Wait until a job has a state, and return its status."""
    for _ in attempts(WAIT_S):
        status = job.status()
        if status.state == state and attempts_made in (None, status.attempts):
            return status
    raise AssertionError(f"the job is not {state}: {status}")
