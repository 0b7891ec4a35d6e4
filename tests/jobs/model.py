"""An application's jobs under seeded faults, with the real dispatcher and the workers' real decisions.

The brokers are a model: a share group with locks, deliveries and dead letters, and transactions that commit or abort as
a whole. Workers die between any two steps, lose their locks and live on, repeat their reports, and may lack a task.
The dispatcher pauses, and moves to another worker with only what it has committed. The clock jumps.

`Judge` sees only what users would: what was enqueued, when each function ran, and the published states.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from datetime import UTC, datetime
from itertools import count, pairwise
from random import Random
from typing import Any, Final

import msgspec

from rafka.client.dead_letters.tracebacks import JobException
from rafka.client.jobs.records import (
    Announced,
    Cancelled,
    JobEvent,
    JobState,
    JobStatus,
    decode_event,
    decode_job,
    decode_status,
    encode,
    status_after,
)
from rafka.jobs import Call, Jobs, Outcome
from rafka.jobs.deliveries import JobDelivery
from rafka.jobs.dispatcher import Dispatcher, Output
from rafka.streams.stores import MemoryStore

HOUR_MS: Final = 3_600_000
START_MS: Final = int(datetime(2027, 10, 30, 22, tzinfo=UTC).timestamp() * 1000)
"""Three hours before Oslo's clocks go back."""
CRON_TIMES: Final = [
    START_MS + int(hours * HOUR_MS) for hours in (2.5, *(27.5 + 24 * day for day in range(60)))
]
"""When it is 02:30 in Oslo. On the first day, it is so again an hour later."""
RATE, PERIOD_MS = 2, 5000
DELIVERIES: Final = 3
FAULTY_STEPS: Final = 700


def application() -> Jobs:
    jobs = Jobs("model")
    options: dict[str, dict[str, Any]] = {
        "plain": {},
        "newer": {},
        "keyed": {"one_at_a_time": "customer"},
        "rated": {"rate": f"{RATE}/{PERIOD_MS}ms"},
        "both": {"one_at_a_time": "customer", "rate": f"{RATE}/{PERIOD_MS}ms"},
        "single": {"unique": True},
    }
    for name, limits in options.items():
        jobs.task(lambda number, customer: None, name=name, retries=2, **limits)
    jobs.task(lambda results, number, customer: None, name="gather", retries=2)
    jobs.cron("30 2 * * *", zone="Europe/Oslo", name="nightly")(lambda: None)
    return jobs


@dataclass(eq=False)
class QueuedRecord:
    value: bytes
    timestamp: int
    offset: int = field(default_factory=count().__next__)
    deliveries: int = 0
    holder: object = None


@dataclass
class Run:
    """One call of a task's function."""

    job_id: str
    task: str
    args: dict[str, Any]
    attempt: int
    record: QueuedRecord
    began_ms: int
    steps: range = range(0)


@dataclass
class Judge:
    """What users can observe."""

    not_before: dict[str, int] = field(default_factory=dict)
    """Each acknowledged job's earliest time."""
    by_key: dict[int, list[str]] = field(default_factory=lambda: defaultdict(list))
    """The jobs without a delay that must begin in order, by customer."""
    gathered: dict[str, list[int]] = field(default_factory=dict)
    """What each final step must receive."""
    runs: list[Run] = field(default_factory=list)
    releases: Counter[tuple[str, int]] = field(default_factory=Counter)
    """How often each attempt of a job was put into a queue."""
    excused: set[str] = field(default_factory=set)
    """The jobs that were cancelled or redriven, or whose worker has lost its lock and lived on."""
    crashed: set[str] = field(default_factory=set)
    failed: set[str] = field(default_factory=set)
    retry_times: dict[tuple[str, int], int] = field(default_factory=dict)

    def check(self, states: dict[str, JobStatus]) -> None:
        for job_id in self.not_before:
            assert states[job_id].state.is_final, f"never ends: {states[job_id]}"
            is_blameless = not {name.split(".")[0] for name in self.failed | self.crashed} & {job_id}
            assert states[job_id].state != "dead" or not is_blameless, f"dead without a failure: {job_id}"
            assert states[job_id].state != "done" or any(run.job_id == job_id for run in self.runs), "not run"
        for run in self.runs:
            assert run.began_ms >= self.not_before.get(run.job_id, 0), f"early: {run}"
            if run.job_id not in self.excused:
                assert run.began_ms >= self.retry_times.get((run.job_id, run.attempt), 0), (
                    f"early retry: {run}"
                )
            if run.task == "gather":
                assert run.args["results"] == self.gathered[run.job_id], f"wrong results: {run}"
        for (job_id, _), releases in self.releases.items():
            assert releases <= 1 or job_id in self.excused, f"released twice: {job_id}"
        self._check_keys()
        self._check_rates()

    def _check_keys(self) -> None:
        for customer, job_ids in self.by_key.items():
            runs = [
                run
                for run in self.runs
                if run.task in ("keyed", "both")
                and run.args["customer"] == customer
                and run.job_id not in self.excused
            ]
            for earlier, later in pairwise(runs):
                assert earlier.steps.stop <= later.steps.start, f"two at once: {earlier}, {later}"
            places = [job_ids.index(run.job_id) for run in runs if run.job_id in job_ids]
            assert places == sorted(places), f"out of order: customer {customer}"

    def _check_rates(self) -> None:
        for task in ("rated", "both"):
            # A delivery that is repeated after a crash does not count.
            firsts = {run.record: run for run in reversed(self.runs) if run.task == task}
            starts = sorted(run.began_ms for run in firsts.values() if run.job_id not in self.excused)
            for first, beyond in zip(starts, starts[RATE:], strict=False):
                assert beyond - first >= PERIOD_MS, f"over the rate: {task} at {first}"


