"""Copies one partition from a mirror's source cluster: its leader here appends the source's batches unchanged.

The leader fetches as a consumer, so it gets only what the source has committed. Each fetch carries the epoch of the
last copied record, and the source answers whether the logs have diverged (KIP-595). If they have, copying stops,
because only an operator may decide to lose committed records. The next fetch is sent while the last response is
being replicated in this cluster, but no further one.

The log start offset follows the source's. If the source's start is beyond this log's end, the copier skips ahead by
appending a marker that resets the producers (`marker.py`) at the last missing offset. The marker reaches the
followers like any batch, and is then deleted with everything before it. An empty log has no epoch to ask about, so
if the source has records before it, the copier reports them: they may belong to another history.

The copier fetches, appends and trims. It leaves the rest to five parts:

    SourcePartition   the source's leader and offsets
    HistoryGuard      compares batches with the source's, where equal epochs are no proof of equal records
    CopyFacts         reports losses and divergence to the controller, which records them in the metadata
    CopyLag           measures how far the copy is behind
    PointFloor        tells to which consistent points the copy could be truncated, and what a tiered copy may upload

A consistent point is a set of the source's offsets at which each transaction is committed in all its partitions or
in none. Each `facts.is_..._recorded` call also reports its finding to the controller, if the metadata lacks it.
"""

from collections.abc import Callable
from typing import Final

from rafka.core.api.fetch_response import PartitionData
from rafka.core.errors import CorruptRecord, ErrorCode
from rafka.core.log.segment import RELATIVE_OFFSET_MAX
from rafka.core.metadata.mirrors.model import MirrorFact, follows_source_hold, is_repartition_topic
from rafka.core.metadata.mirrors.points import awaits_points, point_range
from rafka.core.node.context import NodeContext
from rafka.core.node.free_space import NEARLY_FULL
from rafka.core.node.mirrors.copy_facts import CopyFacts
from rafka.core.node.mirrors.copy_lag import CopyLag
from rafka.core.node.mirrors.history_guard import HistoryGuard
from rafka.core.node.mirrors.point_floor import PointFloor
from rafka.core.node.mirrors.source_partition import SourcePartition
from rafka.core.record.batch import HEADER_BYTES, MAGIC, Batch, Header, check, patch, size_at
from rafka.core.record.marker import PRODUCER_RESET, build_marker
from rafka.core.replication.follower import NO_EPOCH
from rafka.core.replication.partition import Partition
from rafka.core.script import run
from rafka.core.shape import field, mutable
from rafka.core.types import Buffer, Now

MAGIC_POSITION: Final = 16
"""Where a batch of any format states its format."""
OLD_FORMAT: Final = (
    "have a format from before Kafka 0.11, which Rafka cannot store. Delete these records at the source, or delete "
    "the topic here, add it to topics.exclude, and copy it with MirrorMaker 2"
)
BACKOFF_NS: Final = 200_000_000
TRIM_TIMEOUT_MS: Final = 30_000
BATCH_BYTES: Final = 16 << 10
"""Every this many bytes of a batch count as one more batch against the budget of `step`."""
_NOTHING: Final = b""


@mutable
class Divergence:
    """The finding that the source no longer has this log's records from `offset` on."""

    offset: int
    is_reported: bool = False
    """False while the finding rests only on ListOffsets, and a fetch has yet to confirm it."""


