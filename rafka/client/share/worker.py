"""A worker's state machine: it decides when to fetch, which job starts next, and how each job is acknowledged.

A *job* is a record for the handler. The caller runs the handlers, in threads or on an event loop:

    fetched ──start_job──▶ running ──finish_job──▶ accepted
       │                      └─────fail_job────▶ reported ──▶ released or rejected
       └──stop──▶ returned

The worker holds at most `concurrency + prefetch` jobs. A fetch carries the acknowledgements of the finished jobs, and a
broker stores those before it locks further records. So a crash repeats at most that many jobs from each broker.

With `looks_ahead`, a worker that has just finished short jobs fetches as many again, and returns those that have not
started after `AHEAD_MS`. A crash may repeat these too, unless the handler stores each job's end itself.

A job can lose its lock while it runs: a broker restarts, a connection breaks, or the job keeps the interpreter from
renewing it. The broker then delivers the job again. If that delivery comes to the same worker, it starts nothing: the
running job takes over the new lock, and a job that has succeeded meanwhile is accepted.
"""

from collections import OrderedDict, deque
from collections.abc import Callable
from enum import Enum, auto
from hashlib import sha256
from typing import Final, NamedTuple

from rafka.client.dead_letters.tracebacks import JobException
from rafka.client.errors import ClientError, Closed, RecordsDeleted
from rafka.client.offsets import TopicPartition
from rafka.client.outputs import Pending
from rafka.client.script import PROBE_MS, Steps, persist
from rafka.client.settings import ClientSettings, ShareConsumerSettings
from rafka.client.share.failures import JobFailureReporter
from rafka.client.share.finished_jobs import trim_finished_jobs
from rafka.client.share.first_start import no_dead_letters, prepare_worker
from rafka.client.share.machine import ShareConsumerMachine, record_key
from rafka.client.share.priorities import TopicPriorities
from rafka.client.share.records import AcknowledgeKind, ShareRecord
from rafka.client.share.session import LockedRecord
from rafka.client.share.suspects import Suspects
from rafka.core.machine import Entropy
from rafka.core.record.compression import Codecs
from rafka.core.time_units import MS
from rafka.core.types import MonoNs, Now, Uuid

REVIEW_MS: Final = 100
"""While the worker has jobs, it renews locks and sends acknowledgements at least this often."""
TRIM_MS: Final = 3_600_000
"""How often the finished jobs are deleted, beginning at the start."""
GATHER_MS: Final = 2
"""How long a fetch waits for the jobs of the previous one, so that short jobs share a request."""
RECENT_MS: Final = 25
"""A job is short if it takes less than this, and it counts for the next fetches for as long."""
AHEAD_MS: Final = 2 * RECENT_MS
AHEAD_JOBS_MAX: Final = 32
UNACCEPTED_MAX: Final = 10_000
"""How many jobs are remembered that have succeeded, but that the broker may deliver again."""

_JobId = tuple[object, ...]


class WorkerSettings(NamedTuple):
    """The arguments of `Worker` that the machine needs."""

    topics: tuple[str, ...]
    concurrency: int
    prefetch: int
    declare: bool
    by_priority: bool = False
    looks_ahead: bool = False


class WorkerPhase(Enum):
    """The phases of a worker, in their order."""

    PREPARING = auto()
    """It declares the queue and looks at the topics, before it joins the group."""
    WORKING = auto()
    STOPPING = auto()
    """It has left the group, and waits for the running jobs."""


class _Report(NamedTuple):
    """A failed job that is acknowledged once `script` has ended."""

    job: ShareRecord
    kind: AcknowledgeKind
    script: Pending[None]


