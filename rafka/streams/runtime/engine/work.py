"""Chooses the next piece of work for an instance's tasks, and watches it while the driver runs it.

A piece of work is either a number of records or the wall-clock punctuations. It calls the user's functions, which may
take any time, so the driver runs it outside its lock. Until it has ended, only the work may touch the tasks.
"""

from collections.abc import Callable
from functools import partial

from rafka.core.errors import RafkaError
from rafka.core.time_units import MS
from rafka.core.types import MonoNs, Now
from rafka.serdes.errors import RegistryUnavailable
from rafka.streams.errors import ProcessingFailed
from rafka.streams.operators.batch_limit import BATCH_BYTES
from rafka.streams.runtime.engine.alignment import TaskAlignment
from rafka.streams.runtime.engine.commits import CommitPhase, TaskCommitter
from rafka.streams.runtime.engine.merging import InputMerger
from rafka.streams.runtime.engine.pacing import SLOW_NS, TurnPacing
from rafka.streams.runtime.engine.recovery import RecoveryState
from rafka.streams.runtime.engine.replica import TaskReplica
from rafka.streams.runtime.engine.tasks import AssignedTasks


class WorkScheduler:
    """The scheduler of one instance's processing. At most one piece of work runs at a time."""

    def __init__(
        self,
        tasks: AssignedTasks,
        committer: TaskCommitter,
        recovery: RecoveryState,
        alignment: TaskAlignment,
        pacing: TurnPacing,
        punctuation_interval_ms: int,
    ) -> None:
        self.work: Callable[[], None] | None = None
        """The piece of work between `hand_out` and `end`."""
        self.began = MonoNs(0)
        self.is_hurried = False
        """Whether the work was told to return after its current record."""
        self.processed = 0
        """The number of records in all pieces so far."""
        self.work_ns = 0
        """The time that all pieces have taken."""
        self._tasks = tasks
        self._committer = committer
        self._recovery = recovery
        self._alignment = alignment
        self._pacing = pacing
        self._punctuation_interval_ms = punctuation_interval_ms
        self._punctuation_due = MonoNs(0)
        self._outcome: int | Exception | None = None

    def deadlines(self) -> list[MonoNs | None]:
        """Return the times at which there may be new work without a new record."""
        deadlines = [self._alignment.due]
        if self._may_process() and _with_punctuations(self._tasks.running()):
            deadlines.append(self._punctuation_due)
        return deadlines

    def hand_out(self, now: Now) -> None:
        """Set `work`, unless no task may process now."""
        running = self._tasks.running()
        # Alignment asks the group how far other instances are. It stops asking unless `align` is reached below.
        self._alignment.rest()
        if not running or self._recovery.is_needed or not self._may_process():
            return
        mergers = {
            (replica.plan.id, replica.partition): replica.merger
            for replica in running
            if isinstance(replica.merger, InputMerger)
        }
        # Give each merger the current time, and then pause the tasks that are too far ahead in event time.
        for replica in running:
            assert replica.merger is not None
            replica.merger.observe(now)
        self._alignment.align(mergers, now)
        self.work = partial(self._perform, self._next_piece(running, now))
        refused_rows = self._recovery.refused_rows(now)
        for replica in running:
            assert replica.task is not None
            replica.task.avoid(refused_rows)
        self.begin(now)

    def begin(self, now: Now) -> None:
        """Count the time of `work` from now."""
        for replica in self._tasks.replicas.values():
            if replica.task is not None:
                replica.task.pause(is_paused=False)
        self.is_hurried = False
        self.began = now.mono

    def hurry_if_slow(self, now: Now) -> None:
        """Ask work that has taken long to return after its current record."""
        if self.is_hurried or now.mono - self.began < SLOW_NS:
            return
        self.is_hurried = True
        for replica in self._tasks.replicas.values():
            if replica.task is not None:
                replica.task.pause()

    def end(self, now: Now, taken_ns: int) -> int | Exception | None:
        """Account for work that has returned, and return its number of records, its error, or None for punctuations."""
        self.work = None
        self.work_ns += taken_ns
        if self._outcome is None:
            self._pacing.end_punctuations(now, taken_ns)
        elif isinstance(self._outcome, int):
            self._pacing.end_records(self._outcome, taken_ns)
            self.processed += self._outcome
        return self._outcome

    def _may_process(self) -> bool:
        """Return whether records may be processed now.

        During a commit they may only if the next transaction has room, the user's functions are fast, and there was
        no recovery since the last commit. A slow function could hold up the commit, and may have made the last one
        fail.
        """
        if self._committer.phase is CommitPhase.IDLE:
            return True
        return not (self._pacing.is_slow or self._recovery.failures_since_commit or self._committer.is_full())

    def _next_piece(self, running: list[TaskReplica], now: Now) -> Callable[[], int | None]:
        punctuated = _with_punctuations(running)
        if punctuated and self._punctuation_due <= now.mono and self._pacing.may_punctuate(now):
            self._punctuation_due = MonoNs(now.mono + self._punctuation_interval_ms * MS)
            return partial(_punctuate, punctuated)
        return partial(_process, self._pacing.in_turn(running), self._pacing.budget)

    def _perform(self, piece: Callable[[], int | None]) -> None:
        """Run a piece of work, and keep its result or its error for `end`."""
        try:
            self._outcome = piece()
        except (RegistryUnavailable, ProcessingFailed, RafkaError) as error:
            self._outcome = error


def _with_punctuations(replicas: list[TaskReplica]) -> list[TaskReplica]:
    return [replica for replica in replicas if replica.task and replica.task.wants_ticks]


def _process(replicas: list[TaskReplica], budget: int) -> int:
    """Let tasks process records in turn. Their output is encoded only afterwards, so that of batches is limited."""
    processed = 0
    output_bytes = 0
    for replica in replicas:
        if processed < budget and output_bytes < BATCH_BYTES:
            processed += replica.process(budget - processed)
            if replica.task and (batch_limit := replica.task.batch_limit):
                output_bytes += batch_limit.last_output_bytes
    return processed


def _punctuate(replicas: list[TaskReplica]) -> None:
    for replica in replicas:
        assert replica.task is not None
        assert replica.merger is not None
        if (wall_ms := replica.merger.wall_ms()) is not None:
            replica.task.tick(wall_ms)
            replica.is_touched = True
