"""The leader of a mirrored partition as a follower of the source: it appends the source's batches unchanged.

It reads as a consumer, so it gets only what the source has committed. Each fetch carries the epoch of the last record,
and the source says whether its log still begins with this one (KIP-595). If not, copying stops: only an operator may
decide to lose committed records. The next fetch leaves while the last response is being replicated, but no further one.

Epochs can mislead, so a `HistoryCheck` follows each interruption and each new leader epoch of the source. It also
follows an answer that names an older epoch which reaches this log's end: the source may have forgotten the later ones.

The log starts where the source's does. If that is beyond its end, a marker that resets the producers (`marker.py`)
takes the last missing offset. It reaches the followers like any batch, and is deleted with all that lies before it.
An empty log has no epoch to ask about. If the source starts before it, that is reported: it may be another history.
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
from rafka.core.types import Buffer, Now, Uuid

MS: Final = 1_000_000
BACKOFF_NS: Final = 200_000_000
BATCH_BYTES: Final = 16 << 10
"""This many bytes cost as much of a turn's share as a batch does."""
_NOTHING: Final = b""


@mutable(repr=False)
class PartitionCopier:
    """Copies one partition while this broker leads it. wake: asks for a `step`.

    source_start, source_end: the source's log start offset and high watermark, as last seen; the end is -1 at first.
    caught_up_ns: the last time at which the source had nothing that is not committed here.
    rewound_to: the end up to which a rewind has compared the histories; -1 if none has.
    is_new: the log is yet to begin, so it misses nothing by starting where the source does.
    """

    node: NodeContext
    partition: Partition
    source_id: Uuid
    reporter: FactReporter
    wake: Callable[["PartitionCopier"], None]
    caught_up_ns: int
    rewound_to: int = -1
    is_new: bool = True
    leader_id: int = NO_NODE
    leader_epoch: int = NO_EPOCH
    source_start: int = 0
    source_end: int = -1
    problem: str = ""
    retry_at: int = 0
    appended_ns: int = 0
    _whole_ns: int | None = None
    """A time after which the source has written all tombstones that this log lacks and needs; None if unknown."""
    _thinned_to: int = 0
    """The end of the offsets that have been reported for coming late."""
    _revived_to: int = 0
    """The end of the offsets that have been reported because the source has them again."""
    _is_trimming: bool = False
    _trim_at: int = 0
    _unread: memoryview | bytes = _NOTHING
    _end: int = 0
    """The log end offset that the fetch in flight, or `_unread`, continues. A full disk may take batches back."""
    _awaited: int = 0
    """The offset that must be committed before the next fetch."""
    _skip_to: int = 0
    _check: HistoryCheck | None = None
    _asked_epoch: int = NO_EPOCH
    """The source's leader epoch in the last fetch."""
    _checked_epoch: int | None = None
    """The source's leader epoch in the last check; None after an interruption."""
    _begun_epoch: int | None = None
    """The same for the fetch that began `_check`, which was the last to compare epochs."""
    _parted: int = -1
    """The offset of a divergence that is not on record yet; -1 if none. A later answer may no longer show it."""
    _is_parting_logged: bool = False
    _goal: tuple[int, int] | None = None
    """An end of the source that is not committed here yet, and when it was seen."""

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
        """Begin a fetch: return its offset, the epoch of the record before it, and the source's leader epoch."""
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
        """Take the partition's part of a response without an error."""
        log = self.partition.log
        if self._end != log.log_end_offset:
            return
        if self._parted >= 0:
            self.diverged(self._parted, now)
            return
        asked = max(self._end, self.source_start)
        self.source_start = max(self.source_start, data.log_start_offset)
        self.source_end = data.high_watermark
        self.wake(self)
        if (parted := data.diverging_epoch).end_offset >= 0:
            shared = min(parted.end_offset, max(log.epoch_end(parted.epoch)[1], 0))
            if self.source_start < self._end <= parted.end_offset:
                self._begin_check(shared)
            elif self.source_start < self._end:
                self.diverged(shared, now)
            return
        records: Buffer = (
            data.records if isinstance(data.records, bytes | bytearray | memoryview) else _NOTHING
        )
        if (continuing := self._checked(records, now)) is None:
            return
        records = continuing
        if len(records) < HEADER_BYTES:
            if asked > self._revived_to:
                self._is_revival_recorded(data.log_start_offset, asked)
        elif not self._is_revival_recorded(data.log_start_offset, asked):
            self.retry_at = now.mono + BACKOFF_NS
            return
        self.problem = ""
        self.is_new = self.is_new and asked > self._end
        self._awaited = self._end
        if len(records) >= HEADER_BYTES:
            self._unread = memoryview(records)
            self._skip_to = min(asked, size_at(records, 0)[0])
            if self._skip_to <= self._end < asked and not self.is_new:  # the source starts inside this batch
                self._is_loss_recorded(self._end, asked)
        elif data.high_watermark == asked:
            self._skip_to = asked

    def _is_revival_recorded(self, start: int, asked: int) -> bool:
        """Report the source's records that a fetch at `asked` has left unchecked; False until that is on record."""
        partition = self.partition
        if not 0 <= start < asked <= max(partition.log.log_start_offset, self.source_start):
            return True
        self._revived_to = asked
        if fact(self.node.image, partition.topic, partition.index, MirrorFact.REVIVED)[1:] == (asked,):
            return True
        self.reporter.report(partition, MirrorFact.REVIVED, (start, asked))
        return False

    def out_of_range(self, start: int, end: int, now: Now) -> None:
        """Take the source's start and end offsets, after it has refused the position.

        They were looked up by name and may be a new topic's, so they count once a fetch by id is answered.
        """
        own_end = self.partition.log.log_end_offset
        if self._parted >= 0:
            self.diverged(self._parted, now)
        elif end < max(own_end, self.source_start):
            self._parted, self.retry_at = min(end, own_end), 0
        elif start >= own_end and start > self.source_start:
            self.source_start, self.retry_at, self.problem = start, 0, ""
            self.wake(self)

    def confirmed(self, now: Now) -> None:
        """Note that a response has shown the source's end, also by leaving the partition out."""
        if self.problem or self.source_end < 0:
            return
        if self.partition.high_watermark >= self.source_end:
            self._caught_up(now.mono)
        elif self._goal is None:
            self._goal = self.source_end, now.mono

    def _caught_up(self, at_ns: int) -> None:
        self.caught_up_ns, self._whole_ns, self._goal = at_ns, at_ns, None

    def fail(self, problem: str, now: Now) -> None:
        """Drop what has been fetched, and try again in a while."""
        self.problem, self.retry_at, self._unread = problem, now.mono + BACKOFF_NS, _NOTHING
        self.interrupted()

    def diverged(self, offset: int, now: Now) -> None:
        """Report that the source no longer has the records from `offset` on. The recorded fact ends this copier."""
        log = self.partition.log
        if not self._is_parting_logged:
            self.node.out.note(
                "error", "mirror diverged", log=log.directory, offset=offset, end=log.log_end_offset
            )
        self._parted, self._is_parting_logged = offset, True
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
        """Return those of the fetched records that continue this log; None while that is unknown."""
        pending, has_batch = self._check, len(records) >= HEADER_BYTES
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
        """Whether copying may go on without a proof: once that is on record, or after a rewind's own comparison."""
        partition, unproven = self.partition, (pending.offset, self._end)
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
        """Do as much work as is possible now and a turn's share allows. Return what is left of the share."""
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
        data, batches, at = memoryview(self._unread), list[Batch](), 0
        end, epoch = self._end, self.partition.log.epochs.latest
        while share > 0:
            if len(data) - at < HEADER_BYTES or size_at(data, at)[1] > len(data) - at:
                at = len(data)  # the response ends inside a batch
                break
            try:
                header = check(data, at)
            except CorruptRecord as error:
                self.fail(f"the source's batch after offset {end} cannot be read: {error.reason}", now)
                break
            if not self._may_follow(header, end, epoch, now):
                break
            batches.append((data[at : at + header.size_bytes], header))
            at += header.size_bytes
            share -= 1 + header.size_bytes // BATCH_BYTES
            end, epoch = header.last_offset + 1, header.leader_epoch
        if self._unread:
            self._unread = data[at:] if at < len(data) else _NOTHING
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
            return (
                header.leader_epoch <= self.partition.leader_epoch
            )  # or the controller is about to raise it
        return False

    def _append(self, batches: list[Batch], now: Now) -> None:
        partition = self.partition
        partition.log.append_as_follower(batches, now, is_leader=True)
        partition.wake_watchers()
        self.node.partitions.copied(partition)
        self._end, self.appended_ns = partition.log.log_end_offset, now.mono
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
        """Move the log's end towards the source's start, once the loss is on record."""
        log, end = self.partition.log, self._end
        if not self.is_new and not self._is_loss_recorded(end, self.source_start):
            return
        if log.log_start_offset < end and log.transactions is not None and log.transactions.open:
            return  # the marker would show their records as committed
        offset = min(self._skip_to - 1, end + RELATIVE_OFFSET_MAX)
        level, name = ("info", "mirror begins") if self.is_new else ("error", "mirror skipped records")
        self.node.out.note(level, name, log=log.directory, offset=offset + 1, after=end)
        marker = memoryview(build_marker(PRODUCER_RESET, now.wall))
        patch(marker, offset, max(log.epochs.latest, 0))
        self._append([(marker, Header(marker))], now)
        self.is_new = self.is_new and self._end < self._skip_to

    def _is_loss_recorded(self, start: int, end: int) -> bool:
        """Report that some offsets were never copied, and return whether the metadata has their start."""
        partition = self.partition
        known = fact(self.node.image, partition.topic, partition.index, MirrorFact.SKIPPED)
        is_known = bool(known) and known[0] <= start < known[1]
        if not is_known or known[1] < end:
            self.reporter.report(partition, MirrorFact.SKIPPED, (known[0] if is_known else start, end))
        return is_known

    def _notice_thinning(self, batches: list[Batch], now: Now) -> None:
        """Report gaps that arrive after a lag in which the source's cleaner may have removed tombstones.

        An empty log needs none for what it has yet to get. A new leader knows only when the log last grew.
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
