"""Copies one partition from a mirror's source cluster: its leader here appends the source's batches unchanged.

The leader fetches as a consumer, so it gets only what the source has committed. Each fetch carries the epoch of the
last copied record, and the source answers whether the logs have diverged (KIP-595). If they have, copying stops,
because only an operator may decide to lose committed records. The next fetch is sent while the last response is
being replicated in this cluster, but no further one.

Equal epochs do not prove equal records, so a `HistoryCheck` compares batches after each interruption and each new
leader epoch of the source. A check also follows a response that names an older epoch which reaches this log's end,
because the source may have forgotten the later epochs.

The log start offset follows the source's. If the source's start is beyond this log's end, the copier skips ahead by
appending a marker that resets the producers (`marker.py`) at the last missing offset. The marker reaches the
followers like any batch, and is then deleted with everything before it. An empty log has no epoch to ask about, so
if the source has records before it, the copier reports them: they may belong to another history.

Findings that must outlast this leader are reported to the controller as facts (`MirrorFact`). A fact is "recorded"
once the metadata image shows it.
"""

from collections.abc import Callable
from typing import Final

from rafka.core.api.fetch_response import PartitionData
from rafka.core.errors import CorruptRecord, ErrorCode
from rafka.core.log.segment import RELATIVE_OFFSET_MAX
from rafka.core.metadata.mirrors.model import MirrorFact, fact
from rafka.core.node.context import NodeContext
from rafka.core.node.mirrors.history_check import HistoryCheck, HistoryFinding
from rafka.core.node.mirrors.reports import FactReporter
from rafka.core.record.batch import HEADER_BYTES, Batch, Header, check, patch, size_at
from rafka.core.record.marker import PRODUCER_RESET, build_marker
from rafka.core.replication.follower import NO_EPOCH
from rafka.core.replication.partition import NO_NODE, Partition
from rafka.core.script import run
from rafka.core.shape import mutable
from rafka.core.time_units import MS
from rafka.core.types import Buffer, Now, Uuid

BACKOFF_NS: Final = 200_000_000
BATCH_BYTES: Final = 16 << 10
"""Every this many bytes of a batch count as one more batch against the budget of `step`."""
_NOTHING: Final = b""


