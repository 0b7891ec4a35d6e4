"""The work of a tiered partition's leader: it uploads records to the object store, and applies retention there.

Each uploaded object holds an extent, a range of offsets. The partition's list of extents is kept by the shard, the
coordinator of `__remote_extents`. The archiver has one request to the shard in flight at a time:

    open the list ──> compare it with the log ──> upload and append, or trim
          ▲               │ cut                        │ a stale version
          └───────────────┴────────────────────────────┘

A trim drops extents from the start of the list. A cut drops extents from its end, if the leader's log lacks them or
a mirror rewinds the partition.

The list always changes first, and the local files follow. A hold on the log (TIER_HOLD) keeps retention from
deleting the files until an append or a trim is committed, and followers delete only what their leader has deleted.

A fork is a topic that begins with the extents of another topic, its parent. The shard refuses the first open of a
fork's list. The leader then waits until the parent's newest records are uploaded, and has the parent's list copied.
A cluster that was restored from a backup borrows extents: it reads the backup's objects until it has copied them.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from rafka.core.api.update_extents_request import UpdateExtentsRequest
from rafka.core.api.update_extents_response import UpdateExtentsResponse
from rafka.core.config.log import TIER_HOLD
from rafka.core.coordinator.extents.shard import NOT_INHERITED, ExtentOperation
from rafka.core.effects import Unlink
from rafka.core.errors import ErrorCode
from rafka.core.events import Failed
from rafka.core.log.formats.producer_snapshot import snapshot_of
from rafka.core.log.tiered import policy
from rafka.core.machine import Entropy, Outbox, bind
from rafka.core.message.base import replaced
from rafka.core.node.script_pool import ScriptPool
from rafka.core.node.store_check import StoreCheck
from rafka.core.node.tiering.client import ExtentCall, ExtentClient
from rafka.core.node.tiering.damage import DamagedObjects
from rafka.core.node.tiering.eraser import StoreEraser
from rafka.core.node.tiering.pending_trims import OnTrimmed, PendingTrims
from rafka.core.node.tiering.reader import RemoteReader
from rafka.core.node.tiering.rewinds import rewind_boundary
from rafka.core.node.tiering.tails import TailWait
from rafka.core.note_limit import LimitedNote
from rafka.core.record.compression import Codecs
from rafka.core.replication.partition import Partition
from rafka.core.script import Script, run, run_inline, until
from rafka.core.shape import field, mutable, value
from rafka.core.store.extents import Extent, Extents, extents_in
from rafka.core.store.failures import READ_RETRY_NS, backoff_ns
from rafka.core.types import MonoNs, Now

if TYPE_CHECKING:
    from rafka.core.log.tiered.reads import Excerpt

_UploadResult = Extent | str | None
"""The uploaded extent, the reason for a failure, or None if the upload is no longer wanted."""
_FAILURES_REPORTED: Final = 4
"""A warning is logged when this many uploads in a row have failed."""
_TAIL_REPORTED_NS: Final = 10_000_000_000
PRODUCERS_MAX: Final = 20_000
"""The most producers whose state a diskless partition stores with an extent, for its next leader."""


@value
class ArchiveTools:
    """What all archivers of a node share."""

    out: Outbox
    client: ExtentClient
    uploads: ScriptPool
    entropy: Entropy
    codecs: Codecs
    wake: Callable[[Partition, MonoNs], None]
    """Retries a partition's waiting fetches at the given time; 0 means now."""
    store_check: StoreCheck


@value
class UploadLag:
    """How far a partition's uploads are behind. Both fields are 0 unless an upload is due."""

    size_bytes: int = 0
    """The size of the closed segments that wait, and of the active segment if that is due too."""
    age_ms: int = 0
    """For how long the next upload has been due."""


