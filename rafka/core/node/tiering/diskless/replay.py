"""Rebuilds the local log of a diskless partition from the object store, before this broker becomes its leader.

As in any tiered partition, a diskless partition's older records are in *extents*: objects that each have a range of
its offsets. Its newest records, the *tail*, are in *bundles*: objects that have one *piece* of each of many
partitions. A coordinator, the *shard* of `__remote_extents`, keeps each partition's *list* of both.

Opening the list fences the former leader, so the tail that is read afterwards has every acknowledged record.
Whatever the local files had is dropped, because it may never have been committed. The partition follows no leader
meanwhile. `ReplayStep` lists the steps, and `bundle_reader.py` reads the pieces.
"""

from collections import deque
from collections.abc import Callable
from enum import Enum
from typing import Final

from rafka.core.api.update_extents_request import UpdateExtentsRequest
from rafka.core.api.update_extents_response import UpdateExtentsResponse
from rafka.core.config.log import TIER_HOLD
from rafka.core.config.setting import INT64_MAX
from rafka.core.coordinator.extents.shard import ExtentOperation
from rafka.core.errors import ErrorCode
from rafka.core.log.formats.producer_snapshot import snapshot_of, states_in
from rafka.core.log.log import ON_LOOP_BYTES
from rafka.core.log.producers import Producers
from rafka.core.machine import bind
from rafka.core.node.context import NodeContext
from rafka.core.node.tiering.client import ExtentCall, ExtentClient
from rafka.core.record.batch import Batch, Header
from rafka.core.replication.partition import Partition
from rafka.core.script import run, run_inline
from rafka.core.shape import field, mutable
from rafka.core.store.bundles import BundlePiece, pieces_in
from rafka.core.store.failures import backoff_ns
from rafka.core.types import MonoNs, Now

SETTLE_NS: Final = 20_000_000
"""How often a log that is about to be emptied is asked whether its writes have ended."""
FAILURES_REPORTED: Final = 4
"""After this many failures in a row a warning is logged, and the pause grows no further."""


class ReplayStep(Enum):
    """The steps of a replay, in their order."""

    OPEN_LIST = 0
    """Open the partition's list at the shard, which fences the former leader."""
    LIST_TAIL = 1
    """Ask the shard for the first page of the tail's pieces."""
    EMPTY_LOG = 2
    """Drop the local log, and restart it at the first piece."""
    APPEND_PIECES = 3
    """Wait while the `BundleReader` reads the page's pieces, and passes them to `append`."""
    LIST_MORE = 4
    """Ask for the next page, which leads back to APPEND_PIECES."""
    START_OVER = 5
    """Go back to OPEN_LIST. This step is skipped if the log ends where the committed records do."""
    RAISE_START = 6
    """Raise the log start offset to the list's."""
    COMPLETE = 7


