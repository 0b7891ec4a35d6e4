"""The part of a node's write-ahead journal that its logs use: a queue of writes, and requests for a checkpoint.

`journal.py` explains the journal, and acts on the queue at the end of each turn of the event loop.
"""

from typing import Final, Generic, TypeVar

from rafka.core.log.segment import Segment
from rafka.core.log.write_behind import WriteBehind
from rafka.core.machine import Outbox
from rafka.core.shape import mutable
from rafka.core.types import Buffer, File, Now
from rafka.speedups import hot

L = TypeVar("L")
"""The type of a log. It is a parameter because the log's module imports this one."""
WRITE_BYTES_MAX: Final = 64 << 10
"""A larger write is synced in its segment: a second copy would cost more than that sync."""
BATCH_OVERHEAD_BYTES: Final = 256
"""The memory of the objects that stand for a batch in a queue."""


@hot
@mutable(repr=False)
class FrameEntry(Generic[L]):
    """Consecutive written batches of one segment, which the journal is to make durable."""

    log: L
    segment: Segment
    position: int
    batches: list[Buffer]
    """Copies, because a view would keep a whole receive buffer alive. Empty once they are in a frame."""
    size_bytes: int
    end_offset: int
    appended_at: int = -1
    """The time of the turn in which the batches were written behind. Later ones of that turn join them."""
    memory_bytes: int = 0
    """What it has added to `Scheduler.batch_bytes`."""


@hot
class JournalQueue(Generic[L]):
    """The entries that wait for the journal's next sync, and the logs' requests."""

    __slots__ = (
        "behind",
        "blocked",
        "busy_until",
        "entries",
        "file_number",
        "held",
        "is_checkpoint_due",
        "is_disk_full",
        "is_open",
        "unreplayed",
        "writes_behind",
    )

    def __init__(self, out: Outbox) -> None:
        self.behind = WriteBehind(out)
        self.file_number = 0
        """Grows whenever another file of the journal is opened."""
        self.is_open = False
        """Whether the journal takes writes."""
        self.writes_behind = False
        """Whether logs may postpone the writes to their segments (`write_behind.py`)."""
        self.busy_until = 0
        """They do so only before this time. On a quiet node it would save little, and delay the news of an error."""
        self.entries: list[FrameEntry[L]] = []
        self.held: dict[File, int] = {}
        """The log directories that have entries in the journal, each with the base offset of its oldest such
        segment.
        """
        self.unreplayed: set[File] = set()
        """The log directories that still lack entries of the last process's journal (`postponed.py`)."""
        self.blocked: dict[L, None] = {}
        """The logs to flush after the next checkpoint."""
        self.is_checkpoint_due = False
        self.is_disk_full = False
        """Whether a log needs the journal's space."""

    @hot
    def is_busy(self, now: Now) -> bool:
        """Return whether logs write behind at present. Checkpoints and recovery points are then spread over time."""
        return self.is_open and self.writes_behind and now.mono < self.busy_until

    def release(self, directory: File) -> bool:
        """Return whether the journal has no entries for a directory. If it has, ask for a checkpoint."""
        if directory not in self.held:
            return True
        self.is_checkpoint_due = True
        return False
