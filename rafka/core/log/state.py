"""The state of one partition's log, and the changes to it that several modules share.

    earliest_offset <= log_start_offset <= durable_offset <= written_offset <= log_end_offset

The modules that `log.py` lists are functions over this state. The fields of the growing end are in `head.py`;
`upkeep.py` groups others by the module that owns them. A node may have 100,000 logs, so their containers are those
that are small when empty: no deques, no sets.

These words are Rafka's own:

- The *outbox* collects the disk operations (Write, Sync and so on) that the node issues in one *turn* of its event
  loop. A *token* identifies an operation until it completes; NO_ANSWER, which is false, means that none is in
  flight.
- The *chain* is a running checksum over all batches of the log, and a *link* records its value at one position
  (`formats/chain.py`).
- The *journal* is the node's write-ahead file, which syncs the small writes of all logs at once
  (`journal/journal.py`).
- A *hold* keeps retention and compaction away from records that some feature has yet to process, such as an upload
  to the object store.
"""

from abc import abstractmethod
from bisect import bisect_right
from operator import attrgetter
from typing import TYPE_CHECKING

from rafka.core.config import LogConfig
from rafka.core.config.log import TIER_HOLD, Hold
from rafka.core.errors import ErrorCode
from rafka.core.events import DiskEvent
from rafka.core.log.compaction.removals import LogErasure, Removals
from rafka.core.log.durable_ends import DurableEnds
from rafka.core.log.epochs import Epochs
from rafka.core.log.formats.chain import seed
from rafka.core.log.formats.txn_index import TXN_INDEX
from rafka.core.log.head import Head
from rafka.core.log.journal.queue import JournalQueue
from rafka.core.log.producer_table import ProducerStateEntry
from rafka.core.log.producers import Producers
from rafka.core.log.read.index_cache import IndexCache
from rafka.core.log.read.tail import Tail
from rafka.core.log.segment import Segment, file_name
from rafka.core.log.traffic import Traffic
from rafka.core.log.transactions import LogTransactions
from rafka.core.log.upkeep import (
    CompactionProgress,
    DirectoryStage,
    FileDeletions,
    ReadChecks,
    RecoveryPoints,
    StartCheckpoint,
)
from rafka.core.machine import Outbox
from rafka.core.record.batch import Batch
from rafka.core.record.encryption import NO_KEYS
from rafka.core.shape import value
from rafka.core.types import Buffer, File, Now, Uuid
from rafka.speedups import hot

if TYPE_CHECKING:
    from rafka.core.log.tiered.chunk import RemoteLog

NEVER = 1 << 63
"""Later than every time and offset."""
_BASE_OFFSET = attrgetter("base_offset")


@value
class SegmentSummary:
    """A segment at one moment. size_bytes includes batches that are not written yet."""

    base_offset: int
    size_bytes: int


