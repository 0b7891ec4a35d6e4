"""The shutdown of a node: accept no more requests, write and sync everything, then Stop.

Parked fetches are answered with the available data. Appends in flight are committed or fail as usual, and are answered;
the journal is removed; then the logs are closed, a few at a time. Finally their ends are recorded
(`restart/end_recorder.py`), and a cluster broker writes its clean-shutdown file (`restart/clean_shutdown.py`). Work
that exceeds GRACE_NS is left to the next start's recovery: no acknowledged record depends on a clean shutdown.

The journal is a write-ahead log for all partitions. It is needed only until their own files are synced.
"""

from collections.abc import Callable

from rafka.core.effects import Stop
from rafka.core.errors import StorageError
from rafka.core.log.log import Log
from rafka.core.machine import Outbox
from rafka.core.node.datapath.fetch import FetchHandler
from rafka.core.node.hooks import Hooks
from rafka.core.node.partitions import Partitions
from rafka.core.node.requests.controller import ControllerRuntime
from rafka.core.node.restart.clean_shutdown import NO_EPOCH, write_clean_shutdown
from rafka.core.node.restart.end_recorder import EndRecorder
from rafka.core.node.restart.epochs import LeaderEpochs
from rafka.core.node.script_pool import ScriptPool
from rafka.core.script import Script
from rafka.core.shape import field, mutable
from rafka.core.types import MonoNs, Now

LOGS_AT_ONCE = 64
GRACE_NS = 10_000_000_000


@mutable(repr=False)
class Shutdown:
    """The shutdown of one node. It runs from `begin` until it emits Stop(0).

    If the start-up has failed, that has emitted its own Stop, whose exit code stands.
    """

    out: Outbox
    partitions: Partitions
    control: ControllerRuntime
    fetches: FetchHandler
    epochs: LeaderEpochs
    ends: EndRecorder
    hooks: Hooks
    has_start_failed: Callable[[], bool]
    has_begun: bool = False
    _is_drained: bool = False
    """Whether all services have written what they must before the logs close."""
    _broker_epoch: int = NO_EPOCH
    """The epoch for the clean-shutdown file; NO_EPOCH writes none."""
    _has_marker: bool = False
    """Whether the write of the log ends and of the clean-shutdown file has begun."""
    _is_closing: bool = False
    _has_stopped: bool = False
    _until: MonoNs = MonoNs(0)
    """The end of the grace period."""
    _pool: ScriptPool = field(init=False)

    def __attrs_post_init__(self) -> None:
        self._pool = ScriptPool(self.out, LOGS_AT_ONCE)

    def begin(self, signal: str, broker_epoch: int, now: Now) -> None:
        """Start the shutdown; a second call stops at once. `broker_epoch` is NO_EPOCH except for a broker of a
        cluster.
        """
        if self.has_begun:
            self._stop()
            return
        self.has_begun = True
        self._broker_epoch = broker_epoch
        self._until = MonoNs(now.mono + GRACE_NS)
        self.out.note("info", "stopping", signal=signal)
        self.out.alarms.set(self._wake, self._until)
        self.epochs.end()
        if self.partitions.journal is not None:
            self.partitions.journal.close()
        self.fetches.answer_all(now)
        self.control.quorum.end(now)

    def _finished(self, _result: None, _now: Now) -> None:
        if self._pool.is_idle:
            self.out.alarms.set(self._wake, MonoNs(0))  # no event may come to cause another turn

    def _wake(self, _now: Now) -> None:
        """Cause a turn: the node ticks a shutdown in each."""

    def tick(self, now: Now) -> None:
        """Close the logs once nothing is in flight, and stop once they are closed."""
        if self._has_stopped:
            return
        # A list, not a generator, so that every hook is called even after one has returned False.
        self._is_drained = self._is_drained or False not in [hook(now) for hook in self.hooks.on_drain]
        if now.mono >= self._until:  # a service may be waiting for a disk that hangs
            self._stop()
            return
        if not self._is_drained:
            return
        if not self._is_closing and self._may_close():
            self._is_closing = True
            for log in self._logs():
                if log.segment_count:
                    self._pool.add(log.close(), self._finished)
        if self._is_closing and self._pool.is_idle:
            if self._has_marker:
                self._stop()
            else:
                self._has_marker = True
                self._pool.add(self._write_markers(now), self._finished)

    def _may_close(self) -> bool:
        journal = self.partitions.journal
        if journal is not None and journal.is_active:
            return False
        return self.control.quorum.is_settled and all(map(_is_settled, self._logs()))

    def _write_markers(self, now: Now) -> Script[None]:
        is_clean = all(log.is_synced for log in self._logs())
        if is_clean:
            self.epochs.note_clean_shutdown()
        yield from self._attempt(self.ends.finish(now))
        if is_clean and self._broker_epoch != NO_EPOCH:
            yield from self._attempt(write_clean_shutdown(self._broker_epoch))

    def _attempt(self, write: Script[None]) -> Script[None]:
        try:
            yield from write
        except StorageError as error:
            self.out.note("warning", "end not noted", reason=str(error))

    def _logs(self) -> list[Log]:
        return [self.control.partition.log, *(partition.log for partition in self.partitions)]

    def _stop(self) -> None:
        if not self._has_stopped and not self.has_start_failed():
            self._has_stopped = True
            self.out.note("info", "stopped")
            self.out.effects.append(Stop(0))


def _is_settled(log: Log) -> bool:
    """Whether the log can be closed: it is offline, or durable and not being truncated."""
    return log.is_offline or (log.durable_offset == log.log_end_offset and not log.is_truncating)
