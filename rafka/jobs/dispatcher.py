"""The dispatcher holds every job that waits for more than a worker. It has no clock and does no I/O.

A job passes these stages, and skips those that it does not need:

    earlier steps ──▶ its time ──▶ its key ──▶ its rate ──▶ released to a queue ──▶ ended
                         ▲──────────────── a retry ─────────────────┘

A key and a rate are *gates*: a number of permits, and a line of jobs that wait for one. A job keeps its key's only
permit until it has ended, also between retries. A rate's permit comes back one period after the job has started.

The store has a row for each job, under the job's id, until a week after its end. All other keys begin with a zero byte.
Events may be repeated, and a worker that has lost its lock may report late, so an event counts only if it has the
ticket of the record that the job's row is waiting for.
"""

from collections import deque
from collections.abc import Callable
from contextlib import suppress
from enum import StrEnum, auto
from hashlib import blake2b
from typing import Final, NamedTuple

import msgspec
from msgspec import Raw, Struct
from msgspec.structs import replace

from rafka.client.dead_letters.tracebacks import JobException
from rafka.client.dead_letters.trimming import KEPT_MS
from rafka.client.jobs.records import (
    GATHERED_BYTES_MAX,
    NULL,
    Announced,
    Asked,
    Cancelled,
    Ended,
    Enqueued,
    JobEvent,
    JobRecord,
    JobState,
    JobStatus,
    Schedule,
    Started,
    encode,
    new_id,
    record_time,
    result_key,
    status_after,
    step_id,
)
from rafka.client.jobs.topics import JobTopics
from rafka.jobs.schedules import next_cron_time
from rafka.streams.stores import ByteStore

TIMERS_AT_ONCE: Final = 2000
"""How many timers one tick fires, which bounds the size of a transaction after an outage."""
JOB_BYTES_MAX: Final = 1_000_000
MERGED_MS_MAX: Final = 600_000
"""For how long a schedule's job that has not started stands for the following times too."""
ABSENT_MS_MAX: Final = 600_000
"""A schedule that no worker has announced for this long is deleted. During a deployment, it may come and go."""
LOST: Final = JobException(
    "WorkerLost", "no worker has lived to finish the job, in any of its deliveries", ""
)

_TIMERS, _GATE, _LINE, _UNIQUE, _SCHEDULES = (b"\0" + bytes([kind]) for kind in b"tglus")  # and `result_key`
_DUE, _EXPIRY, _PERMIT, _CRON = b"d", b"e", b"p", b"c"
"""The kinds of timers. A timer's key is `_TIMERS`, its time, its kind and a name."""


class Output(NamedTuple):
    """A record that the dispatcher writes."""

    topic: str
    key: str
    value: bytes | None
    timestamp: int


class _Stage(StrEnum):
    STEPS = auto()
    TIME = auto()
    KEY = auto()
    RATE = auto()
    RELEASED = auto()
    ENDED = auto()


class _Row(Struct, omit_defaults=True):
    status: JobStatus
    """It can be final before the stage is. A job that is cancelled in its queue keeps its permits until its report."""
    stage: _Stage
    job: JobRecord | None = None
    """None for a job that has gone straight to its queue. The arguments are dropped when they are no longer needed."""
    ticket: int = 0
    missing: int = 0
    """The number of results that it still waits for."""
    place: int = 0
    """Its number in a gate's line."""
    key_permit: bytes = b""
    """The gate whose permit it holds."""
    rate_permit: bytes = b""
    unique_key: bytes = b""
    is_cancelled: bool = False
    is_published: bool = False
    expires_ms: int = 0
    lost_offsets: list[int] = []
    """The queue offsets at which the job ran out of deliveries. Its `Started` may be read after its dead letter."""


class _Gate(Struct):
    taken: int = 0
    head: int = 0
    """The number of the first place in the line."""
    tail: int = 0


class _Cron(Struct):
    schedule: Schedule
    next_ms: int
    absent_since_ms: int | None = None
    last_ms: int = 0
    """The time of its last job."""


_decode_row: Final = msgspec.json.Decoder(_Row).decode
_decode_gate: Final = msgspec.json.Decoder(_Gate).decode
_decode_crons: Final = msgspec.json.Decoder(dict[str, _Cron]).decode