@mutable(repr=False)
class PartitionCopier:
    """Copies one mirrored partition, for as long as this broker leads it.

    A `SourceFetcher` calls `position` for each fetch and `received` with the response. The `MirrorLink` calls
    `step`, which appends. A tiered copy first waits for its list of objects. The copier is then in one or more of these
    states:

     state         expressed by                    ends when
     ------------  ------------------------------  -----------------------------------------------------
     fetching      `is_ready`                      a response leads to one of the states below
     checking      `history.check` is not None     the `HistoryCheck` has a result, or no longer applies
     skipping      `_skip_to` > log end offset     markers have moved the log end to `_skip_to`
     appending     `_unread` is not empty          `step` has appended or dropped all fetched batches
     replicating   high watermark < `_awaited`     the response before the last one is committed here
     backing off   now < `retry_at`                that time has come; `problem` usually has the reason
     diverged      `_divergence` is not None       the fact is recorded, and the link drops this copier

    A copier that is checking or has diverged still fetches, but appends nothing. Moving the log start offset
    (`_is_trimming`) runs beside all states.
    """

    node: NodeContext
    partition: Partition
    source: SourcePartition
    history: HistoryGuard
    facts: CopyFacts
    lag: CopyLag
    wake: Callable[["PartitionCopier"], None]
    """Asks the link to call `step`."""
    is_new: bool = True
    """Whether copying has yet to begin, so that starting at the source's log start offset is no loss."""
    floor: PointFloor = field(factory=PointFloor)
    problem: str = ""
    """Why copying is held up, as DescribeMirrors shows it. Empty if it is not."""
    retry_at: int = 0
    """The monotonic time in nanoseconds before which the partition is not fetched."""
    appended_ns: int = 0
    """The monotonic time of the last append."""
    recopy_end: int | None = None
    """The offset of the fact RECOPY, until this copier has reported that it is reached."""
    _is_trimming: bool = False
    """Whether a deletion of the records before the source's start offset is in progress."""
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
    _skipped_start: int = 0
    """The source's log start offset at the last skip. Earlier records go even if the consistent point has them."""
    _divergence: Divergence | None = None
    """It is kept because a later response may no longer show it."""

    def __attrs_post_init__(self) -> None:
        log = self.partition.log
        log.epochs.truncate(log.log_end_offset)  # an epoch without records is this cluster's own
        self.is_new = self.is_new and log.log_end_offset == 0
        if log.log_end_offset == 0:
            self.floor.least_end = 0

    # ---- fetching ------------------------------------------------------------------------------------

    def is_ready(self, now: Now) -> bool:
        """Whether the partition may be in a fetch."""
        partition = self.partition
        return (
            not self._unread
            and partition.high_watermark >= min(self._awaited, partition.log.log_end_offset)
            and now.mono >= self.retry_at
            and partition.following is None
            and not partition.log.awaits_remote
            and not self.history.is_reading
        )

    def position(self) -> tuple[int, int, int]:
        """Begin a fetch, and return its fetch offset, last fetched epoch and current leader epoch."""
        log = self.partition.log
        end = self._end = log.log_end_offset
        check_offset = self.history.begin_fetch(end, self.source.leader_epoch)
        if check_offset is not None:
            return max(check_offset, self.source.start_offset), NO_EPOCH, self.source.leader_epoch
        epoch = (
            log.epochs.at(end - 1) if end > max(log.log_start_offset, self.source.start_offset) else NO_EPOCH
        )
        return max(end, self.source.start_offset), epoch, self.source.leader_epoch

    def received(self, data: PartitionData, now: Now) -> None:
        """Handle this partition's part of a Fetch response, which has no error."""
        log = self.partition.log
        if self._end != log.log_end_offset or log.awaits_remote:
            return
        if self._divergence is not None:
            self.diverged(self._divergence.offset, now)
            return
        fetch_offset = max(self._end, self.source.start_offset)
        self.source.start_offset = max(self.source.start_offset, data.log_start_offset)
        self.source.end_offset = data.high_watermark
        self.wake(self)
        if data.diverging_epoch.end_offset >= 0:
            self._on_diverging_epoch(data.diverging_epoch.epoch, data.diverging_epoch.end_offset, now)
            return
        records: Buffer = (
            data.records if isinstance(data.records, bytes | bytearray | memoryview) else _NOTHING
        )
        new_records = self.history.new_records(self, records, now)
        if new_records is None:
            return
        if len(new_records) >= HEADER_BYTES:
            self._on_batches(new_records, data, fetch_offset, now)
        else:
            self._on_empty_response(data, fetch_offset)

    def _on_diverging_epoch(self, epoch: int, end_at_source: int, now: Now) -> None:
        """Handle the answer that the logs differ after `epoch`, which ends at `end_at_source` in the source's log."""
        if self._end <= self.source.start_offset:
            return  # the source has deleted all offsets that this log has
        _, local_end = self.partition.log.epoch_end(epoch)
        common_end = min(end_at_source, max(local_end, 0))
        if end_at_source >= self._end:  # the source may only have forgotten the later epochs
            self.history.begin_check(self, common_end)
        else:
            self.diverged(common_end, now)

    def _on_batches(self, records: Buffer, data: PartitionData, fetch_offset: int, now: Now) -> None:
        """Keep fetched batches for `step`. `fetch_offset` is beyond the log end if the source's log starts later."""
        # The source may again have records before this log's start, which is called a revival. That must be
        # recorded before anything is appended.
        if not self.facts.is_revival_recorded(data.log_start_offset, fetch_offset, self.source):
            self.pause(now)
            return
        self._accept_response(fetch_offset)
        self._unread = memoryview(records)
        base_offset, _ = size_at(records, 0)
        self._skip_to = min(fetch_offset, base_offset)
        source_starts_inside_batch = base_offset <= self._end < fetch_offset
        if source_starts_inside_batch and not self.is_new:
            self.facts.is_loss_recorded(
                self._end, fetch_offset
            )  # the records before that start count as lost

    def _on_empty_response(self, data: PartitionData, fetch_offset: int) -> None:
        if fetch_offset > self.facts.revived_to:
            # This only reports a revival. With nothing to append, the copier need not wait until it is recorded.
            self.facts.is_revival_recorded(data.log_start_offset, fetch_offset, self.source)
        self._accept_response(fetch_offset)
        if data.high_watermark == fetch_offset:
            self._skip_to = fetch_offset

    def _accept_response(self, fetch_offset: int) -> None:
        self.problem = ""
        self._awaited = self._end
        if fetch_offset <= self._end:  # copying begins without a skip
            self.is_new = False

    def out_of_range(self, start: int, end: int, now: Now) -> None:
        """Handle the source's start and end offsets, which were looked up after an OFFSET_OUT_OF_RANGE.

        ListOffsets names a topic by its name, so the offsets may belong to a new topic. A divergence is therefore
        reported only after a later fetch, which uses the topic's id, has been answered.
        """
        local_end = self.partition.log.log_end_offset
        if self._divergence is not None:
            self.diverged(self._divergence.offset, now)
        elif end < max(local_end, self.source.start_offset):
            self._divergence = Divergence(min(end, local_end))
            self.retry_at = 0
        elif start >= local_end and start > self.source.start_offset:
            self.source.start_offset = start
            self.retry_at = 0
            self.problem = ""
            self.wake(self)

    def confirmed(self, now: Now) -> None:
        """Update the lag after a response. A session leaves out an unchanged partition, which confirms its end too."""
        if not self.problem and self.source.end_offset >= 0:
            self.lag.source_answered(self.source.end_offset, self.partition.high_watermark, now)
            if self.history.checked_epoch is not None and self._divergence is None:
                self.floor.confirmed(self.history.checked_epoch, self.source.end_offset)
                self.allow_uploads()

    def allow_uploads(self) -> None:
        """Let a tiered copy upload the records that no failover will remove."""
        partition = self.partition
        if partition.log.remote is not None:
            offsets = partition.last_stable_offset, partition.high_watermark, self.source.end_offset
            partition.log.remote.allow_uploads(self.floor.final_end(*offsets))

    def pause(self, now: Now) -> None:
        """Leave the partition out of the fetches for a while."""
        self.retry_at = now.mono + BACKOFF_NS

    def fail(self, problem: str, now: Now) -> None:
        """Drop what has been fetched, and try again in a while."""
        self.problem = problem
        self.pause(now)
        self._unread = _NOTHING
        self.history.interrupted()

    def diverged(self, offset: int, now: Now) -> None:
        """Handle the finding that the logs differ at `offset`, or earlier.

        The rewind of a tiered log may drop more than it saves, so the first difference is looked for before.
        """
        log = self.partition.log
        is_reported = self._divergence is not None and self._divergence.is_reported
        if log.config.tiering is None or is_reported or not self.history.begin_search(self, offset):
            self.report_divergence(offset, now)
        else:
            self._divergence, self._unread, self._skip_to = None, _NOTHING, 0

    def report_divergence(self, offset: int, now: Now) -> None:
        """Report that the source no longer has the records from `offset` on. The recorded fact ends this copier."""
        log = self.partition.log
        if self._divergence is None or not self._divergence.is_reported:
            self.node.out.note(
                "error", "mirror diverged", log=log.directory, offset=offset, end=log.log_end_offset
            )
        self._divergence = Divergence(offset, is_reported=True)
        self.fail(f"the histories part at offset {offset}", now)
        self.facts.report_divergence(offset)

    def own_batch_read(self, now: Now) -> None:
        """Go on after a history check has read a batch of this log."""
        if self.history.check is not None and not self.history.check.is_read:
            self.fail("this broker cannot read its last batch yet, to compare it with the source's", now)
        self.wake(self)

    # ---- appending -----------------------------------------------------------------------------------

    @property
    def has_work(self) -> bool:
        """Whether `step` has something left to do, now or later."""
        log = self.partition.log
        return (
            bool(self._unread)
            or self._skip_to > log.log_end_offset
            or self._wanted_start > log.earliest_offset
            or self.recopy_end is not None
        )

    def step(self, batches_left: int, now: Now) -> int:
        """Trim, skip or append, as far as that is possible now.

        `batches_left` is how many more batches the link may append in this turn of the event loop. Return what
        remains of it.
        """
        partition, log = self.partition, self.partition.log
        if partition.following is not None or self.node.partitions.of_log(log) is None:
            return batches_left
        if log.awaits_remote:
            return batches_left
        if self.recopy_end is not None and partition.high_watermark >= self.recopy_end:
            self.facts.reporter.report(partition, MirrorFact.RECOPY, [self.recopy_end])
            self.recopy_end = None
        self._trim(now)
        if self._end != log.log_end_offset:
            self._unread, self._skip_to = _NOTHING, 0
        elif log.refuses(now) is not None or log.lacks_key:
            self.problem = "this broker's disk is full or fails, or it lacks the topic's key"
        elif self._skip_to > self._end:
            self._skip(now)
        elif self._unread:
            return self._append_unread(batches_left, now)
        return batches_left

    def _append_unread(self, batches_left: int, now: Now) -> int:
        """Check and append fetched batches until `batches_left` is used up, and return what remains of it."""
        data = memoryview(self._unread)
        batches: list[Batch] = []
        position = 0
        space = self.node.partitions.space
        end, epoch = self._end, self.partition.log.epochs.latest
        while batches_left > 0:
            if len(data) - position > MAGIC_POSITION and data[position + MAGIC_POSITION] < MAGIC:
                self.fail(f"the source's records after offset {end} {OLD_FORMAT}", now)
                break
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
            if not space.has_room(self.partition.log, position + header.size_bytes):
                space.refused(self.partition, header.size_bytes, now)
                self.fail(NEARLY_FULL, now)
                break
            batches.append((data[position : position + header.size_bytes], header))
            position += header.size_bytes
            batches_left -= 1 + header.size_bytes // BATCH_BYTES
            end, epoch = header.last_offset + 1, header.leader_epoch
        # `fail` may have dropped the unread batches during the loop.
        if self._unread:
            self._unread = data[position:] if position < len(data) else _NOTHING
        if batches:
            if sum(header.count for _, header in batches) < end - self._end:
                self.floor.found_gap(self.source.end_offset)
            self._notice_thinning(batches, now)
            self._append(batches, now)
            space.spend(self.partition.log, sum(len(view) for view, _ in batches), now)
            self.is_new = False
        return batches_left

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
            return self.facts.is_loss_recorded(end, header.last_offset + 1)
        else:
            # A batch of a later epoch waits until the controller has raised this partition's leader epoch.
            return header.leader_epoch <= self.partition.leader_epoch
        return False

    def _append(self, batches: list[Batch], now: Now) -> None:
        partition = self.partition
        partition.log.append_as_follower(batches, now, is_leader=True)
        partition.wake_readers()
        self.node.partitions.schedule_flush(partition)
        self._end = partition.log.log_end_offset
        self.appended_ns = now.mono
        partition.acks.wait(self._end, self)

    def committed(self, _now: Now, /) -> None:
        """Continue after appended batches were committed in this cluster."""
        self.lag.committed(self.partition.high_watermark)
        self.wake(self)

    def lost(self, _code: ErrorCode, _now: Now, /) -> None:
        """Continue after appended batches were lost, or the leadership has ended."""
        self.wake(self)

    # ---- records that the source no longer has -------------------------------------------------------

    @property
    def _wanted_start(self) -> int:
        """The source's log start offset, except that a repartition topic keeps the records of the consistent point.

        A stream application deletes the records that it has read. After a failover to the point, it reads some again.
        """
        partition, start = self.partition, self.source.start_offset
        image = self.node.image
        if not is_repartition_topic(partition.topic) or not awaits_points(image, partition.topic):
            return start
        return min(
            start, max(point_range(image, partition.topic, partition.index).start, self._skipped_start)
        )

    def _trim(self, now: Now) -> None:
        """Move the log start offset towards the source's, but not past the high watermark."""
        log = self.partition.log
        # A legal hold (`is_preserved`) forbids the deletion, unless the hold was copied from the source. In that
        # case the source has deleted these records before it placed the hold.
        if log.config.is_preserved and not follows_source_hold(self.node.image, self.partition.topic):
            return
        start = min(self._wanted_start, self.partition.high_watermark)
        if start > log.earliest_offset and not self._is_trimming and now.mono >= self._trim_at:
            self._is_trimming = True
            if log.remote is not None and start > log.remote_start:
                log.remote.trim(start, TRIM_TIMEOUT_MS, self._trimmed, now)
            else:
                run(log.delete_before(start, now), self.node.out, self._trimmed)

    def _trimmed(self, refusal: ErrorCode | None, now: Now) -> None:
        self._is_trimming = False
        self._trim_at = 0 if refusal is None else now.mono + 5 * BACKOFF_NS
        self.wake(self)

    def _skip(self, now: Now) -> None:
        """Append a marker that moves the log end towards `_skip_to`. A loss of records must be recorded first."""
        log, end = self.partition.log, self._end
        self._skipped_start = self.source.start_offset
        self.floor.found_gap(self.source.end_offset)
        if not self.is_new and not self.facts.is_loss_recorded(end, self.source.start_offset):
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

    def _notice_thinning(self, batches: list[Batch], now: Now) -> None:
        """Report gaps in a compacted log that arrive so late that the source may have removed tombstones from them."""
        log = self.partition.log
        if log.config.cleanup_compact and self.lag.may_miss_tombstones(log, now):
            end = batches[-1][1].last_offset + 1
            has_gaps = sum(header.count for _, header in batches) < end - self._end
            if has_gaps:
                self.facts.report_thinning(self._end, end, self.source)
