"""Decides when the tasks' work is committed, commits it, and then writes their state to the disk.

A commit is one Kafka transaction with the tasks' output records, their marks (which carry watermarks downstream), the
changes to their stores as changelog records, and their input offsets. While one transaction is being committed, the
tasks gather the next on top of it. `transactions.py` makes the requests.

A *replica* is this instance's copy of a task. A *script* is a generator that yields requests, which the client runs.
"""

from enum import Enum, auto
from functools import partial
from typing import NamedTuple

from rafka.client.errors import ClientError, Closed
from rafka.client.machine import ClientMachine
from rafka.client.offsets import ConsumedOffsets, Position, TopicPartition
from rafka.client.outputs import Pending
from rafka.client.script import Sleep, Steps
from rafka.core.time_units import MS
from rafka.core.types import MonoNs, Now
from rafka.streams.runtime.engine.environment import TaskEnvironment
from rafka.streams.runtime.engine.membership import StreamsMembership
from rafka.streams.runtime.engine.recovery import RecoveryState
from rafka.streams.runtime.engine.replica import TaskReplica
from rafka.streams.runtime.engine.storage import Changes, StateUpdate
from rafka.streams.runtime.engine.tasks import AssignedTasks
from rafka.streams.runtime.engine.transactions import (
    LogEnds,
    TransactionWriter,
)
from rafka.streams.runtime.engine.undivided import UndividedInput


class CommitPhase(Enum):
    """What the instance's transactional producer is doing."""

    IDLE = auto()
    """A commit may begin."""
    COMMITTING = auto()
    """The tasks in the transaction may go on processing, but stay open until the outcome is known."""
    RENEWING_EPOCH = auto()
    """The producer is getting a new epoch, which ends its earlier transaction. No active task may open yet."""


class _SealedTask(NamedTuple):
    """A task's share of the transaction that is being committed. "Sealed" means that nothing more is added to it."""

    replica: TaskReplica
    offsets: dict[TopicPartition, int]
    changes: dict[TopicPartition, Changes]
    wall_ms: int


