"""The growing end of a log: the batches on their way to the disk.

A batch is first *appended* (`appender.py`), then *written*, so that it can be read, and then *durable*, so that it
may be acknowledged (`writer.py`). `state.py` explains the words outbox, token, chain and journal.
"""

from typing import Any

from rafka.core.log.journal.queue import FrameEntry
from rafka.core.log.segment import Segment
from rafka.core.log.write_buffer import WriteBuffer
from rafka.core.shape import mutable, value
from rafka.core.types import NO_ANSWER, Buffer, File, Token
from rafka.speedups import hot


@hot
@mutable(repr=False)
class PendingWrite:
    """Consecutive batches of one segment that wait for their Write or for its completion."""

    segment: Segment
    position: int
    buffers: list[Buffer]
    size_bytes: int
    end_offset: int
    """The offset after the last batch."""
    chain: int
    """The value of the chain after the last batch."""
    token: Token = NO_ANSWER
    """Identifies the Write while it is in flight."""
    is_journalled: bool = False
    """Whether the journal is to make this write durable, in place of a Sync of the segment."""
    memory_bytes: int = 0
    """What it has added to `Scheduler.batch_bytes`."""


@value
class KeptWrite:
    """A copy of a log's last small write, from which a waiting reader is served without a disk read."""

    generation: int
    file: File
    position: int
    data: bytes