class WorkerMachine(ShareConsumerMachine):
    """A share consumer that fetches for a fixed number of concurrent jobs, and keeps their records locked.

    It calls `on_startable`, which must not block, whenever `start_job` has a job to give.
    """

    _is_worker = True

    def __init__(
        self,
        settings: ClientSettings,
        sharing: ShareConsumerSettings,
        entropy: Entropy,
        codecs: Codecs,
        working: WorkerSettings,
        on_startable: Callable[[], None],
    ) -> None:
        super().__init__(settings, sharing, entropy, codecs)
        self.working = working
        self.phase = WorkerPhase.PREPARING
        self.drained = Pending[None]()
        """Done when the worker has stopped, and no job runs any more."""
        self.error: ClientError | None = None
        """Why the worker has stopped by itself."""
        self._on_startable = on_startable
        self._warnings: list[str] = []
        self._last_deleted: dict[TopicPartition, range] = {}
        """The last reported loss of each partition. The first fetch finds the one from the start again."""
        self._reporter = JobFailureReporter(self.cluster.topology, sharing.group_id)
        self._preparation: Pending[None] | None = None
        self._fetched: deque[LockedRecord] = deque()
        self._started: dict[_JobId, MonoNs] = {}
        """The start times of the jobs that are not acknowledged yet, oldest first."""
        self._unaccepted: OrderedDict[tuple[str, int, int], bytes] = OrderedDict()
        """The digests of the jobs that have succeeded, but whose acceptance has failed, oldest first."""
        self._inbox.on_unaccepted = self._remember_unaccepted
        self._suspects = Suspects()
        self._priorities = TopicPriorities(working.topics) if working.by_priority else None
        self._reports: list[_Report] = []
        self._short_job_ends: deque[MonoNs] = deque(maxlen=AHEAD_JOBS_MAX)
        self._ahead = 0
        """The number of jobs that the last fetch could ask for beyond the worker's room."""
        self._review_at = self._gather_until = self._ahead_until = self._trim_at = MonoNs(0)
        self._topic_ids: set[Uuid] = set()
        """The ids that the topics had at the last tick."""

    @property
    def running(self) -> int:
        """The number of jobs that have started, and are not acknowledged yet."""
        return len(self._started)

    def start_job(self, now: Now) -> ShareRecord | None:
        """Return the next job, if one may start. The caller must end it with `finish_job` or `fail_job`."""
        while self._can_start and not self.is_closed:
            locked = self._fetched.popleft()
            if not self._still_holds(locked, now):
                self._needs_tick = True
                continue
            self._started[_job_id(locked.record)] = now.mono
            if self._is_hungry and self._gather_until <= now.mono and not self._ahead:
                self._needs_tick = True
            self._offer_jobs()
            return locked.record
        return None

    def finish_job(self, job: ShareRecord, now: Now) -> None:
        """Accept a job."""
        needs_tick = self._needs_tick
        self._end_job(job, AcknowledgeKind.ACCEPT, now)
        # While further jobs wait, the acknowledgement can go with the next fetch.
        self._needs_tick = needs_tick or self._is_hungry

    def fail_job(self, job: ShareRecord, exception: JobException, now: Now, *, is_rejected: bool) -> None:
        """Release or reject a job, after an attempt to store its exception.

        If the group would discard the job for lack of a dead-letter topic, release it instead, and stop.
        """
        if self.is_closed:
            return
        job = self._latest_delivery(job)
        locked = self._given.get(record_key(job))
        limit = 0 if locked is None else locked.session.kept_from_delivery
        if limit and (is_rejected or job.delivery_count >= limit):
            self.error = self.error or no_dead_letters(self.sharing.group_id, job)
            self.stop(now)
            self._end_job(job, AcknowledgeKind.RELEASE, now)
            return
        steps = self._reporter.report(job, exception, now, is_rejected=is_rejected)
        script = self.scripts.run(steps, now, "reporting a failed job", PROBE_MS)
        kind = AcknowledgeKind.REJECT if is_rejected else AcknowledgeKind.RELEASE
        self._reports.append(_Report(job, kind, script))
        self._needs_tick = True

    def stop(self, now: Now) -> None:
        """Start no further job, return those that were fetched ahead, and leave the group."""
        if self.phase is WorkerPhase.STOPPING or self.is_closed or self._closing is not None:
            return
        self.phase = WorkerPhase.STOPPING
        if self._preparation is not None:
            self.scripts.stop(self._preparation, Closed("the worker has stopped"))
        self._return([*self._fetched, *self._suspects.take_all()], now)
        self._fetched.clear()
        self.subscribe([], now)  # this also returns the records of a fetch that is still in flight

    def take_warnings(self) -> list[str]:
        """Return what has to be logged since the last call."""
        warnings = self._warnings.copy()
        self._warnings.clear()
        for partition, offsets in self._inbox.deleted:
            if offsets != self._last_deleted.get(partition):
                self._last_deleted[partition] = offsets
                warnings.append(str(RecordsDeleted({partition: offsets})))
        self._inbox.deleted.clear()
        if failure := self.take_failure():
            warnings.append(str(failure))
        return warnings

    def abandon(self) -> None:
        """Close at once."""
        super().abandon()
        self.out.settle(self.drained, None)

    @property
    def _can_start(self) -> bool:
        limit = 1 if self._suspects.is_one_running else self.working.concurrency
        return bool(self._fetched) and self.running < limit

    @property
    def _room(self) -> int:
        """The number of further jobs that the worker may hold."""
        return 0 if self._suspects.holds_worker else self._free_places

    @property
    def _free_places(self) -> int:
        """It is negative while the worker holds jobs ahead."""
        return self.working.concurrency + self.working.prefetch - self.running - len(self._fetched)

    @property
    def _is_hungry(self) -> bool:
        """Whether few enough jobs wait to fetch more."""
        return len(self._fetched) <= self.working.prefetch // 2

    def _offer_jobs(self) -> None:
        if self._can_start:
            self._on_startable()

    def _end_job(self, job: ShareRecord, kind: AcknowledgeKind, now: Now) -> None:
        duration_ns = now.mono - self._started.pop(_job_id(job))
        self._suspects.note_duration(duration_ns)
        if duration_ns < RECENT_MS * MS and self.working.looks_ahead:
            self._short_job_ends.append(now.mono)
        self._acknowledge(self._latest_delivery(job), kind, now)
        self._offer_jobs()

    def _return(self, unstarted: list[LockedRecord], now: Now) -> None:
        for locked in unstarted:
            if self._still_holds(locked, now):
                self._acknowledge(locked.record, locked.session.unstarted_kind, now)

    def _latest_delivery(self, job: ShareRecord) -> ShareRecord:
        locked = self._given.get(record_key(job))
        if locked is None or locked.record is job or _job_id(locked.record) != _job_id(job):
            return job
        return locked.record

    def _remember_unaccepted(self, job: ShareRecord) -> None:
        self._unaccepted[record_key(job)] = _digest(job)
        if len(self._unaccepted) > UNACCEPTED_MAX:
            self._unaccepted.popitem(last=False)

    def _still_holds(self, locked: LockedRecord, now: Now) -> bool:
        """Return whether a job that has not started still has its lock. If not, forget this delivery."""
        key = record_key(locked.record)
        if self._given.get(key) is not locked:  # a later delivery has replaced it
            return False
        if locked.is_lost(now):
            del self._given[key]
            return False
        return True

    # ---- periodic work -------------------------------------------------------------------------------

    def _exchange(self, now: Now) -> None:
        self._advance_phase(now)
        self._end_reported_jobs(now)
        self._take_records(now)
        if self.working.looks_ahead and self._ahead_until <= now.mono:
            self._return([self._fetched.pop() for _ in range(-self._free_places)], now)
        if self._review_at <= now.mono:
            self._review_at = MonoNs(now.mono + REVIEW_MS * MS)
            self.renew_due_locks(now)
        if self._suspects.waiting or self._suspects.holds_worker:
            self._advance_suspects(now)
        if self.phase is WorkerPhase.WORKING:
            if self.running < self.working.concurrency:
                self._note_poll(now)
            self._tick_group(now)
            self._follow_topics()
            if self._trim_at <= now.mono:
                self._trim_at = MonoNs(now.mono + TRIM_MS * MS)
                # An error only leaves the jobs for the next time.
                trim = trim_finished_jobs(
                    self.cluster.topology, self.sharing.group_id, self.working.topics, self._codecs, now.wall
                )
                self.scripts.run(trim, now, "deleting finished jobs", TRIM_MS)
            if self._room > 0 and self._is_hungry:
                self._ahead = self._count_short_jobs(now)
                self._demand = min(self._room + self._ahead, self.sharing.max_poll_records)
                self._fetch(now)
        # The next fetch will soon carry the acceptances, which saves the broker a write.
        may_wait = self._ahead > 0 and self._free_places <= 0 and now.mono < self._ahead_until
        for session in self._sessions.values():
            if not (may_wait and session.only_accepts and self.phase is WorkerPhase.WORKING):
                session.send_acknowledgements(now)
        if self.phase is WorkerPhase.STOPPING and not self.running:
            self.out.settle(self.drained, None)
        elif self._inbox.error is not None and self.phase is not WorkerPhase.STOPPING:
            self._needs_tick = True

    def _due(self) -> MonoNs | None:
        due = super()._due()
        if self._given:
            own = self._gather_until if self._gather_until > self._ticked_at else self._review_at
            if self._ahead and self._ticked_at < self._ahead_until < own:
                own = self._ahead_until
            if own > self._ticked_at and (due is None or own < due):
                return own
        return due

    def _advance_phase(self, now: Now) -> None:
        if self.phase is WorkerPhase.STOPPING:
            return
        if self._preparation is None:
            self._preparation = self.scripts.run(persist(self._prepare), now, "preparing the worker")
        if error := self._inbox.error or self._preparation.error:
            self.error = error
            self.stop(now)
        elif self.phase is WorkerPhase.PREPARING and self._preparation.is_done:
            self.phase = WorkerPhase.WORKING
            self.subscribe(self.working.topics, now)

    def _prepare(self) -> Steps[None]:
        topology, group, topics = self.cluster.topology, self.sharing.group_id, self.working.topics
        start = yield from prepare_worker(topology, group, topics, declare=self.working.declare)
        self._member.known_topics = start.known_topics
        self._topic_ids = set(map(topology.topic_id, topics))
        self._warnings += start.warnings
        self._inbox.deleted += start.deleted.items()

    def _follow_topics(self) -> None:
        """Send a heartbeat as soon as a topic appears, so that its first jobs do not wait for the next one."""
        topic_ids = set(map(self.cluster.topology.topic_id, self._topics))
        if topic_ids != self._topic_ids:
            self._topic_ids = topic_ids
            self._member.subscribe(self._topics)
            self._needs_tick = True

    def _end_reported_jobs(self, now: Now) -> None:
        for report in [report for report in self._reports if report.script.is_done]:
            self._reports.remove(report)
            if report.script.error is not None:
                self.out.warnings["the exception of a job may not be stored"] = str(report.script.error)
            self._end_job(report.job, report.kind, now)

    def _advance_suspects(self, now: Now) -> None:
        busy_since = next(iter(self._started.values()), now.mono if self._fetched else None)
        self._return(self._suspects.take_unwanted(busy_since, now), now)
        if (suspect := self._suspects.advance(busy_since, now)) is not None:
            self._fetched.appendleft(suspect)
        self._offer_jobs()

    def _count_short_jobs(self, now: Now) -> int:
        """Return how many short jobs have just ended, or 0 if the worker must not fetch ahead."""
        ends = self._short_job_ends
        while ends and ends[0] < now.mono - RECENT_MS * MS:
            ends.popleft()
        if self._priorities and self._priorities.are_mixed:
            return 0
        return len(ends) if ends and all(session.takes_returns for session in self._sessions.values()) else 0

    def _wants(self, job: ShareRecord) -> bool:
        """Return whether to keep a fetched job. Another broker's may have come first, or more urgent ones may wait."""
        if self._suspects.holds_worker or self._free_places + self._ahead <= 0:
            return False
        return self._priorities is None or not self._priorities.defers(job.topic, len(self._member.held))

    def _take_records(self, now: Now) -> None:
        """Move the fetched records to those whose locks are renewed."""
        if not self._has_records(now):
            return
        while self._has_records(now):
            locked = self._inbox.records.popleft()
            key = record_key(locked.record)
            self._given[key] = locked
            if key in self._unaccepted and self._unaccepted.pop(key) == _digest(locked.record):
                self._acknowledge(locked.record, AcknowledgeKind.ACCEPT, now)
            elif _job_id(locked.record) in self._started:
                continue
            elif locked.is_suspect:
                self._suspects.waiting.append(locked)
            elif locked.session.takes_returns and not self._wants(locked.record):
                self._acknowledge(locked.record, AcknowledgeKind.RETURN, now)
            else:
                self._fetched.append(locked)
        if self._priorities:
            self._priorities.end_fetch()
        self._gather_until = MonoNs(now.mono + (0 if self._ahead else GATHER_MS * MS))
        self._ahead_until = MonoNs(now.mono + AHEAD_MS * MS)
        self._offer_jobs()


def _job_id(job: ShareRecord) -> _JobId:
    """Return what all deliveries of a job have in common. In a truncated or new topic, another job gets its offset."""
    return job.topic, job.partition, job.offset, job.timestamp, job.key, job.value, job.headers


def _digest(job: ShareRecord) -> bytes:
    return sha256(repr(_job_id(job)).encode()).digest()