@mutable(repr=False)
class Archiver:
    """Uploads and trims one tiered partition during one leader epoch, and is the `RemoteLog` of its log."""

    partition: Partition
    leader_epoch: int
    tools: ArchiveTools
    reader: RemoteReader
    began_at: int
    """The monotonic time in nanoseconds at which this archiver was created."""
    failures: int = 0
    """The number of uploads in a row that have failed."""
    _last_failure: str = ""
    _list_head: UpdateExtentsResponse | None = None
    """The head of the list (version and offsets) as last committed. None if the list must be opened."""
    end_offset: int = 0
    """The end offset of the list. The next upload begins here or at the local log start, whichever is higher."""
    _call: ExtentCall | None = None
    """The request to the shard that is in flight."""
    eraser: StoreEraser | None = None
    """Set with the first list, if the store may have erased records or the list borrows objects."""
    damaged: DamagedObjects = field(factory=DamagedObjects)
    """What the scrub has found. These objects are uploaded again if the local log still has their records."""
    _parent_wait: TailWait | None = None
    """Set while a fork waits for its parent's newest records to be uploaded."""
    _is_parent_uploaded: bool = False
    """Whether that wait has ended."""
    _wanted_end: int = 0
    """The records below this offset are uploaded without waiting for their segments to close. See `upload`."""
    _allowed_end: int = 0
    """The offset below which a mirror's copy may be uploaded. A failover may still remove the later records."""
    rewind_boundary: int | None = None
    """See `RemoteLog`. Once it is set, the archiver rests until the lower rewind begins a new leader epoch."""
    _is_rewind_checked: bool = False
    """Whether the objects are known to allow the offset of the rewind in progress."""
    _uploaded: Extent | None = None
    """An uploaded extent that has yet to be appended to the list."""
    _has_strays: bool = False
    """Whether a failed put under this version of the list may still take effect.

    Its object can be deleted as garbage only under a later version, so an empty append then raises the version.
    """
    _trims: PendingTrims = field(factory=PendingTrims)
    _due_ms: int | None = None
    """Since when the next upload is known to be due."""
    _retry_at: int = 0
    """The monotonic time in nanoseconds before which a failed upload is not repeated."""
    _is_uploading: bool = False
    """Whether a script of this archiver is in the pool of uploads."""
    _is_moving_start: bool = False
    """Whether the local log's start offset is being changed."""
    _is_closed: bool = False

    @property
    def extents(self) -> Extents:
        """The committed extents."""
        return self.reader.extents

    @property
    def is_current(self) -> bool:
        """Whether this broker still leads the partition in this epoch, and it is still tiered."""
        partition = self.partition
        is_leader = partition.following is None and partition.leader_epoch == self.leader_epoch
        return is_leader and partition.log.config.tiering is not None and not self._is_closed

    @property
    def is_settled(self) -> bool:
        """Whether no change of the list is under way, and the node's store is known to be the cluster's."""
        return self._list_head is not None and self._call is None and not self.tools.store_check.refusal()

    def close(self, now: Now) -> None:
        """Stop all work. An upload in flight becomes garbage."""
        self._is_closed = True
        log = self.partition.log
        if self._call is not None:
            self._call.on_done = None
        if self.eraser is not None:
            self.tools.out.effects.append(Unlink(self.eraser.scratch))
        if self._parent_wait is not None:
            self._parent_wait.on_done = None
        self.tools.out.alarms.clear(self.advance)
        log.attach_remote(None, -1)
        log.move_hold(TIER_HOLD, keep_from=0, compact_to=0)
        self.tools.wake(self.partition, MonoNs(0))
        self._trims.fail_all(ErrorCode.NOT_LEADER_OR_FOLLOWER, now)

    def trim(self, offset: int, timeout_ms: int, on_done: OnTrimmed, now: Now) -> None:
        """Delete the records below an offset from the list, durably, and let the local files follow."""
        self._trims.add(offset, timeout_ms, on_done, now)
        self.advance(now)

    @property
    def erasure_problem(self) -> str:
        """What the erasure of objects waits for, or why it has failed."""
        return "" if self.eraser is None else self.eraser.problem

    def upload(self, offset: int, now: Now) -> int:
        """Upload the stable records below an offset without waiting for their segments to close.

        Returns the offset up to which records will be uploaded. Forks and diskless partitions use this.
        """
        offset = min(offset, self.partition.last_stable_offset)
        if len(self.extents) and offset <= self.partition.log.log_start_offset:
            # After an unclean election the local log can begin after the list's end. No upload fills that gap.
            offset = min(offset, self.end_offset)
        self._wanted_end = max(self._wanted_end, offset)
        self.advance(now)
        return offset

    def allow_uploads(self, offset: int) -> None:
        """See `RemoteLog`."""
        self._allowed_end = offset

    def bytes_after(self, offset: int) -> int:
        """Estimate the size of the records after the extent that has `offset`, including those not uploaded yet."""
        extents = self.extents
        later = max(0, len(extents) - extents.index_of(offset) - 1)
        return extents.size_bytes * later // max(len(extents), 1) + self.local_only_bytes

    @property
    def local_only_bytes(self) -> int:
        """The size of the records that the store lacks."""
        return policy.bytes_from(self.partition.log, self.extents, self.end_offset)

    def lag(self, wall_ms: int) -> UploadLag:
        """Return how far the uploads are behind."""
        log = self.partition.log
        due = self._due_range(wall_ms)
        if due.start == due.stop:
            return UploadLag()
        size_bytes = self.local_only_bytes - (policy.open_bytes(log) if due.stop < log.log_end_offset else 0)
        return UploadLag(max(size_bytes, 0), 0 if self._due_ms is None else max(wall_ms - self._due_ms, 0))

    def problem(self, now: Now) -> str:
        """Return why uploads keep failing, or reads have failed; "" if neither is so."""
        if self._parent_wait is not None and now.mono > self._parent_wait.began_at + _TAIL_REPORTED_NS:
            return f"the fork waits until the leader of {self._parent_wait.parent_name} has uploaded its newest records"
        if self.failures >= _FAILURES_REPORTED and self._due_ms is not None:
            return f"uploads fail, so records stay on the disks: {self._last_failure}"
        if self.extents.borrowed and self.erasure_problem:
            return f"restored records cannot be copied from the backup: {self.erasure_problem}"
        return self.reader.problem(now)

    # ---- the next step -------------------------------------------------------------------------------

    def advance(self, now: Now) -> None:
        """Begin the most urgent step: open the list, adopt it, append, trim, move the local start, or upload."""
        log = self.partition.log
        self._trims.complete(log.remote_start, now)
        self._set_alarm(now)
        if not self.is_current or log.is_offline or self._call is not None or self._is_moving_start:
            return
        if self.rewind_boundary is not None:
            return
        head = self._list_head
        if head is None:
            if self._parent_wait is None:
                self._ask(ExtentOperation.OPEN, bind(self._listed, (None, Extents())))
            return
        if log.remote is None and not self._adopt(head, now):
            return
        if self._uploaded is not None:
            self._ask(ExtentOperation.APPEND, bind(self._changed, self._uploaded), extents=self._uploaded.row)
            return
        list_start = self._wanted_start(now)
        local_start = min(head.start_offset, log.removable_offset, self.partition.high_watermark)
        if list_start > head.start_offset:
            self._ask(ExtentOperation.TRIM, bind(self._start_trimmed, list_start), list_start)
        elif local_start > log.log_start_offset:
            self._is_moving_start = True
            run(log.delete_before(local_start, now), self.tools.out, self._start_moved)
        elif not self._is_uploading and now.mono >= self._retry_at:
            self._upload_next(now)

    def _wanted_start(self, now: Now) -> int:
        """Return the log start offset that retention and the DeleteRecords requests ask for."""
        log = self.partition.log
        committed = self.partition.high_watermark
        expiry_ms = log.out.expiry_clock.time(now)
        expired = policy.expired_offset(log, self.extents, self.end_offset, committed, expiry_ms)
        return max(expired, self._trims.wanted_start(log.remote_start))

    def _set_alarm(self, now: Now) -> None:
        """Have `advance` called at the next retry or timeout."""
        times = [self._retry_at, *self._trims.deadlines()]
        if self.eraser is not None:
            times.append(self.eraser.retry_at)
        future_times = [time_ns for time_ns in times if time_ns > now.mono]
        if future_times and not self._is_closed:
            self.tools.out.alarms.set(self.advance, MonoNs(min(future_times)))

    def _start_moved(self, refusal: ErrorCode | None, now: Now) -> None:
        self._is_moving_start = False
        if refusal is None:
            self.tools.wake(self.partition, MonoNs(0))
            self.advance(now)

    # ---- the list ------------------------------------------------------------------------------------

    def _ask(
        self,
        operation: ExtentOperation,
        on_done: Callable[[UpdateExtentsResponse, Now], None],
        offset: int = 0,
        extents: bytes = b"",
    ) -> None:
        """Send a request about this partition's list to the shard. `extents` is the encoded extent of an append."""
        partition = self.partition
        request = UpdateExtentsRequest(
            operation=operation,
            topic_id=partition.topic_id,
            partition_index=partition.index,
            leader_epoch=self.leader_epoch,
            list_version=0 if self._list_head is None else self._list_head.list_version,
            offset=offset,
            last_epoch=partition.log.epochs.at(offset - 1),
            extents=extents,
        )
        if extents:
            end = extents_in(extents)[0].end_offset
        elif operation is ExtentOperation.TRIM:
            end = offset
        else:
            end = 0
        # A diskless partition's next leader has no log, so the producers' state is stored with the list.
        if partition.log.config.is_diskless and end > self.end_offset:
            request.producers = _newest_producers(partition, end)
        self._call = self.tools.client.ask(ExtentCall(request, bind(self._answered, on_done)))

    def _answered(
        self, on_done: Callable[[UpdateExtentsResponse, Now], None], response: UpdateExtentsResponse, now: Now
    ) -> None:
        self._call = None
        # This is a fork, whose parent's list has not been copied yet.
        if response.error_code == NOT_INHERITED:
            self._inherit(now)
        elif response.error_code:  # a deposed leader tries again only with the node's next check
            self._list_head = self._uploaded = None
        elif self.is_current:
            on_done(response, now)
        if response.error_code != ErrorCode.FENCED_LEADER_EPOCH:
            self.advance(now)

    def _inherit(self, now: Now) -> None:
        """Have the parent's list copied into this fork's, once the parent's newest records are uploaded."""
        if not self.is_current:
            return
        if self._is_parent_uploaded:
            self._ask(ExtentOperation.INHERIT, self._inherited)
        else:
            self._parent_wait = TailWait(
                self.tools.client.brokers, self.partition, now.mono, self._tail_stored
            )
            self._parent_wait.ask(now)

    def _tail_stored(self, now: Now) -> None:
        self._parent_wait = None
        self._is_parent_uploaded = True
        self._inherit(now)

    def _inherited(self, response: UpdateExtentsResponse, now: Now) -> None:
        if response.has_more:
            self._inherit(now)

    def _listed(
        self, so_far: tuple[UpdateExtentsResponse | None, Extents], page: UpdateExtentsResponse, _now: Now
    ) -> None:
        """Take one page of the list. Readers keep the previous list until the last page has come.

        `so_far` has the first page, if this is a later one, and the extents of all earlier pages.
        """
        first_page, extents = so_far
        head = first_page or page
        if page.list_version != head.list_version:
            return
        extents.extend(page.extents)
        if page.has_more:
            last = extents.at(len(extents) - 1).end_offset
            self._ask(ExtentOperation.LIST, bind(self._listed, (head, extents)), last)
            return
        self.reader.extents = extents
        self._has_strays = False
        if self.eraser is None and self._must_rewrite:
            tools = self.reader.cache, self.tools.client
            self.eraser = StoreEraser(
                self.partition, self.leader_epoch, *tools, page.list_version, page.generation
            )
        self._take_head(replaced(page, extents=b""))

    def _changed(self, added: Extent | None, head: UpdateExtentsResponse, _now: Now) -> None:
        """Apply a committed append or trim to the local copy of the list."""
        if added is not None:
            self._uploaded = self._due_ms = None
            if any(extent.end_offset == added.end_offset for extent in self.damaged.listed(self.extents)):
                self.tools.out.note("info", "object replaced", object=added.object_id.name)
            if added.end_offset > self.end_offset:
                self.extents.put(added)
            elif self.extents.spans(added):  # a rewritten extent replaces the one with the same offsets
                self.extents.pop(added.end_offset)
                self.extents.put(added)
        if self._list_head is None or self._list_head.list_version != head.list_version:
            self._has_strays = False
        self._take_head(head)

    def _start_trimmed(self, offset: int, head: UpdateExtentsResponse, now: Now) -> None:
        """Apply a committed trim, and log it if retention has asked for it. DeleteRecords has its own log line."""
        log = self.partition.log
        start = log.remote_start
        if offset > self._trims.wanted_start(start):
            reason = policy.expiry_reason(log, self.extents, offset, log.out.expiry_clock.time(now))
            fields: dict[str, object] = {
                "log": log.directory,
                "offsets": f"{start}-{offset - 1}",
                "reason": reason,
            }
            log.out.note_limited(LimitedNote("records deleted", log.directory, fields), now)
        self._changed(None, head, now)

    def _take_head(self, head: UpdateExtentsResponse) -> None:
        """Apply the list's committed start and end offsets to the log, which may then delete what is uploaded."""
        self._list_head = head
        self.end_offset = head.end_offset
        self.extents.drop_below(head.start_offset)
        log = self.partition.log
        if log.remote is not None:
            # The log may have lost its first records before it was tiered.
            first = self.extents.at(0).start_offset if len(self.extents) else log.log_start_offset
            log.attach_remote(self, max(head.start_offset, first))
            log.move_hold(TIER_HOLD, keep_from=head.end_offset, compact_to=0)
            self.tools.wake(self.partition, MonoNs(0))

    def _adopt(self, head: UpdateExtentsResponse, now: Now) -> bool:
        """Serve the list if the local log continues it, and return True.

        Otherwise begin to make them agree: move an empty log to the list's end, or cut the extents that the log
        lacks.
        """
        partition, log = self.partition, self.partition.log
        rewind = partition.policy.rewind_offset(partition.topic, partition.index)
        # A rewind above the list may still drop the marker of a transaction that an object counts as aborted.
        may_drop_marker = not self._is_rewind_checked and partition.policy.is_recopying(
            partition.topic, partition.index
        )
        if rewind is not None and (rewind < head.end_offset or may_drop_marker):
            self._rewind(rewind, head, now)
            return False
        if head.end_offset and not log.log_end_offset:
            self._is_moving_start = True
            run_inline(
                until(lambda: log.is_offline, log.skip_to(head.end_offset)),
                self.tools.out,
                self._skipped,
                now,
            )
            return False
        if not self._log_continues(head.end_offset, head.last_epoch):
            end = self._common_end(head)
            fields = {"log": log.directory, "from_offset": end, "to_offset": head.end_offset}
            self.tools.out.note(
                "warning", "uploaded records dropped", **fields, reason="the leader's log lacks them"
            )
            self._ask(ExtentOperation.CUT, self._was_cut, end)
            return False
        log.attach_remote(self, head.start_offset)
        self._take_head(head)
        return True

    def _rewind(self, offset: int, head: UpdateExtentsResponse, now: Now) -> None:
        """Find out where the list can be cut for a mirror's rewind to an offset."""
        if not self._is_uploading and now.mono >= self._retry_at:
            self._is_uploading = True
            script = rewind_boundary(self.reader, head.start_offset, offset)
            self.tools.uploads.add(script, bind(self._boundary_found, offset))

    def _boundary_found(self, rewind: int, boundary: int | None, now: Now) -> None:
        self._is_uploading = False
        if not self.is_current or self._list_head is None:
            return
        if boundary is None:
            self._retry_at = now.mono + READ_RETRY_NS
        elif boundary < rewind:
            self.rewind_boundary = boundary
            self.partition.log.attach_remote(self, self._list_head.start_offset)
        else:
            self._is_rewind_checked = True
            if rewind < self._list_head.end_offset:
                self._ask(ExtentOperation.CUT, self._was_cut, rewind)
        self.advance(now)

    def _common_end(self, head: UpdateExtentsResponse) -> int:
        """Return the end of the newest extent that the local log continues, or the lower start if there is none."""
        for index in reversed(range(len(self.extents))):
            extent = self.extents.at(index)
            if self._log_continues(extent.end_offset, extent.last_epoch):
                return extent.end_offset
        return min(head.start_offset, self.partition.log.log_start_offset)

    def _log_continues(self, end_offset: int, epoch: int) -> bool:
        """Return whether the local log has the record before `end_offset` in this epoch, or has deleted that
        offset.
        """
        log = self.partition.log
        if end_offset <= log.log_start_offset:
            return True
        return end_offset <= log.log_end_offset and epoch in (-1, log.epochs.at(end_offset - 1))

    def _was_cut(self, _head: UpdateExtentsResponse, _now: Now) -> None:
        self._list_head = None

    def _skipped(self, has_skipped: bool | None, now: Now) -> None:
        self._is_moving_start = False
        if has_skipped:
            self.partition.skipped()
            # This tells the node that the log's offsets have changed.
            self.tools.out.moved.append(self.partition.log)
            self.advance(now)

    # ---- uploads -------------------------------------------------------------------------------------

    def _due_range(self, wall_ms: int) -> range:
        """Return the offsets of the next upload; an empty range if no upload is due."""
        log = self.partition.log
        stable = self.partition.last_stable_offset
        if log.config.is_mirrored and not log.config.is_restoring:
            stable = min(stable, self._allowed_end)
        start = max(self.end_offset, log.log_start_offset)
        tiering = log.config.tiering
        if log.has_erased_records() or tiering is None:
            return range(start, start)
        wanted_end = min(self._wanted_end, stable)
        if start < wanted_end:
            return range(start, min(wanted_end, policy.segment_end(log, start)))
        return range(start, policy.upload_end(log, tiering, start, stable, wall_ms))

    def _upload_next(self, now: Now) -> None:
        """Begin the upload that is due. Without one, let failed uploads be collected, or replace an object."""
        due = self._due_range(now.wall)
        if due.start < due.stop:
            self._due_ms = self._due_ms or now.wall
            self._start_upload(self._upload(due), self._put)
            return
        self._due_ms = None
        if self._has_strays:
            self._ask(ExtentOperation.APPEND, bind(self._changed, None))
        elif (damaged := self._repairable_extent()) is not None:
            self._start_upload(self._upload_again(damaged), self._put)
        elif self.eraser is not None and self._must_rewrite and now.mono >= self.eraser.retry_at:
            self._start_upload(self._erase(self.eraser), self._erased)

    def _start_upload(
        self, script: Script[_UploadResult], on_done: Callable[[_UploadResult, Now], None]
    ) -> None:
        self._is_uploading = True
        self.tools.uploads.add(until(lambda: not self.is_current, script), on_done)

    @property
    def _must_rewrite(self) -> bool:
        """Whether objects must be copied: to remove the records of erased keys, or because they are a backup's."""
        erasures = self.partition.log.config.erasures
        # `is_stored` becomes true once the partition's objects have no erased record left.
        has_erased = erasures is not None and not erasures.is_stored(self.partition.index)
        return has_erased or self.extents.borrowed > 0

    def _erase(self, eraser: StoreEraser) -> Script[_UploadResult]:
        if self._list_head is None or not self._must_rewrite:
            return None
        if refusal := self.tools.store_check.refusal():  # an erasure would look complete in a wrong store
            eraser.problem = refusal
            return refusal
        return (yield from eraser.step(self.extents, self._list_head, self.tools.entropy.below(1 << 32)))

    def _erased(self, result: _UploadResult, now: Now) -> None:
        assert self.eraser is not None
        self.eraser.stepped(now)
        self._put(result, now)

    def _upload(self, due: range) -> Script[_UploadResult]:
        """Upload a range of offsets as one object."""
        log = self.partition.log
        tools = self.tools
        head = self._list_head
        if refusal := tools.store_check.refusal():
            return refusal
        excerpt = yield from log.excerpt(due.start, due.stop, self.reader.cache.chunk_bytes, tools.codecs)
        if head is None or due.start < max(self.end_offset, log.log_start_offset):
            return None
        if isinstance(excerpt, ErrorCode):
            return f"the log cannot be read: {excerpt.name}"
        return (yield from self._store(excerpt, head))

    def _repairable_extent(self) -> Extent | None:
        """Return an extent whose object is damaged, and whose records are all in a sound local log."""
        log = self.partition.log
        damaged = self.damaged.listed(self.extents)
        if not damaged or log.is_damaged or log.has_erased_records():
            return None
        local = range(log.log_start_offset, self.partition.last_stable_offset + 1)
        return next(
            (extent for extent in damaged if extent.start_offset in local and extent.end_offset in local),
            None,
        )

    def _upload_again(self, damaged: Extent) -> Script[_UploadResult]:
        """Upload the records of a damaged object from the local log."""
        log = self.partition.log
        head = self._list_head
        whole: Excerpt | None = None
        offset = damaged.start_offset
        # The leader that uploaded the object may have rolled its segments at other offsets than this one.
        while whole is None or offset < damaged.end_offset:
            excerpt = yield from log.excerpt(
                offset, damaged.end_offset, self.reader.cache.chunk_bytes, self.tools.codecs
            )
            if isinstance(excerpt, ErrorCode):
                return f"the log cannot be read: {excerpt.name}"
            whole = excerpt if whole is None else whole.joined(excerpt)
            offset = excerpt.end_offset
        if offset != damaged.end_offset:
            return f"no batch of the log ends at offset {damaged.end_offset}"
        return None if head is None else (yield from self._store(whole, head))

    def _store(self, excerpt: "Excerpt", head: UpdateExtentsResponse) -> Script[Extent | str]:
        """Put an excerpt's object into the store. Return its extent, or the reason for a failure."""
        partition = self.partition
        nonce = self.tools.entropy.below(1 << 32)
        extent, put = excerpt.upload(head.home, partition.topic_id, partition.index, head.list_version, nonce)
        answer = yield put
        return answer.text if isinstance(answer, Failed) else extent

    def _put(self, result: _UploadResult, now: Now) -> None:
        """Handle the end of an upload or of an eraser's step."""
        self._is_uploading = False
        if isinstance(result, str):
            self.failures += 1
            self._last_failure = result
            self._has_strays = True
            self._retry_at = now.mono + backoff_ns(self.failures)
            if self.failures == _FAILURES_REPORTED:
                self.tools.out.note(
                    "warning", "upload failed", log=self.partition.log.directory, reason=result
                )
        elif (
            result is not None
            and self._list_head is not None
            and result.version == self._list_head.list_version
        ):
            self.failures = 0
            self._uploaded = result
        self.advance(now)


def _newest_producers(partition: Partition, offset: int) -> bytes:
    """Return a snapshot of the PRODUCERS_MAX most recently active producers, as they were at an offset."""
    states = partition.log.producers.durable(offset)
    last_append_ms = {producer_id: wall_ms for producer_id, (_, _, wall_ms) in states.items()}
    newest_ids = sorted(states, key=lambda producer_id: last_append_ms[producer_id])[-PRODUCERS_MAX:]
    return snapshot_of({producer_id: states[producer_id] for producer_id in newest_ids})