@mutable(repr=False)
class TailReplay:
    """The rebuilding of one log, for one leader epoch.

    The service (`service.py`) calls `advance`, which begins the current `step` and sets `is_busy`. The step's callback
    records the result, clears `is_busy`, and asks for the next call through `on_changed`. After a failure the replay
    pauses, and then repeats the step (`failed`) or all steps (`begin_anew`).
    """

    node: NodeContext
    client: ExtentClient
    partition: Partition
    leader_epoch: int
    began_at: int
    """The monotonic time of the start, in nanoseconds."""
    on_changed: Callable[[Partition], None]
    """Asks the service to call `advance` soon."""
    tail: UpdateExtentsResponse | None = None
    """The shard's last page of the tail, without its pieces. None until the first page has come."""
    pieces: deque[BundlePiece] = field(factory=deque)
    """The pieces of that page that have yet to be appended."""
    is_busy: bool = False
    """Whether the step waits for the shard, for the disk, or for the `BundleReader`'s current round of reads."""
    problem: str = ""
    """The reason of the last failure; empty once a piece has been appended since."""
    _version: int = -1
    """The version of the list; -1 until the list has been opened."""
    _is_emptied: bool = False
    """Whether the old local log has been dropped, so that pieces may be appended."""
    _call: ExtentCall | None = None
    """The request to the shard that is in flight."""
    _failures: int = 0
    """The number of failures since a piece was last appended."""
    _retry_at: int = 0
    """The monotonic time at which the pause after a failure ends."""
    _is_closed: bool = False

    @property
    def step(self) -> ReplayStep:
        """The first step whose result is missing. It is not stored, because it also depends on the log's offsets."""
        log, tail = self.partition.log, self.tail
        if self._version < 0:
            return ReplayStep.OPEN_LIST
        if tail is None:
            return ReplayStep.LIST_TAIL
        if not self._is_emptied:
            return ReplayStep.EMPTY_LOG
        if self.pieces:
            return ReplayStep.APPEND_PIECES
        if tail.has_more:
            return ReplayStep.LIST_MORE
        if log.log_end_offset != tail.wanted_offset:  # the end of the committed records
            return ReplayStep.START_OVER
        return ReplayStep.RAISE_START if log.log_start_offset < tail.start_offset else ReplayStep.COMPLETE

    @property
    def is_current(self) -> bool:
        """Whether the partition still waits for this replay."""
        partition, log = self.partition, self.partition.log
        is_sound = not (log.is_offline or log.is_damaged) and self.node.partitions.of_log(log) is partition
        return is_sound and partition.leader_epoch == self.leader_epoch and not self._is_closed

    @property
    def is_failing(self) -> bool:
        """Whether several steps in a row have failed."""
        return self._failures >= FAILURES_REPORTED

    def close(self) -> None:
        """Stop all work."""
        self._is_closed = True
        if self._call is not None:
            self._call.on_done = None

    def wants_pieces(self, now: Now) -> bool:
        """Return whether the log waits for the reader's next round."""
        log = self.partition.log
        if self.step is not ReplayStep.APPEND_PIECES:
            return False
        is_ready = log.durable_offset == log.log_end_offset and log.refuses(now) is None
        return is_ready and self.is_current and now.mono >= self._retry_at

    @property
    def is_writing(self) -> bool:
        """Whether the replay waits only for its log to be synced.

        The reader fetches each bundle once for all replays that are ready. It waits for this replay, for which it
        would otherwise have to fetch the same bundles again.
        """
        log = self.partition.log
        is_behind = log.durable_offset < log.log_end_offset and log.failed is None
        return is_behind and self.step is ReplayStep.APPEND_PIECES and self.is_current

    def advance(self, now: Now) -> bool:
        """Begin the current step, unless the replay has to wait. Return whether the log is complete."""
        log, step = self.partition.log, self.step
        if self.is_busy:
            return False
        if now.mono < self._retry_at:
            self._wake_at(self._retry_at)
        elif step is ReplayStep.OPEN_LIST:
            # With this offset, the response has the list's version but none of its extents.
            self._ask(ExtentOperation.OPEN, INT64_MAX, self._opened)
        elif step is ReplayStep.LIST_TAIL:
            self._ask(ExtentOperation.TAIL, 0, self._listed)
        elif log.refuses(now) is not None or log.durable_offset < log.log_end_offset:
            # The remaining steps need a log that accepts writes and has synced all of its records.
            self._wake_at(now.mono + SETTLE_NS * (1 if log.failed is None else 10))
        elif step is ReplayStep.EMPTY_LOG:
            self._empty(now)
        elif step is ReplayStep.LIST_MORE:
            self._ask(ExtentOperation.TAIL, log.log_end_offset, self._listed)
        elif step is ReplayStep.START_OVER:
            self.begin_anew("the disk has not taken the records", now)
        elif step is ReplayStep.RAISE_START:
            self._raise_start(now)
        else:
            return step is ReplayStep.COMPLETE  # in APPEND_PIECES, the reader does the work
        return False

    def failed(self, reason: str, now: Now) -> None:
        """Pause, and then repeat the step."""
        self._failures += 1
        if self._failures == FAILURES_REPORTED:
            self.node.out.note("warning", "log not rebuilt", log=self.partition.log.directory, reason=reason)
        self.problem = reason
        self._retry_at = now.mono + backoff_ns(min(self._failures, FAILURES_REPORTED))
        self._wake_at(self._retry_at)

    def begin_anew(self, reason: str, now: Now) -> None:
        """Pause, and then repeat all steps."""
        self._version = -1
        self.tail = None
        self._is_emptied = False
        self.pieces.clear()
        self.failed(reason, now)

    def _wake_at(self, time_ns: int) -> None:
        self.node.out.alarms.set(self._wake, MonoNs(time_ns))

    def _wake(self, _now: Now) -> None:
        self.on_changed(self.partition)

    # ---- the shard -----------------------------------------------------------------------------------

    def _ask(
        self, operation: ExtentOperation, offset: int, take: Callable[[UpdateExtentsResponse], None]
    ) -> None:
        """Send a request to the shard. `take` gets the response if it has no error."""
        request = UpdateExtentsRequest(
            operation=operation,
            topic_id=self.partition.topic_id,
            partition_index=self.partition.index,
            leader_epoch=self.leader_epoch,
            list_version=self._version,
            offset=offset,
        )
        self.is_busy = True
        self._call = self.client.ask(ExtentCall(request, bind(self._answered, take)))

    def _answered(
        self, take: Callable[[UpdateExtentsResponse], None], response: UpdateExtentsResponse, now: Now
    ) -> None:
        self.is_busy = False
        self._call = None
        if response.error_code:
            self.begin_anew("another broker has taken the partition over", now)
        else:
            take(response)
            self.on_changed(self.partition)

    def _opened(self, response: UpdateExtentsResponse) -> None:
        self._version = response.list_version

    def _listed(self, response: UpdateExtentsResponse) -> None:
        self.tail = response
        self.pieces = deque(pieces_in(response.extents))
        response.extents = b""

    # ---- the log -------------------------------------------------------------------------------------

    def _empty(self, now: Now) -> None:
        """Drop the local log, and restart it at the first piece with the stored state of the producers.

        That state was saved at the end of the extents. The first piece may begin earlier, so it is rolled back to
        there.
        """
        log, tail = self.partition.log, self.tail
        assert tail is not None
        start = self.pieces[0].start_offset if self.pieces else tail.end_offset
        has_pending_writes = bool(log.head.queue or log.head.in_flight)
        # The broker's shared write-ahead journal must also have dropped this log's batches.
        if has_pending_writes or log.is_truncating or not log.leave_journal():
            self._wake_at(now.mono + SETTLE_NS)
            return
        self.is_busy = True
        if start or log.log_end_offset:
            producers = Producers()
            producers.load(states_in(tail.producers) or {})
            script = log.restart_at(start, producers=snapshot_of(producers.durable(start)))
            run_inline(script, self.node.out, self._emptied, now)
        else:
            self._emptied(None, now)

    def _emptied(self, refusal: ErrorCode | None, now: Now) -> None:
        self.is_busy = False
        self._is_emptied = refusal is None
        if self.partition.following is not None:
            self.partition.following.restarted()
        self.node.out.alarms.set(self._resume, now.mono)

    def _resume(self, now: Now) -> None:
        """Apply a change of role that may have waited for the truncation, and continue."""
        self.partition.policy.takeover_changed(self.partition.log, now)
        self.on_changed(self.partition)

    def append(self, data: memoryview, now: Now) -> tuple[int, int]:
        """Append the first batches of a checked piece; return their size and number, or zeros after a failure."""
        log = self.partition.log
        batches: list[Batch] = []
        size_bytes = 0
        while size_bytes < min(len(data), ON_LOOP_BYTES):
            header = Header(data, size_bytes)
            batches.append((data[size_bytes : size_bytes + header.size_bytes], header))
            size_bytes += header.size_bytes
        _, first_header = batches[0]
        if log.refuses(now) is not None or first_header.base_offset != log.log_end_offset:
            self.begin_anew("the disk has not taken the records", now)
            return 0, 0
        log.append_as_follower(batches, now)
        self.node.partitions.schedule_flush(self.partition)
        self._failures = 0
        self.problem = ""
        return size_bytes, len(batches)

    def _raise_start(self, now: Now) -> None:
        """Delete the records before the list's start offset, which the first pieces may have brought back."""
        assert self.tail is not None
        log, start_offset = self.partition.log, self.tail.start_offset
        self.is_busy = True
        # TIER_HOLD keeps a log from deleting records that are not uploaded yet, and would prevent this deletion.
        log.move_hold(TIER_HOLD, keep_from=start_offset, compact_to=0)
        run(log.delete_before(start_offset, now), self.node.out, self._start_raised)

    def _start_raised(self, refusal: ErrorCode | None, now: Now) -> None:
        self.is_busy = False
        if self.partition.log.remote is None:
            # No archiver manages the hold yet, so restore it. From offset 0, it keeps all local records.
            self.partition.log.move_hold(TIER_HOLD, keep_from=0, compact_to=0)
        if refusal is not None:
            self.failed("the disk has not taken the log's start", now)
        self.on_changed(self.partition)
