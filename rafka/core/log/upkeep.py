"""The parts of a log's state that appends do not use, each with the module that owns it."""

from collections.abc import Mapping
from enum import Enum

from rafka.core.log.formats.chain import NO_PRODUCERS
from rafka.core.log.formats.producer_snapshot import TransactionSnapshot
from rafka.core.log.producer_table import ProducerStateEntry
from rafka.core.log.segment import Segment
from rafka.core.script import StartedScript
from rafka.core.shape import mutable
from rafka.core.types import File, Now


class DirectoryStage(Enum):
    """How far a log's directory exists. `writer.py` creates it for the first batch."""

    ABSENT = "absent"
    BEING_CREATED = "being created"
    DURABLE = "durable"


@mutable
class RecoveryPoint:
    """The state of a segment when it reached `end_offset`. Once that is saved, a recovery reads only later batches."""

    segment: Segment
    end_offset: int
    position: int
    chain: int
    """The running checksum of the log's batches at this point."""
    links: int
    """The number of stored checksums up to this point. The next two fields count the entries of the two indexes."""
    index_entries: int
    time_entries: int
    max_timestamp: int
    max_timestamp_offset: int
    latest_time: int
    """The timestamp of the last entry of the time index."""
    epoch: tuple[int, int]
    """The newest leader epoch and its start offset."""
    producers: Mapping[int, ProducerStateEntry] | None
    """None if the last producer snapshot is still up to date."""
    is_end: bool
    """Whether the segment was rolled here."""
    is_newest: bool
    """Whether this was the log end offset. If it was not, the producer state at this offset is unknown."""
    transactions: TransactionSnapshot | None = None


class RecoveryPoints:
    """A log's recovery points on their way to the disk; the state of `recovery/recovery_point.py`."""

    __slots__ = ("background", "due_at", "is_saving", "saved_epochs", "snapshot", "to_save", "unsynced")

    def __init__(self) -> None:
        self.unsynced: tuple[RecoveryPoint, ...] = ()
        """Points whose batches are not durable yet."""
        self.to_save: tuple[RecoveryPoint, ...] = ()
        self.is_saving = False
        self.background: StartedScript[None] | None = None
        """The save in progress, unless it is a part of another script."""
        self.due_at = -1
        """When the next point is due by time; -1: nothing was appended since the last."""
        self.snapshot = (NO_PRODUCERS, 0)
        """The offset and CRC of the newest producer snapshot."""
        self.saved_epochs: tuple[tuple[int, int], ...] = ()
        """The content of `leader-epoch-checkpoint`."""

    def on_saved(self, result: None, now: Now) -> None:
        """Handle the end of the background save."""
        del result, now
        self.background = None


class StartCheckpoint:
    """What the disk says about the log start offset; the state of `log_start.py`."""

    __slots__ = ("is_renaming", "offset", "snapshots", "updates")

    def __init__(self) -> None:
        self.offset = 0
        """The log start offset that a restart would find."""
        self.updates = 0
        """The number of scripts that are raising the log start offset."""
        self.is_renaming = False
        self.snapshots: tuple[int, ...] = ()
        """The offsets of producer snapshots that were written at a log start offset where no segment began."""


class FileDeletions:
    """The files of deleted segments that wait for file.delete.delay.ms; the state of `file_deletion.py`."""

    __slots__ = ("scheduled", "unscheduled")

    def __init__(self) -> None:
        self.scheduled: list[tuple[int, list[File]]] = []
        """Deadlines in ascending order, each with its files."""
        self.unscheduled: list[File] = []
        """Files that get their deadline at the next tick."""


class CompactionProgress:
    """How far a log is compacted; the state of the package `compaction`."""

    __slots__ = ("delete_horizon_ms", "first_dirty_offset", "is_swapping")

    def __init__(self) -> None:
        self.first_dirty_offset = -1
        """The offset at which the last compaction ended; -1: unknown."""
        self.delete_horizon_ms: int | None = None
        """When the clean part next has tombstones or markers to remove; None: not read yet."""
        self.is_swapping = False
        """Whether a compacted segment is replacing its sources on disk."""


class ReadChecks:
    """What a log remembers of its failed reads, and of its checks for corruption; the state of the package `read`."""

    __slots__ = (
        "decryption_error",
        "failed_reads",
        "failed_searches",
        "next_verification_at",
        "reviewed_end",
    )

    def __init__(self) -> None:
        self.failed_searches = 0
        """The number of consecutive searches that ended in a disk error."""
        self.failed_reads: dict[tuple[File, int, int], int] = {}
        """How often each read of a segment, by file, position and length, has failed in a row."""
        self.decryption_error = ""
        """The last one that was logged."""
        self.next_verification_at = 0
        """The earliest time for the next `verify`."""
        self.reviewed_end = (-1, 0)
        """Where the written batches ended at the last `review_trust`: a segment's base offset and a position."""
