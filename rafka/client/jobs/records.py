"""The JSON records of an application's jobs. The key of each is the job's id, and times are in ms since 1970.

A `JobRecord` waits in a queue. Clients and workers write *events*, which the dispatcher reads, and the dispatcher
publishes each job's `JobStatus`.

One job can be in a queue several times, once for each attempt. A *ticket* names one such record: it is the timestamp
that the record had when it was first written.
"""

import re
from enum import StrEnum
from hashlib import sha256
from typing import Annotated, Final, Literal

import msgspec
from msgspec import Meta, Raw, Struct
from msgspec.structs import replace

from rafka.client.dead_letters.tracebacks import JobException
from rafka.client.dead_letters.trimming import KEPT_MS

VALUE_BYTES_MAX: Final = 256 << 10
"""The limit on the JSON of a job's arguments, and on that of its result."""
GATHERED_BYTES_MAX: Final = 512 << 10
"""The limit on all results that one step receives. With its own arguments, it still fits a topic's default limit."""
EVENT_BYTES_MAX: Final = 8 << 20
TIME_MAX: Final = 253_402_300_799_999
"""The end of the year 9999."""
CLOCK_LEAD_MS_MAX: Final = 1_800_000
"""How far another machine's clock may be ahead. Brokers refuse timestamps that are an hour ahead."""
JOB_ID: Final = re.compile(r"\A[^\x00-\x20]{1,200}\Z")
_TIMED_ID: Final = re.compile(r"([0-9a-f]{8})-([0-9a-f]{4})-7[0-9a-f]{3}-[0-9a-f]{4}-[0-9a-f]{12}(?:\.\d+)?")
_RESULT_PREFIX: Final = b"\0r"
NULL: Final = Raw(b"null")

Priority = Literal["high", "normal", "low"]
_Id = Annotated[str, Meta(pattern=JOB_ID.pattern)]
_Name = Annotated[str, Meta(max_length=200)]
_Time = Annotated[int, Meta(ge=0, le=TIME_MAX)]
_Count = Annotated[int, Meta(ge=0, le=1 << 31)]
_Steps = Annotated[int, Meta(ge=0, le=1 << 18)]


class JobRecord(Struct, omit_defaults=True):
    """A call of a task. Other clients write only the first four fields, and may leave out all but `task`."""

    task: _Name
    args: dict[str, Raw] = {}
    id: _Id = ""
    at: _Time = 0
    """The job does not start before this time."""
    priority: Priority = "normal"
    attempt: _Count = 1
    misses: _Count = 0
    """How often a worker has passed the job on, because it did not know the task."""
    ticket: _Time = 0
    """0, unless the dispatcher has written the record."""
    is_direct: bool = False
    """Whether the id is new for certain, so that the dispatcher need not look for a repeat."""
    unique: bool | None = None
    """None leaves it to the task."""
    one_at_a_time: _Name | None = None
    """The argument for each of whose values one job runs at a time, or "" for one job of the task."""
    rate: tuple[_Count, _Time] | None = None
    """How many jobs may start in how many ms."""
    rate_per: _Name = ""
    """The argument each of whose values has a rate of its own."""
    compared: dict[str, Raw] = {}
    """The normal forms of those arguments that the limits above compare, if they differ from the arguments."""
    then: tuple[_Id, _Count] | None = None
    """The step that waits for this job, and the position of this job's result among those that it waits for."""
    gathers: _Steps | None = None
    """The number of results that the job receives as a list. Without a task, that list is the job's result."""
    follows: bool = False
    """Whether the job waits for a single result."""
    into: _Name = ""
    """The argument that gets the awaited results, if any does."""
    steps: _Steps = 0
    """For the last job of a flow, the number of the others. `step_id` gives their ids."""
    keeps_args: bool = False
    """Whether the job's status has its arguments."""


class JobState(StrEnum):
    """Where a job is."""

    SCHEDULED = "scheduled"
    """It waits for its time, or for the end of the pause before a retry."""
    BLOCKED = "blocked"
    """It waits for earlier steps, for another job of its key, or for its rate limit."""
    QUEUED = "queued"
    """It waits for a worker, or has only just started."""
    RUNNING = "running"
    DONE = "done"
    DEAD = "dead"
    """It has failed for good, or an earlier step has."""
    CANCELLED = "cancelled"
    DUPLICATE = "duplicate"
    """An equal job was unfinished, and runs in its place."""
    UNKNOWN = "unknown"
    """There is no such job, or it has ended over a week ago."""

    @property
    def is_final(self) -> bool:
        return self in _FINAL


_FINAL: Final = frozenset((JobState.DONE, JobState.DEAD, JobState.CANCELLED, JobState.DUPLICATE))


class JobStatus(Struct, frozen=True, omit_defaults=True):
    """What is known about a job. Times are in ms since 1970, and 0 if they are unknown."""

    id: str
    state: JobState
    task: str = ""
    attempts: int = 0
    """The number of attempts that are known to have started."""
    due_ms: int = 0
    started_ms: int = 0
    finished_ms: int = 0
    result: Raw = NULL
    """The task's result, as JSON."""
    error: JobException | None = None
    """The exception of the last attempt that has ended."""
    duplicate_of: str = ""
    ticket: int = 0
    """Identifies the last attempt that has ended."""
    event_offset: int = -1
    """The offset of the last event that the dispatcher had read."""
    args: dict[str, Raw] = {}
    """The JSON of each argument, if the task has `keep_args`."""

    @property
    def enqueued_ms(self) -> int:
        return id_time(self.id)


class _Event(Struct, omit_defaults=True, tag_field="event", tag=str.lower):
    id: _Id