class TaskCommitter:
    """The commits of one instance, of which at most one is in flight."""

    def __init__(
        self,
        application: str,
        client: ClientMachine,
        member: StreamsMembership,
        environment: TaskEnvironment,
        tasks: AssignedTasks,
        writer: TransactionWriter,
        recovery: RecoveryState,
    ) -> None:
        self.phase = CommitPhase.IDLE
        self.total = 0
        """The number of successful commits."""
        self._application = application
        self._client = client
        self._member = member
        self._storage = environment.storage
        self._settings = environment.settings
        self._tasks = tasks
        self._writer = writer
        self._recovery = recovery
        self._script: Pending[LogEnds] | None = None
        """The requests of the present phase, unless that is IDLE."""
        self._sealed: list[_SealedTask] = []
        self._next_commit = MonoNs(0)

    @property
    def due(self) -> MonoNs | None:
        """When the next commit begins at the latest, if there is anything to commit."""
        if self.phase is CommitPhase.IDLE and self._tasks.dirty():
            delay_ms = 0 if self._writer.size_bytes else self._settings.state_commit_delay_ms
            return MonoNs(self._next_commit + delay_ms * MS)
        return None

    @property
    def has_requests_in_flight(self) -> bool:
        return self._script is not None and not self._script.is_done

    def committing_tasks(self) -> list[TaskReplica]:
        return [share.replica for share in self._sealed]

    def _open_bytes(self) -> int:
        size_bytes = self._writer.size_bytes
        for replica in self._tasks.replicas.values():
            size_bytes += sum(store.size_bytes for store in replica.stores.values())
        return size_bytes

    def is_full(self) -> bool:
        """Return whether the open transaction has reached its size limit."""
        return self._open_bytes() >= self._settings.transaction_bytes

    def should_commit(self, now: Now, *, is_stopping: bool) -> bool:
        due = self.due
        if due is None:
            return False
        delays_rebalance = any(replica.is_dirty for replica in self._tasks.revoked())
        return due <= now.mono or is_stopping or delays_rebalance or self.is_full()

    def add_output(self, replica: TaskReplica) -> None:
        """Move a task's output records into the open transaction."""
        for (topic, partition), rows in replica.take_output().items():
            self._writer.add(topic, partition, rows)
        if isinstance(replica.merger, UndividedInput):
            has_failed = self._recovery.failures_since_commit > 1
            replica.merger.limit_transaction(self._open_bytes(), has_failed=has_failed)

    def commit(self, now: Now) -> None:
        """Seal the open transaction, and start the script that commits it."""
        self._next_commit = MonoNs(now.mono + self._settings.commit_interval_ms * MS)
        dirty = self._tasks.dirty()
        # Each task's output ends with its marks, so that its watermark is committed with the records before it.
        for replica in dirty:
            for (topic, partition), rows in replica.take_marks(now).items():
                self._writer.add(topic, partition, rows)
        shares = [_SealedTask(replica, *replica.seal(), now.wall) for replica in dirty]
        # `seal` returns no offsets for a task that turns out to have nothing to commit.
        self._sealed = [share for share in shares if share.offsets]
        if not self._sealed:
            return
        for share in self._sealed:
            for (topic, partition), changes in share.changes.items():
                self._writer.add(
                    topic, partition, [(key, value, (), now.wall) for key, value in changes.items()]
                )
        # The group checks the offsets against a member epoch. For each task, `epochs` has the last member epoch in
        # which the task was assigned here, and the commit must not name a later one than that for any of its tasks.
        member_epoch = min(
            self._member.epochs[share.replica.plan.id, share.replica.partition] for share in self._sealed
        )
        consumed = partial(self._consumed, self._sealed, member_epoch)
        limit_ms = self._settings.transaction_timeout_ms + self._client.settings.request_timeout_ms
        self._script = self._client.scripts.run(self._writer.commit(consumed), now, "the commit", limit_ms)
        self.phase = CommitPhase.COMMITTING

    def _consumed(self, sealed: list[_SealedTask], member_epoch: int, ends: LogEnds) -> ConsumedOffsets:
        """Return the input offsets to commit, with metadata that says where the transaction's changelog records
        end.
        """
        offsets = {
            partition: Position(offset) for share in sealed for partition, offset in share.offsets.items()
        }
        metadata = {
            partition: text for share in sealed for partition, text in share.replica.metadata(ends).items()
        }
        return ConsumedOffsets(
            self._application, offsets, member_epoch, self._member.member_id, metadata=metadata
        )

    def roll_back(self, now: Now) -> None:
        """Begin the requested recovery: close the active tasks and get a new producer epoch. They reopen after that."""
        reason = self._recovery.begin()
        if self._script is not None:
            self._client.scripts.stop(self._script, Closed(reason))
        self._tasks.close_active()
        self._sealed = []
        renewal = self._after_backoff(self._writer.restart())
        self._script = self._client.scripts.run(renewal, now, "getting a producer epoch")
        self.phase = CommitPhase.RENEWING_EPOCH

    def _after_backoff(self, steps: Steps[LogEnds]) -> Steps[LogEnds]:
        failures = self._recovery.failures_since_commit
        if failures > 1:
            # Without a fixed time, `Sleep` waits for the backoff that belongs to this number of failures.
            yield Sleep(None, failures)
        return (yield from steps)

    def take_result(self, now: Now) -> None:
        """End the phase if its requests are done. Raises the ClientError that no recovery can overcome."""
        script = self._script
        if script is None or not script.is_done:
            return
        was_committing = self.phase is CommitPhase.COMMITTING
        sealed = self._sealed
        self.phase = CommitPhase.IDLE
        self._script = None
        self._sealed = []
        try:
            ends = script.result()
        except ClientError as error:
            if self._recovery.request_for(error, now):
                return
            if was_committing:
                self._recovery.request("")  # aborts the transaction, for which readers would wait
            raise
        self._write_state(sealed, ends)
        if was_committing:
            self.total += 1
            self._recovery.record_commit()

    def _write_state(self, sealed: list[_SealedTask], ends: LogEnds) -> None:
        updates = []
        for share in sealed:
            for changelog, changes in share.changes.items():
                # Produce does not return the epoch. If the metadata is stale, the copy is built again.
                leader_epoch = self._client.cluster.topology.epoch(*changelog)
                checkpoint = self._storage.checkpoints[changelog]._replace(
                    offset=ends[changelog], wall_ms=share.wall_ms, leader_epoch=leader_epoch
                )
                updates.append(StateUpdate(changelog, changes, checkpoint))
        self._storage.write(updates)
        for share in sealed:
            share.replica.committed = share.offsets
            share.replica.has_committed_output = True
            # Records that wait for an async call are past the committed offsets, but still count as the task's lag.
            share.replica.committed_calls = share.replica.sealed_calls
            for changelog in share.changes:
                share.replica.stores[changelog].forget_sealed()
