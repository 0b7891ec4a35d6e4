"""The follower side of a partition: truncate where the log diverges from the leader's, and append fetched batches.

A follower fetches from its durable end offset, and only while no write is in flight. Its fetch therefore acknowledges
data on disk (in Kafka, data in memory), leaves as soon as the sync completes, and never causes a truncation during a
write. Fetching ahead of the disk would not lower latency: the next sync waits for this one anyway, records that reach
the leader meanwhile arrive in one response, and an acknowledgement would queue behind the fetch in flight. The leader
serves followers records that it has written but not yet synced, so both disks work in parallel.

Each fetch carries the epoch of the last record. If the logs diverge, the leader returns its largest epoch not above
that one, and the end offset of that epoch. The follower truncates to the lesser of this offset and the epoch's local
end offset, and fetches again (KIP-101, KIP-279, KIP-595). Logs diverge below the high watermark only after an unclean
election (`is_unclean`). If it cannot rule one out, the follower truncates and keeps a copy; otherwise it rejects the
response and keeps its log for an operator to inspect.

    response                                       action
    for another epoch or offset than the current   none: the response is stale
    a diverging epoch                              TruncateTo
    a gap, an overlap or an epoch out of order     FetchVerified, unless this fetch asked for that
    a batch that starts before the log's end       if the log is empty, RestartAt the batch's base offset and append
                                                   this response: a leader whose log starts inside that batch would
                                                   not serve a fetch at its base offset
    OFFSET_OUT_OF_RANGE with a high watermark      the log is outdated, and is deleted and copied anew: compaction has
                                                   removed tombstones or markers that it lacks (`removals.py`)
    invalid batches                                RejectResponse: no batch is appended
    valid batches, or none                         append; take the leader's high watermark, up to the durable offset
    OFFSET_OUT_OF_RANGE, leader starts later       RestartAt the leader's start; also if it starts exactly at this
                                                   log's end, because it cannot verify the earlier records
    OFFSET_OUT_OF_RANGE, leader ends earlier       TruncateTo the leader's end; RestartAt its start if the log is empty

No CRC covers a batch's offset, and one that the leader's disk has changed looks like a gap left by compaction. So the
follower takes a gap only from batches that the leader has compared with its checksum chain, and asks for those until it
has caught up. A leader that does not know the request sends the same batches again.

Only a truncation lowers the high watermark.

Sources: KIP-101, KIP-279, KIP-595; Kafka's `AbstractFetcherThread`, `ReplicaFetcherThread`.
"""

from rafka.core.errors import CorruptRecord
from rafka.core.log.formats.producer_snapshot import snapshot_of
from rafka.core.log.log import Log
from rafka.core.log.segment import RELATIVE_OFFSET_MAX
from rafka.core.record.batch import HEADER_BYTES, LENGTH_OVERHEAD, Batch, check, size_at
from rafka.core.replication.leader import LONG_AGO
from rafka.core.shape import mutable, value
from rafka.core.types import MonoNs, Now
from rafka.speedups import hot

NO_EPOCH = -1


@value
class TruncateTo:
    """Truncate the log, so that it ends at or before `offset`."""

    offset: int


@value
class RestartAt:
    """Empty the log and start it at `offset`; None: at the leader's log start offset."""

    offset: int | None
    producers: bytes = b""
    """A snapshot of the producer state at that offset, without which the retry of a deleted batch would be stored
    again.
    """


@value
class RejectResponse:
    """Discard a fetch response that this follower cannot accept, and log the reason."""

    reason: str


class FetchVerified:
    """Discard a fetch response, and fetch again at once, now that `asks_to_verify` is set."""

    __slots__ = ()


FollowerAction = TruncateTo | RestartAt | RejectResponse | FetchVerified | None