class Dispatcher:
    """The logic on top of a store. What it passes to `emit` must be committed together with the store's changes."""

    def __init__(self, store: ByteStore, topics: JobTopics, emit: Callable[[Output], None]) -> None:
        self._store = store
        self._topics = topics
        self._emit = emit
        self._now_ms = 0
        self._event_offset = -1
        self._first_timer = _TIMERS
        """No timer sorts before this key, which saves most ticks a read of the store."""
        self._ended: deque[_Row] = deque()
        """The jobs whose next steps have yet to learn of their end. A chain can be too long for recursion."""
        self._freed_gates: deque[bytes] = deque()

    def take_event(self, event: JobEvent, offset: int, now_ms: int) -> None:
        """Apply the event at an offset of the events."""
        self._now_ms, self._event_offset = now_ms, offset
        match event:
            case Ended():
                self._on_ended(event)
            case Started():
                self._on_started(event)
            case Enqueued(jobs=[JobRecord(is_direct=True)]):
                row = self._row(event.id) or _direct_row(event.id)
                row.status = status_after(row.status, event)
                self._save(row)
            case Enqueued():
                for job in event.jobs:
                    self._on_enqueued(job)
                    self._settle()
            case Cancelled():
                self._for_each_step(event.id, self._cancel)
            case Asked():
                self.tick(now_ms)  # the answer is for the present time
                if event.forgets:
                    self._for_each_step(event.id, self._drop_data)
                self._on_asked(event.id)
            case Announced():
                self._on_announced(event)
        self._settle()

    def take_lost_job(self, job: JobRecord, offset: int, now_ms: int) -> None:
        """End a job whose record, at an offset of its queue, has run out of deliveries and become a dead letter."""
        self._now_ms = now_ms
        row = self._row(job.id) or _direct_row(job.id)
        row.lost_offsets.append(offset)
        self._store.put(job.id.encode(), encode(row))
        if row.stage is _Stage.RELEASED:
            self._on_ended(
                Ended(job.id, job.task, job.attempt, job.ticket, JobState.DEAD, 0, now_ms, error=LOST)
            )
            self._settle()

    def tick(self, now_ms: int) -> None:
        """Fire the timers that are due."""
        self._now_ms = now_ms
        end = _TIMERS + (now_ms + 1).to_bytes(8)
        if self._first_timer >= end:
            return
        for key, _ in self._store.range(self._first_timer, end, TIMERS_AT_ONCE):
            self._store.delete(key)
            self._on_timer(int.from_bytes(key[2:10]), key[10:11], key[11:])
            self._settle()
        following = self._store.range(self._first_timer, _TIMERS + b"\xff", 1)
        self._first_timer = following[0][0] if following else _TIMERS + b"\xff"

    # ---- events --------------------------------------------------------------------------------------

    def _on_enqueued(self, job: JobRecord) -> None:
        earlier = self._row(job.id)
        was_cancelled_first = earlier is not None and earlier.is_cancelled and not earlier.status.task
        if not job.id or (earlier is not None and not was_cancelled_first):
            return
        status = JobStatus(job.id, JobState.BLOCKED, job.task, args=job.args if job.keeps_args else {})
        row = _Row(status, _Stage.STEPS, job)
        row.missing = 1 if job.follows else job.gathers or 0
        successor = self._row(job.then[0]) if job.then else None
        if was_cancelled_first or (successor is not None and successor.is_cancelled):
            row.is_cancelled = True
            self._end(row, JobState.CANCELLED)
        elif row.missing:
            self._save(row)
        else:
            self._feed(row)

    def _on_started(self, event: Started) -> None:
        row = self._row(event.id) or _direct_row(event.id)
        # No worker will report the end of a record that has become a dead letter, so the job must stay dead.
        is_lost = row.job is None and event.offset in row.lost_offsets
        if self._is_awaited(row, event) and not is_lost:
            row.stage = _Stage.RELEASED
            row.status = status_after(row.status, event)
            self._return_rate_permit_later(row)
        # A look-up applies the events after the published status, so even an ignored one is noted.
        self._save(row)

    def _on_ended(self, event: Ended) -> None:
        row = self._row(event.id) or _direct_row(event.id)
        if self._is_awaited(row, event):
            row.status = status_after(row.status, event)
            row.ticket = event.ticket
            self._return_rate_permit_later(row)
            if row.status.state.is_final:
                self._end(row, row.status.state)
            elif row.is_cancelled or event.again is None or event.again.id != event.id:
                self._end(row, JobState.CANCELLED)
            else:
                row.job = event.again
                self._admit(row)
        elif event.state is JobState.DONE and row.status.state not in (JobState.DONE, JobState.DUPLICATE):
            # A worker has succeeded after it had lost its lock, and a waiter may already have that result.
            row.status = status_after(row.status, event)
            if row.stage is _Stage.RELEASED:
                self._save(row)
            else:
                self._end(row, JobState.DONE)
        else:
            self._save(row)

    def _is_awaited(self, row: _Row, event: Started | Ended) -> bool:
        if row.stage is _Stage.RELEASED:
            # Another client's repeat has its timestamp as a ticket, which may equal the dispatcher's by chance.
            is_repeat = isinstance(event, Ended) and event.again is not None and not event.again.ticket
            return row.job is None or (event.ticket == row.ticket and not is_repeat)
        if row.status.state is not JobState.DEAD:
            return False
        # A redrive copies the record. That of a direct job has a new ticket, since the ticket is only its timestamp.
        if row.job is None:
            return event.ticket != row.ticket
        return isinstance(event, Ended) and event.is_redriven

    def _for_each_step(self, job_id: str, action: Callable[[_Row], None]) -> None:
        row = self._row(job_id) or _direct_row(job_id)
        for number in range(row.job.steps if row.job else 0):
            if (step := self._row(step_id(job_id, number))) is not None:
                action(step)
        action(row)

    def _drop_data(self, row: _Row) -> None:
        """End a job without waiting for its worker, since an erasure may remove its record from the queue."""
        self._cancel(row)
        self._drop_results(row)
        row.status, row.missing = JobStatus(row.status.id, JobState.CANCELLED, row.status.task), 0
        self._end(row, JobState.CANCELLED)

    def _drop_results(self, row: _Row) -> None:
        for key in _result_keys(row.job) if row.job and row.missing else ():
            self._store.delete(key)

    def _cancel(self, row: _Row) -> None:
        job_id = row.status.id
        if row.stage is _Stage.ENDED:
            if not row.is_cancelled:
                self._write(self._topics.cancels, job_id, None)  # the client has come too late
            return
        row.is_cancelled = True
        if row.stage is _Stage.RELEASED:
            row.status = status_after(row.status, Cancelled(job_id))
            self._write(self._topics.cancels, job_id, encode(job_id))
            self._save(row)
        else:
            self._end(row, JobState.CANCELLED)

    def _on_asked(self, job_id: str) -> None:
        row = self._row(job_id)
        status = JobStatus(job_id, JobState.UNKNOWN) if row is None else row.status
        self._write(self._topics.states, job_id, encode(replace(status, event_offset=self._event_offset)))
        if row is None or not row.is_published:
            self._write(self._topics.states, job_id, None)

    def _on_timer(self, time_ms: int, kind: bytes, name: bytes) -> None:
        if kind == _PERMIT:
            self._return_permit(name[:16])
        elif kind == _CRON:
            self._on_cron(name.decode(), time_ms)
        elif (row := self._row(name.decode())) is None:
            return
        elif kind == _DUE and row.stage is _Stage.TIME and row.status.due_ms == time_ms:
            self._advance(row)
        elif kind == _EXPIRY and row.stage is _Stage.ENDED and row.expires_ms == time_ms:
            self._expire(row)

    # ---- a job's stages ------------------------------------------------------------------------------

    def _feed(self, row: _Row) -> None:
        """Give a job the results that it has waited for, and admit it."""
        job = row.job
        assert job is not None
        keys = _result_keys(job)
        results = [self._store.get(key) or b"null" for key in keys]
        for key in keys:
            self._store.delete(key)
        received = Raw(results[0] if job.follows else b"[" + b",".join(results) + b"]")
        row.status = JobStatus(job.id, JobState.BLOCKED, job.task, args=row.status.args)
        if (job.into or not job.task) and len(received) > GATHERED_BYTES_MAX:
            message = (
                f"the results for this step have over {GATHERED_BYTES_MAX} bytes: return references instead"
            )
            self._end(row, JobState.DEAD, JobException("ValueError", message, ""))
        elif not job.task:
            row.status = replace(row.status, result=received)
            self._end(row, JobState.DONE)
        else:
            args = {**job.args, job.into: received} if job.into else job.args
            job.compared.pop(job.into, None)  # it is the parameter's default
            row.job = replace(job, args=args, gathers=None, follows=False, into="")
            self._admit(row)

    def _admit(self, row: _Row) -> None:
        """Let a job begin to wait for an attempt."""
        job = row.job
        assert job is not None
        if len(encode(job)) > JOB_BYTES_MAX:  # the queue would refuse it
            self._end(row, JobState.DEAD, JobException("ValueError", "the job is too large", ""))
            return
        if job.unique and not row.unique_key:
            args = sorted((job.args | job.compared).items())
            key = _digest(job.task, *(part for pair in args for part in pair))
            if (holder := self._store.get(_UNIQUE + key)) is not None and self._is_pending(holder.decode()):
                row.status = replace(row.status, duplicate_of=holder.decode())
                self._end(row, JobState.DUPLICATE)
                return
            self._store.put(_UNIQUE + key, job.id.encode())
            row.unique_key = key
        if job.at > self._now_ms:
            row.stage = _Stage.TIME
            row.status = replace(row.status, state=JobState.SCHEDULED, due_ms=job.at)
            self._set_timer(job.at, _DUE, job.id.encode())
            self._save(row)
        else:
            self._advance(row)

    def _is_pending(self, job_id: str) -> bool:
        row = self._row(job_id)
        return row is not None and not row.is_cancelled and not row.status.state.is_final

    def _advance(self, row: _Row) -> None:
        """Take a job that is due to the first gate that it has not passed, or else to its queue."""
        job = row.job
        assert job is not None
        compared = job.args | job.compared
        if job.one_at_a_time is not None and not row.key_permit:
            # Tasks that name the same argument share their keys.
            name = job.one_at_a_time
            gate = _digest("key", name, compared.get(name, NULL)) if name else _digest("task", job.task)
            row.stage = _Stage.KEY
            self._join_line(row, gate)
        elif job.rate is not None and not row.rate_permit:
            row.stage = _Stage.RATE
            self._join_line(row, _digest("rate", job.task, compared.get(job.rate_per, NULL)))
        else:
            row.stage = _Stage.RELEASED
            row.ticket = max(self._now_ms, row.ticket + 1)
            row.status = replace(row.status, state=JobState.QUEUED)
            row.job = replace(job, args={}, compared={})
            value = encode(replace(job, ticket=row.ticket))
            self._emit(Output(self._topics.queues[job.priority], job.id, value, row.ticket))
            self._save(row)

    def _end(self, row: _Row, state: JobState, error: JobException | None = None) -> None:
        status, job = row.status, row.job
        if row.stage is _Stage.TIME:
            self._store.delete(_timer_key(status.due_ms, _DUE, status.id.encode()))
        if row.key_permit:
            self._return_permit(row.key_permit)
        if row.unique_key and self._store.get(_UNIQUE + row.unique_key) == status.id.encode():
            self._store.delete(_UNIQUE + row.unique_key)
        row.key_permit = row.unique_key = b""
        if job is not None and not (
            row.missing and state is JobState.DEAD
        ):  # a redrive may yet bring its results
            row.job = replace(job, args={}, compared={})
        finished_ms = status.finished_ms if status.state is state and status.finished_ms else self._now_ms
        row.status = replace(status, state=state, error=error or status.error, finished_ms=finished_ms)
        row.stage = _Stage.ENDED
        row.expires_ms = self._now_ms + KEPT_MS
        self._set_timer(row.expires_ms, _EXPIRY, status.id.encode())
        self._save(row)
        if job is not None and job.then is not None:
            self._ended.append(row)

    def _tell_next_step(self, row: _Row) -> None:
        assert row.job is not None
        assert row.job.then is not None
        step_name, position = row.job.then
        step, status = self._row(step_name), row.status
        if step is None or not step.missing or step.status.state not in (JobState.BLOCKED, JobState.DEAD):
            return
        if status.state is JobState.DONE:
            self._store.put(result_key(step_name, position), bytes(status.result))
            step.missing -= 1
            if step.missing:
                self._store.put(step_name.encode(), encode(step))
            else:
                self._feed(step)
        elif step.stage is _Stage.STEPS:
            self._end(
                step, JobState.DEAD if status.state is JobState.DEAD else JobState.CANCELLED, status.error
            )

    def _expire(self, row: _Row) -> None:
        job_id = row.status.id
        self._store.delete(job_id.encode())
        self._drop_results(row)
        if row.is_published:
            self._write(self._topics.states, job_id, None)
        if row.is_cancelled:
            self._write(self._topics.cancels, job_id, None)

    def _settle(self) -> None:
        """Work off the consequences of an event or a timer."""
        while self._ended or self._freed_gates:
            if self._ended:
                self._tell_next_step(self._ended.popleft())
            else:
                self._open(self._freed_gates.popleft())

    # ---- gates ---------------------------------------------------------------------------------------

    def _join_line(self, row: _Row, name: bytes) -> None:
        gate = self._gate(name)
        if gate.head == gate.tail and gate.taken < _permits(row):
            self._pass(row, name, gate)
            return
        row.place = gate.tail
        row.status = replace(row.status, state=JobState.BLOCKED)
        gate.tail += 1
        self._store.put(_LINE + name + row.place.to_bytes(8), row.status.id.encode())
        self._put_gate(name, gate)
        self._save(row)

    def _pass(self, row: _Row, name: bytes, gate: _Gate) -> None:
        gate.taken += 1
        self._put_gate(name, gate)
        if row.stage is _Stage.KEY:
            row.key_permit = name
        else:
            row.rate_permit = name
        self._advance(row)

    def _open(self, name: bytes) -> None:
        """Give a gate's free permits to the first jobs in its line."""
        gate = self._gate(name)
        while gate.head < gate.tail:
            place_key = _LINE + name + gate.head.to_bytes(8)
            row = self._row((self._store.get(place_key) or b"").decode())
            if row is not None and (row.stage not in (_Stage.KEY, _Stage.RATE) or row.place != gate.head):
                row = None  # it has ended while it waited
            if row is not None and gate.taken >= _permits(row):
                break
            self._store.delete(place_key)
            gate.head += 1
            if row is not None:
                self._pass(row, name, gate)
        self._put_gate(name, gate)

    def _return_permit(self, name: bytes) -> None:
        gate = self._gate(name)
        gate.taken -= 1
        self._put_gate(name, gate)
        self._freed_gates.append(name)

    def _return_rate_permit_later(self, row: _Row) -> None:
        """Count a rate's period from the job's start, since the job may have waited long in its queue."""
        if row.rate_permit and row.job is not None and row.job.rate is not None:
            name = row.rate_permit + row.ticket.to_bytes(8) + row.status.id.encode()
            self._set_timer(self._now_ms + row.job.rate[1], _PERMIT, name)
            row.rate_permit = b""

    def _gate(self, name: bytes) -> _Gate:
        stored = self._store.get(_GATE + name)
        return _Gate() if stored is None else _decode_gate(stored)

    def _put_gate(self, name: bytes, gate: _Gate) -> None:
        if gate.taken or gate.head < gate.tail:
            self._store.put(_GATE + name, encode(gate))
        else:
            self._store.delete(_GATE + name)

    # ---- cron ----------------------------------------------------------------------------------------

    def _on_announced(self, event: Announced) -> None:
        """Follow the latest announcement. A schedule that it lacks is only suspended, and keeps its next time."""
        stored = self._store.get(_SCHEDULES) or b"{}"
        crons = {
            name: cron
            for name, cron in _decode_crons(stored).items()
            if cron.absent_since_ms is None or event.at - cron.absent_since_ms < ABSENT_MS_MAX
        }
        schedules = {schedule.job.task: schedule for schedule in event.schedules}
        for name, cron in crons.items():
            if name not in schedules and cron.absent_since_ms is None:
                cron.absent_since_ms = event.at
        for name, schedule in schedules.items():
            known, times = crons.get(name), (schedule.expression, schedule.zone)
            with suppress(ValueError):
                is_same = known is not None and (known.schedule.expression, known.schedule.zone) == times
                if known is not None and is_same:
                    crons[name] = replace(known, schedule=schedule, absent_since_ms=None)
                else:
                    crons[name] = _Cron(schedule, next_cron_time(*times, event.at))
                if crons[name] != known:
                    self._set_timer(crons[name].next_ms, _CRON, name.encode())
        if encode(crons) != stored:
            self._store.put(_SCHEDULES, encode(crons))

    def _on_cron(self, name: str, time_ms: int) -> None:
        crons = _decode_crons(self._store.get(_SCHEDULES) or b"{}")
        cron = crons.get(name)
        if cron is None or cron.next_ms != time_ms or cron.absent_since_ms is not None:
            return
        schedule = cron.schedule
        # The dispatcher outlives its broker by some seconds, and must not collect jobs meanwhile.
        last = self._row(new_id(cron.last_ms, _digest(name)))
        is_merged = last is not None and last.status.state is JobState.QUEUED
        if not is_merged or time_ms - cron.last_ms > MERGED_MS_MAX:
            cron.last_ms = time_ms
            self._on_enqueued(replace(schedule.job, id=new_id(time_ms, _digest(name)), at=time_ms))
        # Counting from now makes one job of all the times that an outage has missed.
        with suppress(ValueError):
            cron.next_ms = next_cron_time(schedule.expression, schedule.zone, self._now_ms)
            self._set_timer(cron.next_ms, _CRON, name.encode())
            self._store.put(_SCHEDULES, encode(crons))

    # ---- the store and the output --------------------------------------------------------------------

    def _row(self, job_id: str) -> _Row | None:
        stored = self._store.get(job_id.encode()) if job_id else None
        return None if stored is None else _decode_row(stored)

    def _save(self, row: _Row) -> None:
        status = row.status = replace(
            row.status, event_offset=max(self._event_offset, row.status.event_offset)
        )
        # Most jobs succeed at once. Their events say so, and nobody wants them in a list.
        row.is_published |= row.job is not None or status.state is not JobState.DONE or bool(status.args)
        if row.is_published:
            self._write(self._topics.states, status.id, encode(status))
        self._store.put(status.id.encode(), encode(row))

    def _write(self, topic: str, job_id: str, value: bytes | None) -> None:
        self._emit(Output(topic, job_id, value, record_time(job_id, self._now_ms)))

    def _set_timer(self, time_ms: int, kind: bytes, name: bytes) -> None:
        key = _timer_key(time_ms, kind, name)
        self._store.put(key, b"")
        self._first_timer = min(self._first_timer, key)


def _direct_row(job_id: str) -> _Row:
    return _Row(JobStatus(job_id, JobState.QUEUED), _Stage.RELEASED)


def _permits(row: _Row) -> int:
    """Return the number of permits of the gate at which a job stands."""
    return max(row.job.rate[0], 1) if row.stage is _Stage.RATE and row.job and row.job.rate else 1


def _timer_key(time_ms: int, kind: bytes, name: bytes) -> bytes:
    return _TIMERS + time_ms.to_bytes(8) + kind + name


def _result_keys(job: JobRecord) -> list[bytes]:
    return [result_key(job.id, position) for position in range(1 if job.follows else job.gathers or 0)]


def _digest(*parts: str | Raw) -> bytes:
    """Return 16 bytes that stand for some names and JSON values, however those are spelled."""
    values: list[object] = []
    for part in parts:
        try:
            values.append(part if isinstance(part, str) else msgspec.json.decode(part))
        except (ValueError, RecursionError):  # such as a number that is too large
            values.append(bytes(part).hex() if isinstance(part, Raw) else part)
    return blake2b(msgspec.json.encode(values, order="sorted"), digest_size=16).digest()