@mutable(repr=False)
class PartitionCopier:
    """The state of copying one mirrored partition, for as long as this broker leads it.

    A `SourceFetcher` calls `position` for each fetch and `received` with the response. The `MirrorLink` calls
    `step`, which appends. No single field holds the state; these fields express it:

     state         expressed by                    ends when
     ------------  ------------------------------  -----------------------------------------------------
     fetching      `is_ready`                      a response leads to one of the states below
     checking      `_check` is not None            the `HistoryCheck` has a result, or no longer applies
     skipping      `_skip_to` > log end offset     markers have moved the log end to `_skip_to`
     appending     `_unread` is not empty          `step` has appended or dropped all fetched batches
     replicating   high watermark < `_awaited`     the response before the last one is committed here
     backing off   now < `retry_at`                that time has come; `problem` usually has the reason
     diverged      `_parted` >= 0                  the fact is recorded, and the link drops this copier

    States can overlap. A copier that is checking or has diverged still fetches, but appends nothing. Moving the log
    start offset (`_is_trimming`) runs beside all states.
    """

    node: NodeContext
    partition: Partition
    source_id: Uuid
    """The id of the topic at the source."""
    reporter: FactReporter
    wake: Callable[["PartitionCopier"], None]
    """Asks the link to call `step`."""
    caught_up_ns: int
    """The last time at which everything that the source had was also committed here. The lag is measured from it."""
    rewound_to: int = -1
    """The offset to which a rewind has truncated the log after comparing the histories, or -1 without a rewind."""
    is_new: bool = True
    """Whether copying has yet to begin, so that starting at the source's log start offset is no loss."""
    leader_id: int = NO_NODE
    """The partition's leader at the source."""
    leader_epoch: int = NO_EPOCH
    """The partition's leader epoch at the source."""
    source_start: int = 0
    """The highest log start offset that the source has shown."""
    source_end: int = -1
    """The source's high watermark in its last response, or -1 before the first."""
    problem: str = ""
    """Why copying is held up, as DescribeMirrors shows it. Empty if it is not."""
    retry_at: int = 0
    """The monotonic time in nanoseconds before which the partition is not fetched."""
    appended_ns: int = 0
    """The monotonic time of the last append."""
    _whole_ns: int | None = None
    """The source wrote every tombstone that this log still needs after this time. None if no such time is known."""
    _thinned_to: int = 0
    """The end of the offsets that have been reported as `MirrorFact.THINNED`."""
    _revived_to: int = 0
    """The end of the offsets that the source was found to have before this log's start (`MirrorFact.REVIVED`)."""
    _is_trimming: bool = False
    """Whether a deletion of the records before `source_start` is in progress."""
    _trim_at: int = 0
    """The monotonic time in nanoseconds before which a refused deletion is not tried again."""
    _unread: memoryview | bytes = _NOTHING
    """The fetched batches that have not been appended yet."""
    _end: int = 0
    """The log end offset that the fetch in flight, or `_unread`, continues from.

    A full disk may truncate the log meanwhile. The log end then differs, and the fetched batches are dropped.
    """
    _awaited: int = 0
    """The offset that must be committed before the next fetch."""
    _skip_to: int = 0
    """If this is beyond the log end, the offsets in between are skipped with markers before anything is appended."""
    _check: HistoryCheck | None = None
    _asked_epoch: int = NO_EPOCH
    """The source's leader epoch in the last fetch."""
    _checked_epoch: int | None = None
    """The source's leader epoch in the last check; None after an interruption."""
    _begun_epoch: int | None = None
    """The source's leader epoch in the fetch that began `_check`; None after an interruption.

    That fetch was the last one in which the source compared epochs.
    """
    _parted: int = -1
    """The offset at which the logs diverge, or -1. It is kept because a later response may no longer show it."""
    _is_parting_logged: bool = False
    _goal: tuple[int, int] | None = None
    """A high watermark of the source that is not committed here yet, and the time at which it was seen."""

    def __attrs_post_init__(self) -> None:
        log = self.partition.log
        log.epochs.truncate(log.log_end_offset)  # an epoch without records is this cluster's own
        self.is_new = self.is_new and log.log_end_offset == 0

    # ---- fetching ------------------------------------------------------------------------------------

    def is_ready(self, now: Now) -> bool:
        """Whether the partition may be in a fetch."""
        partition = self.partition
        return (
            not self._unread
            and partition.high_watermark >= min(self._awaited, partition.log.log_end_offset)
            and now.mono >= self.retry_at
            and partition.following is None
            and not self.is_checking
        )

    @property
    def is_checking(self) -> bool:
        """Whether a check of the history waits for this broker's disk."""
        return self._check is not None and self._check.is_reading

    def position(self) -> tuple[int, int, int]:
        """Begin a fetch, and return its fetch offset, last fetched epoch and current leader epoch."""
        log = self.partition.log
        end = self._end = log.log_end_offset
        self._asked_epoch = self.leader_epoch
        if self._check is not None and self._check.end != end:
            self._check = None
        if self._check is not None:
            return max(self._check.offset, self.source_start), NO_EPOCH, self.leader_epoch
        epoch = log.epochs.at(end - 1) if end > max(log.log_start_offset, self.source_start) else NO_EPOCH
        return max(end, self.source_start), epoch, self.leader_epoch

    def received(self, data: PartitionData, now: Now) -> None:
        """Handle this partition's part of a Fetch response, which has no error."""
        log = self.partition.log
        if self._end != log.log_end_offset:
            return
        if self._parted >= 0:
            self.diverged(self._parted, now)
            return
        fetch_offset = max(self._end, self.source_start)
        self.source_start = max(self.source_start, data.log_start_offset)
        self.source_end = data.high_watermark
        self.wake(self)
        if (diverging := data.diverging_epoch).end_offset >= 0:
            common_end = min(diverging.end_offset, max(log.epoch_end(diverging.epoch)[1], 0))
            if self.source_start < self._end <= diverging.end_offset:
                # The epoch that the source names reaches this log's end, so it may only have forgotten later
                # epochs.
                self._begin_check(common_end)
            elif self.source_start < self._end:
                self.diverged(common_end, now)
            return
        records: Buffer = (
            data.records if isinstance(data.records, bytes | bytearray | memoryview) else _NOTHING
        )
        if (new_records := self._checked(records, now)) is None:
            return
        records = new_records
        if len(records) < HEADER_BYTES:
            if fetch_offset > self._revived_to:
                self._is_revival_recorded(data.log_start_offset, fetch_offset)
        elif not self._is_revival_recorded(data.log_start_offset, fetch_offset):
            self.retry_at = now.mono + BACKOFF_NS
            return
        self.problem = ""
        self.is_new = self.is_new and fetch_offset > self._end
        self._awaited = self._end
        if len(records) >= HEADER_BYTES:
            self._unread = memoryview(records)
            self._skip_to = min(fetch_offset, size_at(records, 0)[0])
            if (
                self._skip_to <= self._end < fetch_offset and not self.is_new
            ):  # the source starts inside this batch
                self._is_loss_recorded(self._end, fetch_offset)
        elif data.high_watermark == fetch_offset:
            self._skip_to = fetch_offset

    def _is_revival_recorded(self, start: int, asked: int) -> bool:
        """Report records that the source has before the fetch offset `asked` and that this log does not have.

        `start` is the source's log start offset. Returns True if there are no such records, or the fact is
        recorded.
        """
        partition = self.partition
        if not 0 <= start < asked <= max(partition.log.log_start_offset, self.source_start):
            return True
        self._revived_to = asked
        if fact(self.node.image, partition.topic, partition.index, MirrorFact.REVIVED)[1:] == (asked,):
            return True
        self.reporter.report(partition, MirrorFact.REVIVED, (start, asked))
        return False

    def out_of_range(self, start: int, end: int, now: Now) -> None:
        """Handle the source's start and end offsets, which were looked up after an OFFSET_OUT_OF_RANGE.

        ListOffsets names a topic by its name, so the offsets may belong to a new topic. A divergence is therefore
        reported only after a later fetch, which uses the topic's id, has been answered.
        """
        local_end = self.partition.log.log_end_offset
        if self._parted >= 0:
            self.diverged(self._parted, now)
        elif end < max(local_end, self.source_start):
            self._parted = min(end, local_end)
            self.retry_at = 0
        elif start >= local_end and start > self.source_start:
            self.source_start = start
            self.retry_at = 0
            self.problem = ""
            self.wake(self)

    def confirmed(self, now: Now) -> None:
        """Update the lag after a response. A session leaves out an unchanged partition, which confirms its end too."""
        if self.problem or self.source_end < 0:
            return
        if self.partition.high_watermark >= self.source_end:
            self._caught_up(now.mono)
        elif self._goal is None:
            self._goal = self.source_end, now.mono

    def _caught_up(self, at_ns: int) -> None:
        self.caught_up_ns = at_ns
        self._whole_ns = at_ns
        self._goal = None

    def fail(self, problem: str, now: Now) -> None:
        """Drop what has been fetched, and try again in a while."""
        self.problem = problem
        self.retry_at = now.mono + BACKOFF_NS
        self._unread = _NOTHING
        self.interrupted()

    def diverged(self, offset: int, now: Now) -> None:
        """Report that the source no longer has the records from `offset` on. The recorded fact ends this copier."""
        log = self.partition.log
        if not self._is_parting_logged:
            self.node.out.note(
                "error", "mirror diverged", log=log.directory, offset=offset, end=log.log_end_offset
            )
        self._parted = offset
        self._is_parting_logged = True
        self.fail(f"the histories part at offset {offset}", now)
        self.reporter.report(self.partition, MirrorFact.DIVERGED, (offset, log.log_end_offset))

    # ---- checking the history ------------------------------------------------------------------------

    @property
    def is_checked(self) -> bool:
        """Whether the histories have been compared since the last interruption."""
        return self._checked_epoch is not None and self._check is None

    def interrupted(self) -> None:
        """Note that the source may have restarted since its last answer."""
        self._checked_epoch = self._begun_epoch = None

    def _checked(self, records: Buffer, now: Now) -> Buffer | None:
        """Begin or advance the history check.

        Return the fetched records that continue this log, or None if unknown.
        """
        pending = self._check
        has_batch = len(records) >= HEADER_BYTES
        # Only a record that both logs still have can be compared.
        is_comparable = self._end > max(self.partition.log.log_start_offset, self.source_start)
        if pending is None:
            if not is_comparable:
                self._checked_epoch = self._asked_epoch
            elif self._checked_epoch != self._asked_epoch and self.source_end >= self._end:
                self._begin_check(self._end - 1)
                return None
            return records
        if not is_comparable:
            self._check = None
            if pending.has_difference:
                self.diverged(pending.start, now)
            elif not has_batch:
                self._checked_epoch = self._asked_epoch
                return records  # the session would not repeat this answer
        elif not pending.is_read:
            pending.read()
        elif has_batch:
            return self._compared(pending, memoryview(records), now)
        elif not pending.has_difference:
            self.problem = ""
            if self.source_end < self._end:
                self._check = None  # the epochs tell whether the source lags or has lost records
        return None

    def _begin_check(self, offset: int) -> None:
        log = self.partition.log
        start = max(log.log_start_offset, self.source_start)
        self._check = HistoryCheck(log, start, self._end, offset, self._own_batch_read)
        self._begun_epoch = self._asked_epoch
        self._check.read()

    def _own_batch_read(self, now: Now) -> None:
        if self._check is not None and not self._check.is_read:
            self.fail("this broker cannot read its last batch yet, to compare it with the source's", now)
        self.wake(self)

    def _compared(self, pending: HistoryCheck, records: memoryview, now: Now) -> Buffer | None:
        """Give the first fetched batch to the check. Return the records to append if the check has passed."""
        first = Header(records)
        finding = pending.compare(first)
        if finding is HistoryFinding.PARTED:
            self.diverged(pending.offset, now)
        elif finding is HistoryFinding.UNDECIDED:
            self.problem = "its records are being compared with the source's"
        elif finding is HistoryFinding.UNPROVEN and self._begun_epoch != self._asked_epoch:
            self._check = self._checked_epoch = None  # only the epochs can tell, and they may have changed
        elif finding is HistoryFinding.SAME or self._may_pass_unproven(pending, first, now):
            self._check, self._checked_epoch = None, self._asked_epoch
            return records[first.size_bytes :] if first.base_offset < self._end else records
        return None

    def _may_pass_unproven(self, pending: HistoryCheck, first: Header, now: Now) -> bool:
        """Whether copying may go on although the check could not prove that the histories are equal.

        It may at the cut of a compacted log that a rewind has compared already, or once the fact is recorded.
        """
        partition = self.partition
        unproven = pending.offset, self._end
        is_at_cut = first.base_offset < self._end or (first.is_control and first.base_offset == self._end)
        if is_at_cut and self._end == self.rewound_to and partition.log.config.cleanup_compact:
            return True
        if fact(self.node.image, partition.topic, partition.index, MirrorFact.UNPROVEN) == unproven:
            return True
        self.reporter.report(partition, MirrorFact.UNPROVEN, unproven)
        self.retry_at = now.mono + BACKOFF_NS
        return False

    # ---- appending -----------------------------------------------------------------------------------

    @property
    def has_work(self) -> bool:
        """Whether `step` has something left to do, now or later."""
        log = self.partition.log
        return (
            bool(self._unread)
            or self._skip_to > log.log_end_offset
            or self.source_start > log.log_start_offset
        )

    def step(self, share: int, now: Now) -> int:
        """Trim, skip or append, as far as that is possible now.

        `share` is how many more batches the link may append in this turn of the node. Returns what is left of it.
        """
        partition, log = self.partition, self.partition.log
        if partition.following is not None or self.node.partitions.of_log(log) is None:
            return share
        self._trim(now)
        if self._end != log.log_end_offset:
            self._unread, self._skip_to = _NOTHING, 0
        elif log.refuses(now) is not None or log.lacks_key:
            self.problem = "this broker's disk is full or fails, or it lacks the topic's key"
        elif self._skip_to > self._end:
            self._skip(now)
        elif self._unread:
            return self._append_unread(share, now)
        return share

    def _append_unread(self, share: int, now: Now) -> int:
        data = memoryview(self._unread)
        batches: list[Batch] = []
        position = 0
        end, epoch = self._end, self.partition.log.epochs.latest
        while share > 0:
            if len(data) - position < HEADER_BYTES or size_at(data, position)[1] > len(data) - position:
                position = len(data)  # the response ends inside a batch
                break
            try:
                header = check(data, position)
            except CorruptRecord as error:
                self.fail(f"the source's batch after offset {end} cannot be read: {error.reason}", now)
                break
            if not self._may_follow(header, end, epoch, now):
                break
            batches.append((data[position : position + header.size_bytes], header))
            position += header.size_bytes
            share -= 1 + header.size_bytes // BATCH_BYTES
            end, epoch = header.last_offset + 1, header.leader_epoch
        # `fail` may have dropped the unread batches during the loop.
        if self._unread:
            self._unread = data[position:] if position < len(data) else _NOTHING
        if batches:
            self._notice_thinning(batches, now)
            self._append(batches, now)
            self.is_new = False
        return share

    def _may_follow(self, header: Header, end: int, epoch: int, now: Now) -> bool:
        """Whether a batch can be appended after one that ends at `end` in `epoch`."""
        if header.base_offset < end or header.leader_epoch < epoch:
            self.diverged(min(header.base_offset, self._end), now)
        elif header.last_offset - end > RELATIVE_OFFSET_MAX:
            self.fail(f"the source has no record between the offsets {end} and {header.base_offset}", now)
        elif (
            header.resets_producers
            and header.base_offset > end > 0
            and not self.partition.log.config.cleanup_compact
        ):
            # The source is a mirror that has skipped records, and has yet to move its start.
            return self._is_loss_recorded(end, header.last_offset + 1)
        else:
            # A batch of a later epoch waits until the controller has raised this partition's leader epoch.
            return header.leader_epoch <= self.partition.leader_epoch
        return False

    def _append(self, batches: list[Batch], now: Now) -> None:
        partition = self.partition
        partition.log.append_as_follower(batches, now, is_leader=True)
        partition.wake_watchers()
        self.node.partitions.copied(partition)
        self._end = partition.log.log_end_offset
        self.appended_ns = now.mono
        partition.acks.wait(self._end, self)

    def committed(self, _now: Now, /) -> None:
        """See `CommitWaiter`."""
        if self._goal is not None and self.partition.high_watermark >= self._goal[0]:
            self._caught_up(self._goal[1])
        self.wake(self)

    def lost(self, _code: ErrorCode, _now: Now, /) -> None:
        """See `CommitWaiter`."""
        self.wake(self)

    # ---- records that the source no longer has -------------------------------------------------------

    def _trim(self, now: Now) -> None:
        """Move the log start offset towards the source's, but not past the high watermark."""
        log = self.partition.log
        start = min(self.source_start, self.partition.high_watermark)
        if start > log.log_start_offset and not self._is_trimming and now.mono >= self._trim_at:
            self._is_trimming = True
            run(log.delete_before(start, now), self.node.out, self._trimmed)

    def _trimmed(self, refusal: ErrorCode | None, now: Now) -> None:
        self._is_trimming = False
        self._trim_at = 0 if refusal is None else now.mono + 5 * BACKOFF_NS
        self.wake(self)

    def _skip(self, now: Now) -> None:
        """Append a marker that moves the log end towards `_skip_to`. A loss of records must be recorded first."""
        log, end = self.partition.log, self._end
        if not self.is_new and not self._is_loss_recorded(end, self.source_start):
            return
        if log.log_start_offset < end and log.transactions is not None and log.transactions.open:
            return  # the marker would show their records as committed
        offset = min(self._skip_to - 1, end + RELATIVE_OFFSET_MAX)
        level, message = ("info", "mirror begins") if self.is_new else ("error", "mirror skipped records")
        self.node.out.note(level, message, log=log.directory, offset=offset + 1, after=end)
        marker = memoryview(build_marker(PRODUCER_RESET, now.wall))
        patch(marker, offset, max(log.epochs.latest, 0))
        self._append([(marker, Header(marker))], now)
        self.is_new = self.is_new and self._end < self._skip_to

    def _is_loss_recorded(self, start: int, end: int) -> bool:
        """Report that the offsets from `start` to `end` were never copied.

        Return whether the recorded fact has `start`.
        """
        partition = self.partition
        recorded = fact(self.node.image, partition.topic, partition.index, MirrorFact.SKIPPED)
        is_recorded = bool(recorded) and recorded[0] <= start < recorded[1]
        if not is_recorded or recorded[1] < end:
            self.reporter.report(partition, MirrorFact.SKIPPED, (recorded[0] if is_recorded else start, end))
        return is_recorded

    def _notice_thinning(self, batches: list[Batch], now: Now) -> None:
        """Report gaps in a compacted log that arrive so late that the source may have removed tombstones from them.

        An empty log needs no tombstones for records that it has not got yet. A new leader does not know when the
        log was last caught up, and uses the time of the last append instead.
        """
        log, end = self.partition.log, batches[-1][1].last_offset + 1
        if not log.config.cleanup_compact:
            return
        if log.log_start_offset == log.log_end_offset:
            self._whole_ns = now.mono
        elif self._whole_ns is None:
            self._whole_ns = now.mono - max(now.wall - log.last_append_ms(), 0) * MS
        is_late = now.mono - self._whole_ns > log.config.delete_retention_ms * MS
        has_gaps = sum(header.count for _, header in batches) < end - self._end
        if is_late and has_gaps and end > self._thinned_to:
            self._thinned_to = max(self.source_end, end)
            self.node.out.note(
                "warning", "mirror may have missed tombstones", log=log.directory, offset=self._end
            )
            self.reporter.report(self.partition, MirrorFact.THINNED, (self._end, self._thinned_to))