@hot
class Head:
    """How far a log is appended, written and durable, and the disk operations that move these offsets.

    The offsets change only through the methods of this class, and `check` asserts the order that their descriptions
    state. They grow, except in `lower_offsets`, `forget_sync` and recovery.
    """

    __slots__ = {  # noqa: RUF023  # grouped by subject
        # ---- appended --------------------------------------------------------------------------------
        "log_end_offset": "The offset of the next record.",
        "history": "The log's buffer in the node's `HistoryStore`, which every append and sync extends.",
        "queue": "Writes that are not issued yet.",
        "in_flight": "Issued Writes, oldest first.",
        "rollback_token": "The Truncate, and then the Sync, that remove a failed write from the file.",
        # ---- written ---------------------------------------------------------------------------------
        "written_offset": "Records below it are in the files, or in the buffer. At most log_end_offset.",
        "written_position": "The file position at written_offset.",
        "written_chain": "The chain at written_offset, while that is below log_end_offset or there is no segment.",
        "buffer": "The newest batches, while the file does not have them (`write_behind.py`).",
        "is_awaited": "Whether a reader that needs its batches in memory has come to the end since the last write.",
        "kept_write": "The last write, if it was awaited and small.",
        # ---- durable ---------------------------------------------------------------------------------
        "durable_offset": "Records below it may be acknowledged. At most written_offset.",
        "synced_offset": "The end of the last completed Sync. At most syncing_offset, but it may exceed "
        "written_offset, because a Sync can complete before a Write that it covers.",
        "syncing_offset": "The end of the last issued Sync. At most log_end_offset.",
        "sync_token": "The Sync in flight.",
        "unnamed": "The new segment whose directory entry is not durable yet.",
        "name_token": "The SyncDir that makes that entry durable.",
        "journal_entry": "The log's last entry for the journal's next frame, if it has one.",
        "journal_file_number": "The number of the last journal file that has got an entry of this log.",
        "direct_offset": "The end of the last write that the journal does not have. At most log_end_offset.",
        "framed_offset": "The end of the last write that the journal has synced. At most written_offset.",
        "journalled_offset": "Every batch below it is synced, in its segment or in the journal. At most "
        "framed_offset, which it follows once the direct writes are synced.",
    }

    def __init__(self, chain: int) -> None:
        self.log_end_offset = 0
        self.history: bytearray | None = None
        self.queue: list[PendingWrite] = []
        self.in_flight: list[PendingWrite] = []
        self.rollback_token = NO_ANSWER

        self.written_offset = self.written_position = 0
        self.written_chain = chain
        self.buffer: WriteBuffer | None = None
        self.is_awaited = False
        self.kept_write: KeptWrite | None = None

        self.durable_offset = self.synced_offset = self.syncing_offset = 0
        self.sync_token = NO_ANSWER
        self.unnamed: Segment | None = None
        self.name_token = NO_ANSWER
        self.journal_entry: FrameEntry[Any] | None = None
        self.journal_file_number = -1
        self.direct_offset = self.framed_offset = self.journalled_offset = 0

    def check(self) -> None:
        """Assert the order of the offsets."""
        assert self.durable_offset <= self.written_offset <= self.log_end_offset
        assert self.synced_offset <= self.syncing_offset <= self.log_end_offset
        assert self.direct_offset <= self.log_end_offset
        assert self.journalled_offset <= self.framed_offset <= self.written_offset

    # ---- appending and writing ---------------------------------------------------------------------

    @hot
    def mark_appended(self, end_offset: int) -> None:
        """Record that the log's batches now end at `end_offset`."""
        self.log_end_offset = end_offset

    @hot
    def mark_written(self, end_offset: int, position: int) -> None:
        """Record that the batches below `end_offset` can be read, and end at `position` of their segment."""
        self.written_offset = end_offset
        self.written_position = position

    # ---- syncing -----------------------------------------------------------------------------------

    @hot
    def mark_direct(self, end_offset: int) -> None:
        """Record that the write which ends at `end_offset` must be synced in its segment."""
        self.direct_offset = max(self.direct_offset, end_offset)

    @hot
    def mark_framed(self, end_offset: int) -> None:
        """Record that the journal has synced the write which ends at `end_offset`."""
        self.framed_offset = end_offset

    def begin_sync(self, end_offset: int, token: Token) -> None:
        """Record that a Sync of the batches below `end_offset` is in flight."""
        self.syncing_offset = end_offset
        self.sync_token = token

    @hot
    def complete_sync(self) -> None:
        """Record that the Sync in flight has succeeded."""
        self.synced_offset = self.syncing_offset
        self.sync_token = NO_ANSWER

    def forget_sync(self) -> None:
        """Stop waiting for the Sync in flight, whose file was never created."""
        self.sync_token = NO_ANSWER
        self.syncing_offset = min(self.syncing_offset, max(self.synced_offset, self.written_offset))

    @hot
    def segment_synced_offset(self) -> int:
        """Return the offset up to which both the batches and the names of their files are synced."""
        # A Sync may complete before a Write that it was to cover, and that Write may still fail.
        synced = min(self.synced_offset, self.written_offset)
        return synced if self.unnamed is None else min(synced, self.unnamed.base_offset)

    def mark_synced(self, offset: int) -> None:
        """Record that no batch below `offset` needs a sync."""
        self.synced_offset = max(self.synced_offset, offset)
        self.syncing_offset = max(self.syncing_offset, offset)

    @hot
    def advance_durable_offset(self, *, needs_sync: bool, is_offline: bool) -> bool:
        """Raise the durable offset as far as writes and syncs allow, and return whether it has moved.

        `needs_sync` is false under flush=os. An offline log acknowledges nothing more.
        """
        # A write that the journal has synced counts only when the direct writes are synced too.
        synced_offset = self.segment_synced_offset()
        if self.framed_offset > self.journalled_offset and synced_offset >= self.direct_offset:
            self.journalled_offset = self.framed_offset
        offset = self.written_offset
        # After a change to flush=os, the batches that are still buffered would not survive the death of the process.
        if needs_sync or self.buffer is not None:
            offset = max(synced_offset, self.journalled_offset)
        if offset <= self.durable_offset or is_offline:
            return False
        self.durable_offset = offset
        return True

    # ---- recovery and truncation -------------------------------------------------------------------

    def begin_recovery(self, start_offset: int) -> None:
        """Begin as an empty log at `start_offset`. A running node sees a log during its recovery."""
        self.log_end_offset = self.written_offset = self.durable_offset = start_offset

    def mark_all_durable(self) -> None:
        """Record that all batches, which are written, are synced in their segments."""
        self.durable_offset = self.synced_offset = self.syncing_offset = self.log_end_offset
        self.direct_offset = self.framed_offset = self.journalled_offset = 0

    def lower_offsets(self, end: int) -> None:
        """Make `end`, which is written, the end of the log."""
        self.log_end_offset = self.written_offset = end
        self.durable_offset = min(self.durable_offset, end)
        # A Sync may complete before a Write that it was to cover fails.
        self.synced_offset = min(self.synced_offset, end)
        self.syncing_offset = min(self.syncing_offset, end)
        self.direct_offset = min(self.direct_offset, end)
        self.framed_offset = min(self.framed_offset, end)
        self.journalled_offset = min(self.journalled_offset, end)