class Enqueued(_Event):
    """A job that cannot go straight to its queue, or a whole flow. A step comes before the jobs that it waits for.

    For a job that `is_direct`, the event only supplies the status's arguments, and may come after the job's end.
    """

    jobs: list[JobRecord]


class Started(_Event):
    """An attempt is running. Workers spare this event for short jobs without a rate limit."""

    task: _Name
    attempt: _Count
    ticket: _Time
    started_ms: _Time
    offset: int
    """The offset of the job's record in its queue. It links this event to a dead letter, which has no ticket."""


class Ended(_Event):
    """A worker is finished with a queue's record. It writes this before it acknowledges the record."""

    task: _Name
    attempts: _Count
    ticket: _Time
    state: JobState
    started_ms: _Time = 0
    finished_ms: _Time = 0
    result: Raw = NULL
    error: JobException | None = None
    again: JobRecord | None = None
    """The job that the dispatcher is to take over, if the state is SCHEDULED."""
    is_redriven: bool = False


class Cancelled(_Event):
    """Somebody wants a job, or a flow, not to run."""


class Asked(_Event):
    """Somebody wants the dispatcher to publish a job's status."""

    forgets: bool = False
    """Whether the dispatcher should first end the job, and drop its arguments, its result and its error."""


class Schedule(Struct):
    """A job that is enqueued by a cron expression."""

    expression: str
    zone: str
    job: JobRecord


class Announced(_Event):
    """All schedules in a worker's code."""

    at: _Time
    schedules: list[Schedule]


JobEvent = Enqueued | Started | Ended | Cancelled | Asked | Announced

encode: Final = msgspec.json.Encoder().encode
decode_job: Final = msgspec.json.Decoder(JobRecord).decode
decode_event: Final = msgspec.json.Decoder(JobEvent).decode
decode_status: Final = msgspec.json.Decoder(JobStatus).decode
UNREADABLE: Final = (msgspec.DecodeError, UnicodeError, RecursionError)
"""What those decoders raise."""


def queued_job(value: bytes | None, topic: str, partition: int, offset: int) -> JobRecord:
    """Read a queue's record. One without an id gets the same in each delivery. Raises one of UNREADABLE."""
    job = decode_job(value or b"")
    if not job.id:
        job.id = sha256(repr((topic, partition, offset, value)).encode()).hexdigest()[:32]
        job.is_direct = True
    return job


def status_after(status: JobStatus, event: JobEvent) -> JobStatus:
    """Return a job's status after an event. A job that has once succeeded stays done."""
    if isinstance(event, Enqueued) and event.jobs and (job := event.jobs[0]).keeps_args:
        if job.is_direct:
            return replace(status, args=job.args)
        status = status if status.task else replace(status, args=job.args)
    if status.state in (JobState.DONE, JobState.DUPLICATE):
        return status
    match event:
        case Ended():
            is_cancelled = status.state is JobState.CANCELLED and event.again is not None
            return JobStatus(
                status.id,
                JobState.CANCELLED if is_cancelled else event.state,
                event.task,
                event.attempts,
                event.again.at if event.again else status.due_ms,
                event.started_ms or status.started_ms,
                event.finished_ms,
                event.result,
                event.error,
                ticket=event.ticket,
                args=status.args,
            )
        case Started():
            running = JobState.RUNNING
            return replace(
                status, state=running, task=event.task, attempts=event.attempt, started_ms=event.started_ms
            )
        case Cancelled() if status.state not in (JobState.RUNNING, JobState.DEAD):
            return replace(status, state=JobState.CANCELLED)
        case Enqueued(jobs=[job, *_]) if not status.task and not status.state.is_final:
            waits = job.follows or job.gathers
            state = JobState.BLOCKED if waits else JobState.SCHEDULED if job.at else JobState.QUEUED
            return replace(status, state=state, task=job.task, due_ms=job.at)
    return status


def new_id(time_ms: int, chance: bytes) -> str:
    """Return a UUID of version 7 from 10 random bytes. Its time says where a look-up has to begin."""
    digits = chance.hex()
    time, variant = f"{time_ms:012x}", "89ab"[chance[9] & 3]
    return f"{time[:8]}-{time[8:]}-7{digits[:3]}-{variant}{digits[3:6]}-{digits[6:18]}"


def step_id(flow_id: str, number: int) -> str:
    """Return the id of one of a flow's earlier jobs."""
    return f"{flow_id}.{number}"


def result_key(job_id: str, position: int) -> bytes:
    """Return the key under which the dispatcher keeps one of the results that a job waits for."""
    return _RESULT_PREFIX + position.to_bytes(4) + job_id.encode()


def job_of_key(key: bytes) -> bytes:
    """Return the id of the job whose data a record of the application's topics, or of its changelog, may hold."""
    return key[len(result_key("", 0)) :] if key.startswith(_RESULT_PREFIX) else key


def id_time(job_id: str) -> int:
    """Return when an id was made, or 0 if a user has chosen it."""
    match = _TIMED_ID.fullmatch(job_id)
    return int(match[1] + match[2], 16) if match else 0


def first_record_time(job_id: str, now_ms: int) -> int:
    """Return the time before which no event and no status of a job is stamped."""
    made_ms = id_time(job_id)
    return made_ms if made_ms <= now_ms + CLOCK_LEAD_MS_MAX else 0


def record_time(job_id: str, now_ms: int) -> int:
    """Return the timestamp for a job's record, so that a look-up finds it even if this machine's clock is behind."""
    return max(now_ms, first_record_time(job_id, now_ms))


def untraced_status(job_id: str, now_ms: int) -> JobStatus:
    """Return the status of a job without events. A job that goes straight to its queue has none until it runs."""
    return JobStatus(job_id, JobState.QUEUED if id_time(job_id) > now_ms - KEPT_MS else JobState.UNKNOWN)