class JobWorld:
    """One seed's run."""

    def __init__(self, seed: int) -> None:
        self.chance = Random(seed)
        self.jobs = application()
        self.jobs.client.now_ms = lambda: self.now_ms
        self.now_ms, self.step = START_MS, 0
        self.has_faults = True
        self.judge = Judge()
        self.queue: list[QueuedRecord] = []
        self.events: list[bytes] = []
        self.lost: list[tuple[bytes, int]] = []
        """The dead letters of the jobs without deliveries left, and the offsets of their records."""
        self.letters: list[bytes] = []
        """All dead letters that have not been redriven."""
        self.states: dict[str, JobStatus] = {}
        self.cancels: set[str] = set()
        self.first_release_ms: dict[int, int] = {}
        """When each cron time was fired."""
        self.workers = [self._work(knows_all=index > 0) for index in range(4)]
        self.committed: tuple[dict[bytes, bytes], int, int] = {}, 0, 0
        self._take_over()

    def run(self) -> None:
        self._announce()
        for self.step in range(FAULTY_STEPS):
            self._draw_step()
        self.has_faults = False
        self.workers[0] = self._restarted(0)
        self._drain()
        self.judge.check({job_id: self.status(job_id) for job_id in self.judge.not_before})
        self._check_cron()
        # Nothing may outlast the week for which states are kept.
        self.jobs.schedules.clear()
        self._announce()
        self._drain()
        self.now_ms += 8 * 24 * HOUR_MS
        self._drain()
        assert list(self.committed[0]) == [b"\0s"], f"left in the store: {self.committed[0]}"
        assert not self.states, f"left in the states: {self.states}"
        assert not self.cancels, f"left in the cancels: {self.cancels}"

    def _draw_step(self) -> None:
        chance = self.chance
        action = chance.choices(
            [self._enqueue, self._cancel, self._redrive, self._announce, self._dispatch, self._commit, self._take_over,
             self._step_worker, self._kill_worker, self._expire_lock, self._pass_time],
            [8, 1, 1, 0.5, 12, 8, 1, 60, 2, 0.5, 8],
        )[0]  # fmt: skip
        action()

    def _drain(self) -> None:
        """Go on without faults, and without new jobs, until nothing has happened for a while."""
        quiet_rounds = 0
        while quiet_rounds < 4:
            before = len(self.events)
            self._dispatch()
            self._commit()
            while self.queue:
                for worker in self.workers:
                    self.step += 1
                    next(worker)
            for worker in self.workers * 5:  # those without locks
                self.step += 1
                next(worker)
            is_quiet = len(self.events) == before == self.event_offset and self.lost_offset == len(self.lost)
            quiet_rounds = quiet_rounds + 1 if is_quiet else 0
            self.now_ms += HOUR_MS if is_quiet else 1000

    def _check_cron(self) -> None:
        times = [
            int(job_id[:8] + job_id[9:13], 16)
            for job_id, attempt in self.judge.releases
            if attempt == 1 and job_id[0] != "j"
        ]
        assert len(set(times)) == len(times), "a cron time has fired twice"
        assert set(times) <= set(CRON_TIMES), "cron has fired at a wrong time"
        assert CRON_TIMES[0] in times, "cron has not fired"
        for earlier, later in pairwise(times):
            fired_ms = self.first_release_ms[earlier]
            assert later == min(time for time in CRON_TIMES if time > fired_ms), (
                "cron has not made one job of an outage"
            )

    def _pass_time(self) -> None:
        self.now_ms += self.chance.choices([1, 300, 2000, HOUR_MS, 50 * HOUR_MS], [10, 40, 20, 2, 0.2])[0]

    # ---- clients -------------------------------------------------------------------------------------

    def _call(self, task: str, delay_s: int = 0) -> tuple[Call[Any], int, int]:
        number, customer = 0 if task == "single" else self.chance.randrange(1000), self.chance.randrange(3)
        return self.jobs.tasks[task].using(delay=delay_s).call(number, customer), number, customer

    def _enqueue(self) -> None:
        chance, judge = self.chance, self.judge
        job_id = f"j{len(judge.not_before)}"
        task = chance.choice(["plain", "newer", "keyed", "keyed", "rated", "both", "single", "gather"])
        delay_s = chance.choice([0, 0, 0, 3, 3000]) if task != "gather" else 0
        if task == "gather":
            members = [self._call(chance.choice(["plain", "rated"])) for _ in range(chance.randrange(4))]
            call = self.jobs.all(member[0] for member in members).then(self.jobs.tasks[task], 0, 0)
            judge.gathered[job_id] = [member[1] for member in members]
        else:
            call, _, customer = self._call(task, delay_s)
        self.jobs.client.new_id = lambda now_ms: job_id  # type: ignore[method-assign]
        topic, _, value = self.jobs.client._record(*call._records(None))
        judge.not_before[job_id] = self.now_ms + delay_s * 1000
        if task != "gather" and chance.random() < 0.2:  # another client knows no limits
            foreign = {"task": task, "args": dict(call._args), "id": job_id}
            self.queue.append(
                QueuedRecord(encode(foreign | {"at": delay_s and judge.not_before[job_id]}), self.now_ms)
            )
            return
        if task in ("keyed", "both") and not delay_s:
            judge.by_key[customer].append(job_id)
        if topic == self.jobs.topics.events:
            self._post(decode_event(value))
        else:
            self.queue.append(QueuedRecord(value, self.now_ms))

    def _cancel(self) -> None:
        pending = [job_id for job_id in self.judge.not_before if not self.status(job_id).state.is_final]
        if pending:
            job_id = self.chance.choice(pending)
            self.cancels.add(job_id)
            self._post(Cancelled(job_id))

    def _redrive(self) -> None:
        if self.letters:
            value = self.letters.pop(0)
            self.now_ms += 10
            self.judge.excused.add(decode_job(value).id)
            self.queue.append(QueuedRecord(value, self.now_ms))

    def _announce(self) -> None:
        self._post(Announced("schedules", self.now_ms, list(self.jobs.schedules.values())))

    def _post(self, event: JobEvent) -> None:
        self.events += [encode(event)] * (2 if self.has_faults and self.chance.random() < 0.1 else 1)

    def status(self, job_id: str) -> JobStatus:
        """Look a job up as a client does."""
        status = self.states.get(job_id, JobStatus(job_id, JobState.QUEUED))
        marker = b'"id":"%s"' % job_id.encode()
        for value in self.events[status.event_offset + 1 :]:
            if marker in value and (event := decode_event(value)).id == job_id:
                status = status_after(status, event)
        return status

    # ---- the dispatcher ------------------------------------------------------------------------------

    def _take_over(self) -> None:
        entries, self.event_offset, self.lost_offset = self.committed
        self.store = MemoryStore()
        self.store.update(entries)
        self.output: list[Output] = []
        self.dispatcher = Dispatcher(self.store, self.jobs.topics, self.output.append)

    def _dispatch(self) -> None:
        """Read on in both inputs, either of which may be ahead."""
        if not self.has_faults or self.chance.random() < 0.8:
            for value in self.events[self.event_offset :]:
                self.dispatcher.take_event(decode_event(value), self.event_offset, self.now_ms)
                self.event_offset += 1
        if not self.has_faults or self.chance.random() < 0.5:
            for value, offset in self.lost[self.lost_offset :]:
                self.dispatcher.take_lost_job(decode_job(value), offset, self.now_ms)
            self.lost_offset = len(self.lost)
        self.dispatcher.tick(self.now_ms)

    def _commit(self) -> None:
        topics = self.jobs.topics
        self.committed = dict(self.store.entries), self.event_offset, self.lost_offset
        for topic, key, value, timestamp in self.output:
            if topic == topics.cancels:
                (self.cancels.discard if value is None else self.cancels.add)(key)
            elif value is None:
                self.states.pop(key, None)
            elif topic == topics.states:
                self.states[key] = decode_status(value)
            else:
                job = decode_job(value)
                self.judge.releases[key, job.attempt] += not job.misses
                if job.task == "nightly" and job.attempt == 1:
                    self.first_release_ms.setdefault(job.at, timestamp)
                self.queue.append(QueuedRecord(value, timestamp))
        self.output.clear()

    # ---- workers -------------------------------------------------------------------------------------

    def _step_worker(self) -> None:
        next(self.chance.choice(self.workers))

    def _kill_worker(self) -> None:
        index = self.chance.randrange(len(self.workers))
        self.workers[index] = self._restarted(index)

    def _restarted(self, index: int) -> Iterator[None]:
        self.workers[index].close()  # type: ignore[attr-defined]
        return self._work(knows_all=index > 0 or not self.has_faults)

    def _expire_lock(self) -> None:
        if locked := [record for record in self.queue if record.holder is not None]:
            record = self.chance.choice(locked)
            self.judge.excused.add(decode_job(record.value).id)
            self._release(record)

    def _release(self, record: QueuedRecord) -> None:
        record.holder = None
        if record.deliveries >= DELIVERIES:
            self.judge.crashed.add(decode_job(record.value).id)
            self.queue.remove(record)
            self.lost.append((record.value, record.offset))
            self.letters.append(record.value)

    def _work(self, *, knows_all: bool) -> Iterator[None]:
        """A worker's thread, which can be stopped at each `yield`."""
        while True:
            yield
            if not (available := [record for record in self.queue if record.holder is None]):
                continue
            record, lock = self.chance.choice(available[:3]), object()
            record.holder = lock
            record.deliveries += 1
            try:
                is_rejected = yield from self._handle(record, knows_all=knows_all)
                yield
                if record.holder is lock and self.has_faults and self.chance.random() < 0.15:
                    continue  # the acknowledgement is lost
                if record.holder is lock:
                    record.holder = None
                    self.queue.remove(record)
                    self.letters += [record.value] * is_rejected
            finally:
                if record.holder is lock:
                    self._release(record)

    def _handle(self, record: QueuedRecord, *, knows_all: bool) -> Any:
        """Do as `JobWorker` does, and return whether the record is rejected."""
        job = decode_job(record.value)
        delivery, task = JobDelivery(job, record.offset, record.timestamp), self.jobs.tasks[job.task]
        known = (task.policy, task.signature) if knows_all or job.task != "newer" else None
        ended = delivery.without_running(known, self.now_ms)
        if job.id in self.cancels and not (ended and ended.is_redriven):
            ended = delivery.cancelled(self.now_ms)
        if ended is None and record.deliveries > 1 and delivery.is_reported(status := self.status(job.id)):
            return status.state is JobState.DEAD and status.ticket == delivery.ticket
        if ended is None:
            args = msgspec.json.decode(delivery.attempt.args)
            run = Run(job.id, job.task, args, job.attempt, record, self.now_ms, range(self.step, 1 << 60))
            self.judge.runs.append(run)
            delivery.started_ms = self.now_ms
            try:
                if job.rate or self.chance.random() < 0.5:
                    self._post(delivery.started)
                for _ in range(self.chance.randrange(1, 4)):
                    yield
            finally:
                run.steps = range(run.steps.start, self.step)
            outcome = Outcome(encode(args.get("number")))
            if self.chance.random() < (0.7 if args.get("customer") == 0 else 0.1):
                self.judge.failed.add(job.id)
                outcome = Outcome(error=JobException("OSError", "", ""))
                self.judge.retry_times.setdefault(
                    (job.id, job.attempt + 1), self.now_ms + 500 * 2**job.attempt
                )
            ended = delivery.after(outcome, task.policy, self.now_ms)
        yield
        self._post(ended)
        return ended.state is JobState.DEAD