@hot
@mutable
class FollowerState:
    """A follower's state for one leader epoch."""

    log: Log
    leader_id: int
    """-1 while the partition has no leader."""
    leader_epoch: int
    high_watermark: int
    is_unclean: bool = False
    """Whether a leader that was elected since the last check for divergence may lack committed records."""
    leaders_watermark: int = -1
    """The largest high watermark that the leader has sent."""
    log_start_offset: int = 0
    """The leader's log start offset, as last sent."""
    near_ns: MonoNs = LONG_AGO
    """When this replica was last in the ISR or at the leader's high watermark, so that commits may wait for it."""
    is_outdated: bool = False
    """Whether this log cannot be continued, because tombstones or markers that it needs may be gone."""
    refused: str | None = None
    """Why fetching has stopped; None: it has not."""
    asks_to_verify: bool = False
    """Whether fetches ask the leader to verify the batches."""

    @property
    @hot
    def is_ready(self) -> bool:
        """Whether a fetch may be sent: the whole log is durable, and no truncation is running.

        A fetch at the high watermark leads into the ISR, after which the other replicas may be removed. So that
        fetch also waits while the log `lacks_originals`: a feature such as receipts still needs batches that only
        they have uncompacted.
        """
        log = self.log
        return (
            log.durable_offset == log.log_end_offset
            and not log.is_truncating
            and not log.is_offline
            and self.refused is None
            and not self.is_outdated
            and not (log.lacks_originals and log.log_end_offset >= self.leaders_watermark)
        )

    @hot
    def position(self) -> tuple[int, int]:
        """Return the offset to fetch from, and the epoch of the record before it (-1: there is none)."""
        log = self.log
        end = log.log_end_offset
        return end, log.epochs.at(end - 1) if end > log.log_start_offset else NO_EPOCH

    # ---- fetch responses -----------------------------------------------------------------------------

    @hot
    def received(
        self, records: memoryview, asked: int, high_watermark: int, log_start_offset: int, now: Now
    ) -> FollowerAction:
        """Append the whole batches of a response to a fetch at offset `asked`. The caller flushes the log."""
        if asked != self.log.log_end_offset or not self.is_ready:
            return None
        if asked == self.log.log_start_offset < high_watermark and self._may_miss_marker():
            return self._restart_empty(asked)
        return self._append(records, high_watermark, log_start_offset, now)

    def _restart_empty(self, offset: int) -> RestartAt:
        """Restart an empty log at or below its start, with the producers that it knows."""
        return RestartAt(offset, snapshot_of(self.log.producers.durable(offset)))

    def _may_miss_marker(self) -> bool:
        """Return whether this empty, compacted log still has an open transaction.

        The leader takes an empty log for a new one and lets it continue, although the transaction's marker may be
        gone.
        """
        transactions = self.log.transactions
        return transactions is not None and bool(transactions.open) and self.log.config.cleanup_compact

    def received_rest(self, records: memoryview, end: int, now: Now) -> FollowerAction:
        """Append more of the same response, without waiting for the disk. `end` is the end offset of the previous
        part.
        """
        log = self.log
        if end != log.log_end_offset or log.is_truncating or log.is_offline or self.refused is not None:
            return None
        return self._append(records, self.leaders_watermark, self.log_start_offset, now)

    @hot
    def _append(
        self, records: memoryview, high_watermark: int, log_start_offset: int, now: Now
    ) -> FollowerAction:
        log, fetch_offset = self.log, self.log.log_end_offset
        try:
            batches = whole_batches(records)
        except CorruptRecord as error:
            return RejectResponse(str(error))
        is_regular = self._validate(batches, gap_max=0) is None
        if not (is_regular or self.asks_to_verify):
            self.asks_to_verify = True
            return FetchVerified()
        # The first batch begins before the end of this log; the table in the module docstring has this case.
        if not is_regular and batches[0][1].base_offset < fetch_offset <= batches[0][1].last_offset:
            is_empty = log.log_start_offset == log.log_end_offset
            return (
                self._restart_empty(batches[0][1].base_offset)
                if is_empty
                else RejectResponse("a batch that is partly here")
            )
        problem = None if is_regular else self._validate(batches, gap_max=RELATIVE_OFFSET_MAX)
        if problem is not None:
            return RejectResponse(problem)
        if log.refuses(now) is not None:
            return None  # the disk was full a moment ago
        self.is_unclean = False
        if batches:
            log.append_as_follower(batches, now)
        self.leaders_watermark = max(self.leaders_watermark, high_watermark)
        self.log_start_offset = max(self.log_start_offset, log_start_offset)
        if self.leaders_watermark <= log.log_end_offset:
            self.near_ns = now.mono
            self.asks_to_verify = self.asks_to_verify and not batches
        self.advance()
        return None

    def fetched_nothing(self, asked: int, now: Now) -> None:
        """Record that a fetch at offset `asked` returned no change for this partition."""
        if asked == self.log.log_end_offset and 0 <= self.leaders_watermark <= asked:
            self.near_ns = now.mono

    @hot
    def _validate(self, batches: list[Batch], gap_max: int) -> str | None:
        """Return why the batches cannot follow the end of the log; None: they can."""
        end, epoch = self.log.log_end_offset, self.log.epochs.latest
        for _, header in batches:
            if not end <= header.base_offset <= end + gap_max:
                return f"offset {header.base_offset} where {end} is due"
            if not epoch <= header.leader_epoch <= self.leader_epoch:
                return f"epoch {header.leader_epoch} after {epoch}, from a leader of {self.leader_epoch}"
            end, epoch = header.base_offset + header.last_offset_delta + 1, header.leader_epoch
        return None

    def diverged(self, epoch: int, end_offset: int) -> FollowerAction:
        """Handle a diverging epoch: the leader's largest epoch up to the last local one, and its end offset."""
        log = self.log
        own_epoch, own_end = log.epoch_end(epoch)
        if own_epoch < 0:
            return RejectResponse(f"epoch {epoch} is newer than was asked for")
        return self._truncate(min(end_offset, own_end))

    def out_of_range(self, leaders_start: int, leaders_end: int) -> FollowerAction:
        """Handle OFFSET_OUT_OF_RANGE without a diverging epoch, given the leader's start and end offsets."""
        log = self.log
        end = log.log_end_offset
        if leaders_start > end or leaders_start == end > log.log_start_offset:
            return RestartAt(leaders_start)
        if leaders_end >= end:
            return None  # the leader's log has grown meanwhile
        if log.log_start_offset == end:
            return (
                RestartAt(leaders_start)
                if self._may_lose(leaders_end)
                else self._reject_truncation(leaders_end)
            )
        return self._truncate(leaders_end, leaders_start)

    def _truncate(self, offset: int, leaders_start: int | None = None) -> FollowerAction:
        log = self.log
        if offset >= log.log_end_offset:
            return RejectResponse("the logs part where this one ends")
        if not self._may_lose(offset):
            return self._reject_truncation(offset)
        self.high_watermark = min(self.high_watermark, offset)
        if offset < log.log_start_offset:
            return RestartAt(leaders_start)
        return TruncateTo(offset)

    def _may_lose(self, offset: int) -> bool:
        return offset >= self.high_watermark or self.is_unclean

    def _reject_truncation(self, offset: int) -> RejectResponse:
        return RejectResponse(f"the leader parts at {offset}, below the high watermark {self.high_watermark}")

    # ---- the high watermark --------------------------------------------------------------------------

    @hot
    def advance(self) -> bool:
        """Raise the high watermark to the leader's, up to the durable offset. Return whether it rose."""
        reached = min(self.leaders_watermark, self.log.durable_offset)
        if reached <= self.high_watermark:
            return False
        self.high_watermark = reached
        return True

    def truncated(self) -> None:
        """Finish a truncation. The log ends before the requested offset if that lay in a gap."""
        self.high_watermark = min(self.high_watermark, self.log.durable_offset)

    def restarted(self) -> None:
        """Finish a restart of the log. Earlier offsets are committed, or the leader would not have deleted them."""
        self.high_watermark = self.log.log_start_offset

    def check(self) -> None:
        """Assert the invariants."""
        if not self.log.is_truncating:
            assert self.high_watermark <= self.log.durable_offset


@hot
def whole_batches(records: memoryview) -> list[Batch]:
    """Split a buffer into validated batches, up to the first partial or corrupt one.

    Raises: CorruptRecord, if the very first batch is corrupt.
    """
    batches: list[Batch] = []
    position, size_bytes = 0, len(records)
    while size_bytes - position >= HEADER_BYTES:
        try:
            header = check(records, position)
        except CorruptRecord:
            size = size_at(records, position)[1]
            is_partial = size >= HEADER_BYTES and position + size > size_bytes
            if batches or is_partial:
                break
            raise
        end = position + header.length + LENGTH_OVERHEAD
        batches.append((records[position:end], header))
        position = end
    return batches