@hot
class LogState:
    """The fields of a log. `Log` adds the operations."""

    __slots__ = {  # noqa: RUF023  # grouped by subject
        "directory": "Relative to the data directory: `orders-0`.",
        "out": "The node's outbox.",
        "config": "The topic's current settings.",
        "identity": "The topic id and the partition.",
        "index_cache": "Shared by the logs of a node.",
        # ---- content ---------------------------------------------------------------------------------
        "seed": "The chain of the empty log.",
        "segments": "In offset order.",
        "remote": "The records in the object store, while this replica leads and knows them.",
        "remote_start": "Records below it are deleted from the object store too; -1: unknown.",
        "log_start_offset": "Records below it are deleted from this replica.",
        "generation": "Grows when offsets are reused or files are replaced, which makes earlier lookups stale.",
        # ---- appends ---------------------------------------------------------------------------------
        "head": "The end offsets, and the writes and syncs.",
        "active": "The segment that takes the next batch if it fits; None: the next batch starts a segment.",
        "tail": "The locations of the newest batches.",
        "epochs": "The start offset of each leader epoch.",
        "producers": "The state of idempotent producers.",
        "transactions": "None until the first transactional batch.",
        "traffic": "Shared by the logs of one topic.",
        "retry_at": "Appends are refused until this time.",
        "is_copying": "Whether the appended batches come from a leader, which has counted them as traffic.",
        "is_followed": "Whether followers fetch written batches, so that `out.moved` must report every write.",
        "journal": "The node's; None: every write is synced in its segment.",
        # ---- files -----------------------------------------------------------------------------------
        "directory_stage": "Whether the directory exists.",
        "has_durable_names": "Whether the directory entries that the previous process left were synced.",
        "attempts": "The last number given to a temporary file.",
        "points": "Recovery points that are not saved yet.",
        "durable_ends": "The node's record of how far its logs were synced; None: there is none.",
        "start_checkpoint": "The log start offset on disk.",
        "deletions": "Files that wait for file.delete.delay.ms; None until the first.",
        # ---- compaction, and the work that excludes it -----------------------------------------------
        "compaction": "How far the log is compacted.",
        "removals": "How far tombstones and markers are gone.",
        "erasure": "How far erased records are gone.",
        "is_truncating": "Whether a truncation is in progress.",
        "replays": "The number of scripts that are reading the whole log.",
        # ---- holds -----------------------------------------------------------------------------------
        "holds": "As their owners last placed them. Only those in `config.holds` count.",
        "altered_offset": "Batches before it may have arrived compacted, or not at all; NEVER: unknown.",
        # ---- encryption ------------------------------------------------------------------------------
        "keyring": "Shared by the logs of a node.",
        "has_copied_encrypted": "Whether the leader has sent an encrypted batch, perhaps ahead of the metadata.",
        # ---- health ----------------------------------------------------------------------------------
        "failed": "The last write error, until a write succeeds.",
        "is_offline": "Whether appends are refused for good.",
        "is_damaged": "Whether stored data is corrupt, so that the log must be copied from a complete replica.",
        "salvaged": "The offsets of the sound batches that recovery has cut off behind damage, and kept in a file.",
        "written_end": "The last leader epoch and the end offset of a log that cannot be opened; None: unknown.",
        "lacks_space": "Whether the log is offline only because the disk had no space to recover it.",
        "checks": "The failed reads, and the checks for corruption.",
        "trust_review_at": "The time from which `review_trust` is due.",
    }

    def __init__(
        self,
        directory: File,
        out: Outbox,
        config: LogConfig,
        identity: tuple[Uuid, int],
        index_cache: IndexCache | None = None,
    ) -> None:
        self.directory = directory
        self.out = out
        self.config = config
        self.identity = identity
        self.index_cache = IndexCache() if index_cache is None else index_cache
        self.seed = seed(*identity)
        self.segments: list[Segment] = []
        self.remote: RemoteLog | None = None
        self.remote_start = -1
        self.log_start_offset = 0
        self.generation = 0
        self.head = Head(self.seed)
        self.active: Segment | None = None
        self.tail = Tail()
        self.epochs = Epochs()
        self.producers = Producers()
        self.transactions: LogTransactions | None = None
        self.traffic = Traffic()
        self.retry_at = 0
        self.is_copying = False
        self.is_followed = False
        self.journal: JournalQueue[LogState] | None = None

        self.directory_stage = DirectoryStage.ABSENT
        self.has_durable_names = False
        self.attempts = out.last_temporary
        self.points = RecoveryPoints()
        self.durable_ends: DurableEnds | None = None
        self.start_checkpoint = StartCheckpoint()
        self.deletions: FileDeletions | None = None
        self.compaction = CompactionProgress()
        self.removals = Removals()
        self.erasure = LogErasure()
        self.is_truncating = False
        self.replays = 0
        self.holds: tuple[Hold, ...] = ()
        self.altered_offset = 0
        self.keyring = NO_KEYS
        self.has_copied_encrypted = False
        self.failed: ErrorCode | None = None
        self.is_offline = False
        self.is_damaged = False
        self.salvaged: tuple[int, int] | None = None
        self.written_end: tuple[int, int] | None = None
        self.lacks_space = False
        self.checks = ReadChecks()
        self.trust_review_at = 0

    @abstractmethod
    def completed(self, event: DiskEvent, now: Now) -> None:
        """Handle the completion of an effect; declared here because the log owns its tokens."""

    @abstractmethod
    def tick(self, now: Now) -> None:
        """Delete the files that are due; declared here because it is the log's alarm."""

    # ---- queries -------------------------------------------------------------------------------------

    @property
    @hot
    def log_end_offset(self) -> int:
        """The offset of the next record."""
        return self.head.log_end_offset

    @property
    @hot
    def written_offset(self) -> int:
        """Records below it can be read."""
        return self.head.written_offset

    @property
    @hot
    def durable_offset(self) -> int:
        """Records below it may be acknowledged."""
        return self.head.durable_offset

    @property
    @hot
    def earliest_offset(self) -> int:
        """The first offset that clients can read, in the object store or here; -1: not known yet."""
        start = self.log_start_offset
        return start if self.config.tiering is None or not start else min(self.remote_start, start)

    @property
    def has_directory(self) -> bool:
        """Whether the directory exists durably."""
        return self.directory_stage is DirectoryStage.DURABLE

    @property
    def awaits_remote(self) -> bool:
        """Whether the object store may have records of this log, and their list has not been loaded."""
        return self.remote is None and self.config.tiering is not None

    @property
    def store_only_bytes(self) -> int:
        """The size of the records that are only in the object store; -1: not known yet."""
        remote = self.remote
        if self.config.tiering is None:
            return 0
        if remote is None:
            return -1
        return max(remote.extents.size_bytes + remote.local_only_bytes - self.size_bytes, 0)

    @property
    def may_outlive_files(self) -> bool:
        """Whether records may stay readable after their local files are deleted."""
        return self.config.tiering is not None

    def visible_start(self, replicas_start: int, deleted_before: int) -> int:
        """Return the start to report after a deletion, given the lowest local start among the replicas."""
        if self.config.tiering is None:
            return replicas_start
        return min(replicas_start, max(self.earliest_offset, deleted_before))

    def follow_leader_start(self, start: int) -> None:
        """Let a follower delete what its leader has deleted. The leader keeps all that it has yet to upload."""
        if self.config.tiering is not None:
            self.move_hold(TIER_HOLD, keep_from=start, compact_to=0)

    @property
    def size_bytes(self) -> int:
        """The size of the local segments."""
        return sum(segment.size_bytes for segment in self.segments)

    @property
    def segment_count(self) -> int:
        """The number of segments."""
        return len(self.segments)

    @property
    def last_base_offset(self) -> int:
        """The offset at which the last segment begins; all records before it are in rolled segments."""
        return self.segments[-1].base_offset if self.segments else self.log_end_offset

    @property
    def dirty_bytes(self) -> int:
        """The size of the segments, including the active one, that have records which no cleaning has seen."""
        dirty_segments = (
            segment for segment in self.segments if self.end_of(segment) > self.compaction.first_dirty_offset
        )
        return sum(segment.size_bytes for segment in dirty_segments)

    @property
    def newest_timestamp(self) -> int:
        """The largest timestamp in the local segments; -1 when there is none."""
        return max((segment.max_timestamp for segment in self.segments), default=-1)

    def summaries(self) -> list[SegmentSummary]:
        """Describe the segments, oldest first. All but the last are closed."""
        return [SegmentSummary(segment.base_offset, segment.size_bytes) for segment in self.segments]

    def bytes_after(self, base_offset: int, position: int) -> int:
        """Return the number of bytes from a position in a segment to the end of the log.

        If that segment is gone, the result is the size of all later segments.
        """
        later_segments = (segment for segment in self.segments if segment.base_offset >= base_offset)
        return sum(
            segment.size_bytes - (position if segment.base_offset == base_offset else 0)
            for segment in later_segments
        )

    @property
    @hot
    def latest_epoch(self) -> int:
        """The leader epoch of the newest batch; -1 when there is none."""
        return self.epochs.latest

    @property
    def is_synced(self) -> bool:
        """Whether the log is online and all its batches are synced."""
        return not self.is_offline and self.head.synced_offset == self.log_end_offset

    @property
    def is_all_deleted(self) -> bool:
        """Whether the active segment still takes space though the log starts behind its last record."""
        return (
            self.log_start_offset == self.log_end_offset
            and self.active is not None
            and self.active.size_bytes > 0
        )

    def is_past_horizon(self, wall_ms: int) -> bool:
        """Return whether the clean part is known to have tombstones or markers to remove by this time."""
        return self.compaction.delete_horizon_ms is not None and self.compaction.delete_horizon_ms <= wall_ms

    def hold(self, initial: Hold) -> Hold:
        """Return the current state of a hold: as `move_hold` last left it, or `initial` if it has not moved yet."""
        for moved in self.holds:
            if moved.name == initial.name:
                return moved
        return initial

    @property
    def removable_offset(self) -> int:
        """The offset up to which the holds let records be deleted."""
        return min([self.hold(initial).keep_from for initial in self.config.holds], default=NEVER)

    @property
    def compactable_offset(self) -> int:
        """The offset up to which the holds let compaction change batches."""
        return min([self.hold(initial).compact_to for initial in self.config.holds], default=NEVER)

    @property
    def needs_originals(self) -> bool:
        """Whether a hold depends on `altered_offset`, which is kept up to date only then."""
        for initial in self.config.holds:  # noqa: SIM110  # cheaper than a generator
            if initial.needs_originals:
                return True
        return False

    @property
    @hot
    def lacks_originals(self) -> bool:
        """Whether a hold's owner has yet to read batches that reached this replica compacted, or not at all."""
        for initial in self.config.holds:  # cheaper than a generator
            if initial.needs_originals and self.hold(initial).keep_from < self.altered_offset:
                return True
        return False

    @property
    def lacks_key(self) -> bool:
        """Whether the key for new batches is missing, so that only markers and a leader's batches can be appended."""
        key_ids = self.config.encryption_key_ids
        return bool(key_ids) and bool(self.keyring.missing(key_ids[:1]))

    def encrypt(self, batch: Buffer) -> Batch:
        """Encrypt a batch that has its offset with the topic's current key."""
        topic_id, index = self.identity
        return self.keyring.encrypt(batch, self.config.encryption_key_ids[0], topic_id + index.to_bytes(4))

    @hot
    def refuses(self, now: Now) -> ErrorCode | None:
        """Return an error if appends must be refused: the log is offline, `hold_appends` is on, or the disk was
        full.
        """
        if self.is_offline or self.head.rollback_token or now.mono < self.retry_at:
            return ErrorCode.KAFKA_STORAGE_ERROR
        # An empty log whose start offset is being raised (`skip_to`) does not know its first offset yet.
        if not self.log_end_offset and self.start_checkpoint.updates:
            return ErrorCode.KAFKA_STORAGE_ERROR
        return None

    @hot
    def epoch_end(self, epoch: int) -> tuple[int, int]:
        """Return (the largest epoch <= `epoch`, its end offset); (-1, -1) when unknown. Source: KIP-101."""
        return self.epochs.end(epoch, self.log_end_offset)

    def recoverable_offset(self) -> int:
        """Return the offset up to which the batches survive any crash."""
        return max(self.head.segment_synced_offset(), self.head.journalled_offset)

    @hot
    def segment_of(self, offset: int) -> Segment:
        """Return the segment that holds `offset`."""
        newest = self.segments[-1]
        if offset >= newest.base_offset:
            return newest
        return self.segments[bisect_right(self.segments, offset, key=_BASE_OFFSET) - 1]

    @hot
    def segment_before(self, end_offset: int) -> Segment:
        """Return the segment that holds the last offset below `end_offset`."""
        return self.segment_of(end_offset - 1)

    def segment_index(self, offset: int) -> int:
        """Return the index of the segment that holds `offset`; -1 if the offset is below all segments."""
        return bisect_right(self.segments, offset, key=_BASE_OFFSET) - 1

    def end_of(self, segment: Segment) -> int:
        """Return the end offset of a segment, which is the base offset of the next."""
        index = self.segment_index(segment.base_offset) + 1
        return self.segments[index].base_offset if index < len(self.segments) else self.log_end_offset

    def has_segment_at(self, offset: int) -> bool:
        """Return whether `offset` is the base offset of a segment."""
        return any(segment.base_offset == offset for segment in self.segments)

    def file(self, offset: int, suffix: str) -> File:
        """Return the path of one of the files that are named after `offset`."""
        return File(f"{self.directory}/{file_name(offset, suffix)}")

    def names_of(self, segment: Segment) -> list[str]:
        """Return the names of all files that a segment may have."""
        transaction_index = [] if self.transactions is None else [file_name(segment.base_offset, TXN_INDEX)]
        return segment.file_names() + transaction_index

    @hot
    def has_open_transaction(self, producer_id: int) -> bool:
        """Return whether a producer has transactional batches after its last marker."""
        return self.transactions is not None and producer_id in self.transactions.open

    # ---- changes -------------------------------------------------------------------------------------

    @hot
    def track_transactions(self) -> LogTransactions:
        """Return the state of transactions, which the log keeps from now on."""
        if self.transactions is None:
            self.transactions = LogTransactions()
        return self.transactions

    def expire_producers(self, before_ms: int) -> None:
        """Forget the producers that have been idle since before `before_ms` and have no open transaction."""
        transactions = self.transactions
        self.producers.expire(before_ms, () if transactions is None else transactions.open)
        if transactions is not None:
            epochs = transactions.coordinator_epochs.items()
            transactions.coordinator_epochs = {
                producer_id: coordinator_epoch
                for producer_id, coordinator_epoch in epochs
                if self.producers.epoch_of(producer_id) >= 0
            }

    def attempt(self) -> int:
        """Return a number that this process has given to no other temporary file of the directory."""
        self.attempts += 1
        return self.attempts

    def hold_appends(self, *, is_held: bool) -> None:
        """Refuse appends as on a full disk, or accept them again; for example until a leader epoch is recorded."""
        self.retry_at = NEVER if is_held else 0

    def move_hold(self, initial: Hold, *, keep_from: int, compact_to: int) -> None:
        """Let retention and compaction go this far, if `config.holds` has this hold. A restart forgets it."""
        moved = Hold(initial.name, keep_from, compact_to, initial.needs_originals)
        self.holds = (*[other for other in self.holds if other.name != moved.name], moved)

    def attach_remote(self, remote: "RemoteLog | None", start: int) -> None:
        """Set the reader of the records in the object store, if any, and their first offset (-1: unknown)."""
        self.remote, self.remote_start = remote, start

    def leave_journal(self) -> bool:
        """Return whether the journal has no entry for this log, so that segments may be truncated or replaced.

        If it has one, ask the journal for a checkpoint, which removes the entries.
        """
        return self.journal is None or self.journal.release(self.directory)

    def forget_buffer(self) -> None:
        """See `BufferOwner`."""
        self.head.buffer = None

    def mark_altered(self, offset: int) -> None:
        """Record from which offset on every batch is as its leader appended it; NEVER if that is unknown."""
        self.altered_offset = offset

    def mark_directory_created(self) -> None:
        """Record that the directory and its `partition.metadata` were created and synced."""
        self.directory_stage = DirectoryStage.DURABLE

    def mark_damaged(self) -> None:
        """Record that stored data is corrupt, and report it in `out.moved`."""
        if not self.is_damaged:
            self.is_damaged = True
            self.out.moved.append(self)

    def go_offline(self) -> None:
        """Refuse appends for good."""
        self.failed = ErrorCode.KAFKA_STORAGE_ERROR
        self.is_offline = True
        self.drop_pending_batches()

    def drop_pending_batches(self) -> None:
        """Free the memory of the queued and the issued writes, none of which is going to count as written."""
        for write in (*self.head.queue, *self.head.in_flight):
            self.out.scheduler.batch_bytes -= write.memory_bytes
            write.buffers, write.memory_bytes = [], 0

    def wait_for_space(self) -> None:
        """Go offline as a log that cannot be opened, but ask in `out.moved` to be recovered again later."""
        self.go_offline()
        self.is_damaged = self.lacks_space = True
        self.out.moved.append(self)

    def invalidate_lookups(self) -> None:
        """Make searches in progress start again, and the results of earlier ones stale."""
        self.generation += 1

    def remove_segments(self, start: int, stop: int) -> None:
        """Remove `segments[start:stop]` from the log and from the index cache. Their files stay."""
        self.index_cache.forget(self.segments[start:stop])
        del self.segments[start:stop]

    def keep_segments(self, count: int) -> None:
        """Forget all but the first `count` segments. The last of those becomes the active segment."""
        self.remove_segments(count, len(self.segments))
        self.active = self.segments[-1] if self.segments else None

    def rewind(self, end: int) -> None:
        """Lower the offsets, the tail, the leader epochs and the transactions to `end`, which is written."""
        self.invalidate_lookups()
        self.out.cuts += 1
        self.head.lower_offsets(end)
        if self.altered_offset != NEVER:
            self.altered_offset = min(self.altered_offset, end)
        self.tail.truncate(end)
        self.epochs.truncate(end)
        if self.transactions is not None:
            self.transactions.truncate(end)

    def clear(self, offset: int, states: dict[int, ProducerStateEntry]) -> None:
        """Become an empty log at `offset` with the given producer state; `mark_durable` must follow."""
        self.remove_segments(0, len(self.segments))
        self.tail.truncate(0)
        if self.transactions is not None:
            self.transactions = LogTransactions()
        self.producers.load(states)
        self.producers.is_changed = True
        self.epochs.truncate(0)
        self.out.cuts += 1
        self.log_start_offset = self.altered_offset = offset
        self.head.mark_appended(offset)

    def mark_written(self) -> None:
        """Record that the segment files hold all batches up to the log end offset."""
        end = self.log_end_offset
        has_batches = bool(self.segments) and self.segments[0].base_offset < end
        self.head.mark_written(end, self.segment_before(end).size_bytes if has_batches else 0)
        self.head.written_chain = self.segments[-1].chain if self.segments else self.seed

    def mark_durable(self) -> None:
        """Record that all batches are written and synced, and continue in the last segment."""
        self.keep_segments(len(self.segments))
        self.mark_written()
        self.head.mark_all_durable()
